"""Starts `weir serve` on free ports of loopback, and runs commands at its brokers."""

import contextlib
import json
import os
import subprocess
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .program import END, Program, running
from .waiting import PATIENCE

WEIR = Path(os.environ["WEIR_BIN_DIR"], "weir")
IS_WEIR = os.environ.get("AGAINST", "weir") == "weir"


def unique() -> str:
    """Returns a name that no other test uses."""
    return f"t{uuid.uuid4().hex[:12]}"


def _command(data: Path, host: str = "127.0.0.1") -> list[object]:
    return [WEIR, "serve", "--output=json", f"--listen={host}:0", f"--data={data}"]


def _addresses(server: Program) -> Any:
    printed = server.read()
    assert printed != END, "weir serve has not started"
    return json.loads(printed)


class Weir(Program):
    """Brokers that a test kills. They log their warnings to the test's standard error."""

    def __init__(self, data: Path, *flags: str, host: str = "127.0.0.1") -> None:
        super().__init__([*_command(data, host), *flags], {"WEIR_LOG": "warn"})
        try:
            self.addresses = _addresses(self)
        except BaseException:
            self.kill()
            raise


@contextlib.contextmanager
def weir(folder: Path, *flags: str, **variables: object) -> Iterator[list[dict[str, Any]]]:
    """Yields the addresses of brokers with `data` and `weir.log` in the folder. Fails if a broker has panicked."""
    log = folder / "weir.log"
    with running([*_command(folder / "data"), "--no-console", *flags], log, **variables) as server:
        yield _addresses(server)["brokers"]
    assert "panicked" not in log.read_text(), log.read_text()


def cli(broker: dict[str, Any], arguments: str, **options: Any) -> str:
    """Runs a command of `weir` at a broker, and returns its output. The options are those of subprocess.run."""
    command = [str(WEIR), "--server", broker["client"], *arguments.split()]
    return str(subprocess.check_output(command, text=True, timeout=PATIENCE, **options))
