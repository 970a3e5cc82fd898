"""Real brokers for the tests of an application."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

from ._settings import FilePath

__all__ = ["serve"]

# The variables that could lead a client to another cluster, or give it that cluster's identity.
_VARIABLES = (
    "WEIR_SERVER",
    "WEIR_CONTEXT",
    "WEIR_CA_FILE",
    "WEIR_TLS_SERVER_NAME",
    "WEIR_TOKEN_FILE",
    "WEIR_USER",
    "WEIR_PASSWORD_FILE",
    "WEIR_CERT_FILE",
    "WEIR_KEY_FILE",
)


@contextlib.contextmanager
def serve(
    *flags: str, manifests: FilePath | None = None, program: FilePath | None = None, timeout: float = 60
) -> Iterator[str]:
    """Runs `weir serve` with these flags on free ports, and yields its addresses.

    Within the block, the environment leads each new `Client()` to these brokers. Afterwards their
    data is deleted. `program` is by default `weir` in WEIR_BIN_DIR, or else in PATH. Raises
    RuntimeError, with the log, if the brokers are not ready within `timeout` seconds.
    """
    found = shutil.which(program or "weir", path=os.environ.get("WEIR_BIN_DIR") or None)
    if not found:
        raise FileNotFoundError(f"cannot find the program {program or 'weir'}; add it to PATH, or set WEIR_BIN_DIR")

    with tempfile.TemporaryDirectory(prefix="weir-") as folder, _own_environment():
        data = Path(folder, "data")
        command = [str(found), "serve", f"--data={data}", "--listen=127.0.0.1:0", "--no-console", "--output=json", *flags]
        if manifests:
            command.append(f"--manifests={os.fspath(manifests)}")

        with _running(command, Path(folder, "log"), timeout) as addresses:
            scheme = "http"  # explicit, because the CA in a pod's volume would turn TLS on
            if "--secure" in flags:
                scheme = "https"
                os.environ["WEIR_CA_FILE"] = str(data / "security/ca.crt")
                os.environ["WEIR_TOKEN_FILE"] = str(data / "security/token")
            os.environ["WEIR_SERVER"] = ",".join(f"{scheme}://{address}" for address in addresses)
            yield os.environ["WEIR_SERVER"]


@contextlib.contextmanager
def _own_environment() -> Iterator[None]:
    previous = {name: os.environ.pop(name) for name in _VARIABLES if name in os.environ}
    try:
        yield
    finally:
        for name in _VARIABLES:
            os.environ.pop(name, None)
        os.environ.update(previous)


@contextlib.contextmanager
def _running(command: list[str], log: Path, timeout: float) -> Iterator[list[str]]:
    with log.open("w") as errors, subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors) as process:
        try:
            with _killed_after(timeout, process):
                ready = process.stdout and process.stdout.readline()
            if not ready:
                raise RuntimeError(f"`weir serve` has not become ready; its log:\n{log.read_text(errors='replace')}")
            yield [broker["client"] for broker in json.loads(ready)["brokers"]]
        finally:
            process.terminate()
            with _killed_after(timeout, process):
                process.wait()


@contextlib.contextmanager
def _killed_after(timeout: float, process: subprocess.Popen[bytes]) -> Iterator[None]:
    timer = threading.Timer(timeout, process.kill)
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
