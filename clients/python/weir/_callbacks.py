"""Runs the callbacks of futures in order, in a thread whose blocking holds up no message."""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable

from ._process import start_thread
from ._settings import log


class Callbacks:
    def __init__(self) -> None:
        self._due: queue.SimpleQueue[list[Callable[[], None]] | None] = queue.SimpleQueue()
        self._submitted = 0
        self._finished = 0
        self._progress = threading.Condition()
        self._thread = start_thread(self._run)

    def submit(self, callbacks: list[Callable[[], None]]) -> None:
        self._submitted += 1
        self._due.put(callbacks)

    def is_idle(self) -> bool:
        return self._finished == self._submitted

    def wait(self) -> None:
        """Waits for the callbacks that are due, unless one of them is the caller."""
        submitted = self._submitted
        if threading.current_thread() is not self._thread:
            with self._progress:
                self._progress.wait_for(lambda: self._finished >= submitted)

    def end(self) -> None:
        self._due.put(None)

    def _run(self) -> None:
        for callbacks in iter(self._due.get, None):
            for callback in callbacks:
                try:
                    callback()
                except BaseException:  # noqa: BLE001, even sys.exit must not cancel the later callbacks
                    log.exception("the callback of a published message has failed")

            with self._progress:
                self._finished += 1
                self._progress.notify_all()
