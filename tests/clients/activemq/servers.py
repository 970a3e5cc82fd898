"""The servers of the tests: Weir, which is started here, or the oracles of run.sh."""

import contextlib
import json
import os
import subprocess
import time
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

IS_WEIR = os.environ["AGAINST"] == "weir"
WEIR = Path(os.environ["WEIR_BIN_DIR"], "weir")
PATIENCE = 60


def unique() -> str:
    return f"t{uuid.uuid4().hex[:12]}"


def port_of(address: str) -> int:
    return int(address.rpartition(":")[2])


def until(holds: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE
    while not holds():
        assert time.monotonic() < end, "the condition has not come true"
        time.sleep(0.02)


@contextlib.contextmanager
def weir(folder: Path, *flags: str) -> Iterator[list[dict]]:
    """Runs `weir serve`, and yields what it prints about its brokers."""
    command = [WEIR, "serve", "-o", "json", "--no-console", "--listen", "127.0.0.1:0", "--data", folder / "data"]
    log = folder / "weir.log"
    with log.open("w") as errors, subprocess.Popen([*command, *flags], stdout=subprocess.PIPE, stderr=errors) as server:
        try:
            printed = server.stdout.readline()
            assert printed, log.read_text()
            yield json.loads(printed)["brokers"]
        finally:
            server.terminate()
    assert "panicked" not in log.read_text(), log.read_text()
