"""Notices pauses of the process, during which responses age in the socket."""

from __future__ import annotations

# Seconds after a pause within which the responses that have waited are read.
_CATCH_UP = 1.0


class Pauses:
    def __init__(self) -> None:
        self._last: float | None = None
        self._longest = 0.0
        self._end = 0.0

    def note_running(self, now: float) -> float:
        """Returns the longest recent time between two calls, for which a response may have waited."""
        gap = 0.0 if self._last is None else now - self._last
        self._last = now
        if gap >= self._longest or now > self._end + _CATCH_UP:
            self._longest = gap
            self._end = now
        return self._longest
