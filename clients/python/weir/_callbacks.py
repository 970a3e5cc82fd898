"""Runs the callbacks of futures in order, in a thread whose blocking holds up no message."""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable

from ._process import is_in_signal_handler, start_thread
from ._settings import log

# Seconds for which a signal handler waits for one callback, which may need a lock that the interrupted code holds.
_SIGNAL_WAIT_MAX = 5.0


class Callbacks:
    def __init__(self, lock: threading.RLock) -> None:
        """Takes the publisher's lock, so that `wait` releases it if a signal handler has interrupted its holder."""
        self._due: queue.SimpleQueue[list[Callable[[], None]] | None] = queue.SimpleQueue()
        self._submitted = 0
        self._finished = 0
        self._calls = 0
        self._progress = threading.Condition(lock)
        self._thread = start_thread(self._run)

    def submit(self, callbacks: list[Callable[[], None]]) -> None:
        self._submitted += 1
        self._due.put(callbacks)

    def is_idle(self) -> bool:
        return self._finished == self._submitted

    def wait(self) -> None:
        """Waits for the callbacks that are due, unless one of them is the caller."""
        if threading.current_thread() is self._thread:
            return

        limit = _SIGNAL_WAIT_MAX if is_in_signal_handler() else None
        with self._progress:
            submitted = self._submitted
            calls = self._calls
            while not self._progress.wait_for(lambda: self._finished >= submitted, limit):
                if calls == self._calls:
                    log.warning("a callback is blocked, so the signal handler stops waiting for callbacks")
                    return
                calls = self._calls

    def end(self) -> None:
        self._due.put(None)

    def _run(self) -> None:
        for callbacks in iter(self._due.get, None):
            for callback in callbacks:
                try:
                    callback()
                except BaseException:  # noqa: BLE001, even sys.exit must not cancel the later callbacks
                    log.exception("the callback of a published message has failed")
                self._calls += 1

            with self._progress:
                self._finished += 1
                self._progress.notify_all()
