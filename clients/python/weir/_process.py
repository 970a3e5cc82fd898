"""How the client fits into its process: threads, gevent and SIGTERM."""

from __future__ import annotations

import contextlib
import importlib
import inspect
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from typing import Protocol

from ._fork import ForkAware, watch_forks

# Seconds between two looks at deadlines and at requests to stop.
TICK = 0.1


class Stop(Protocol):
    """An event of `threading` or `asyncio`.

    It is polled, because its `wait` holds a lock that `set` would need in a signal handler.
    """

    def is_set(self) -> bool: ...


def start_thread(function: Callable[..., object], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, name="weir", daemon=True)
    thread.start()
    return thread


def is_in_signal_handler() -> bool:
    """Recognizes a signal handler by its argument, which is the frame that it has interrupted."""
    frame = inspect.currentframe()
    while frame and frame.f_back:
        names, rest, _, variables = inspect.getargvalues(frame)
        further = variables.get(rest or "")
        arguments = [*map(variables.get, names), *(further if isinstance(further, tuple) else ())]

        frame = frame.f_back
        if id(frame) in map(id, arguments):
            return True
    return False


def cooperate_with_gevent() -> None:
    """Keeps gRPC from blocking all greenlets while one of them waits for a response."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey and monkey.is_module_patched("threading"):
        importlib.import_module("grpc.experimental.gevent").init_gevent()


class _Termination(ForkAware):
    """Turns a SIGTERM that would kill the process into a request to stop all its consumers."""

    def __init__(self) -> None:
        self.is_requested = False
        self._users = 0
        watch_forks(self)

    def after_fork_in_child(self) -> None:
        self.is_requested = False
        self._users = 0
        self._uninstall()

    def _request(self, *_signal: object) -> None:
        self.is_requested = True

    def _uninstall(self) -> None:
        if signal.getsignal(signal.SIGTERM) == self._request:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)

    @contextlib.contextmanager
    def handled(self, unless: Stop | None) -> Iterator[None]:
        if self.is_requested:  # a program that subscribes in a loop must still end
            raise SystemExit(128 + signal.SIGTERM)
        if unless is not None or threading.current_thread() is not threading.main_thread():
            yield
            return

        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            signal.signal(signal.SIGTERM, self._request)
        self._users += 1
        try:
            yield
        finally:
            self._users -= 1
            if not self._users:
                self._uninstall()


termination = _Termination()
