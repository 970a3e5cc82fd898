"""Child processes and their ports."""

import contextlib
import itertools
import os
import queue
import random
import signal
import socket
import subprocess
import threading
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from .waiting import PATIENCE

END = "(end of output)"


def port_of(address: str) -> int:
    return int(address.rpartition(":")[2])


def _reserve(port: int) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as reservation:
        try:
            reservation.bind(f"\0weir-port-{port}")
            socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            return False

        reservation.detach()
        return True


def free_ports(count: int) -> list[int]:
    """Reserves ports until this process ends, as `weir serve` does. They are below those of outgoing connections."""
    candidates = random.sample(range(10_000, 32_768), 1_000)
    return list(itertools.islice(filter(_reserve, candidates), count))


class Program:
    """A process whose output a test reads. The options are those of Popen; by default it has its own process group."""

    def __init__(self, command: Sequence[object], variables: Mapping[str, object], **options: Any) -> None:
        env = {name: str(value) for name, value in {**os.environ, **variables}.items()}
        options = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "start_new_session": True, **options}
        self.process = subprocess.Popen([str(part) for part in command], env=env, text=True, **options)
        self._lines: queue.Queue[str] = queue.Queue()
        threading.Thread(target=self._collect, daemon=True).start()

    def _collect(self) -> None:
        for line in self.process.stdout or ():
            self._lines.put(line.rstrip("\n"))
        self._lines.put(END)

    def read(self, patience: float = PATIENCE) -> str:
        return self._lines.get(timeout=patience)

    def write(self, line: str) -> None:
        print(line, file=self.process.stdin, flush=True)

    def ask(self, line: str) -> str:
        self.write(line)
        return self.read()

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()

    def kill(self) -> None:
        """Kills the program's own process group."""
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


@contextlib.contextmanager
def running(command: Sequence[object], log: Path, **variables: object) -> Iterator[Program]:
    """Runs a server in the folder of its log. It stays in this process group, so that it ends with a killed suite."""
    with log.open("w") as errors:
        server = Program(command, variables, cwd=log.parent, stderr=errors, start_new_session=False)
    try:
        yield server
    except Exception as error:
        error.add_note(f"{log.name} ends with:\n{log.read_text()[-4000:]}")
        raise
    finally:
        server.stop()
