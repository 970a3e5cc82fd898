"""The addresses of a client, and the repetition of its calls."""

from __future__ import annotations

import contextlib
import random
import time
from collections.abc import Callable, Iterator
from typing import TypeVar

import grpc

from ._channel import ReloadingChannel
from ._errors import Error, of_call, unavailable
from ._fork import ProcessLock
from ._settings import Endpoint

T = TypeVar("T")

# Seconds without a response after which a broker counts as frozen.
SILENCE_MAX = 3.0

_OPTIONS = [
    ("grpc.enable_retries", 0),
    # Despite its name, this is the time within which a connection must be established.
    ("grpc.min_reconnect_backoff_ms", 5_000),
]


def backoff() -> Iterator[float]:
    """Yields pauses in seconds. They vary, so that clients do not return all at once."""
    pause = 0.1
    while True:
        yield random.uniform(pause / 2, pause)
        pause = min(2 * pause, 2.0)


class Brokers:
    """All calls use one address until it is unavailable, and then the next."""

    def __init__(self, endpoints: list[Endpoint], client_name: str) -> None:
        self._channels = [ReloadingChannel(endpoint, client_name, _OPTIONS) for endpoint in endpoints]
        self._lock = ProcessLock()
        self.client_name = client_name
        self.moves = 0
        self.is_closed = False

    @property
    def current(self) -> ReloadingChannel:
        return self._channels[self.moves % len(self._channels)]

    def move_on(self, moves: int, *, reconnect: bool = True) -> None:
        """Leaves the connection that was current after `moves` moves, unless another call has left it."""
        with self._lock:
            if moves == self.moves:
                if reconnect:
                    self.current.reconnect()
                self.moves += 1

    @contextlib.contextmanager
    def attempt(self) -> Iterator[ReloadingChannel]:
        """Yields the channel for one call, and raises the call's failure as Error."""
        moves = self.moves
        channel = self.current
        credential = channel.credential()
        try:
            yield channel
        except grpc.RpcError as failure:
            error = of_call(failure)
            if error.code in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED):
                self.move_on(moves, reconnect=not error.reason)
            # A SCRAM token ends with its broker or its password. The next login shows whether that is final.
            is_signed_out = error.code == grpc.StatusCode.UNAUTHENTICATED and channel.has_scram_token
            if is_signed_out or (error.reason == "UNAUTHENTICATED" and channel.credential() != credential):
                error = unavailable("the credential was outdated; retry")
            raise error from None

    def repeat(self, timeout: float, call: Callable[[ReloadingChannel, float], T], patience: float = SILENCE_MAX) -> T:
        """Repeats a call after transient errors. It gets the seconds that its attempt may take.

        Those are `patience` at first, and double with each attempt.
        """
        end = time.monotonic() + timeout
        pauses = backoff()
        while True:
            try:
                with self.attempt() as channel:
                    return call(channel, min(patience, end - time.monotonic()))
            except Error as error:
                pause = next(pauses)
                if not error.is_transient or time.monotonic() + 2 * pause >= end:
                    raise
            patience *= 2
            time.sleep(pause)

    def close(self) -> None:
        self.is_closed = True
        for channel in self._channels:
            channel.close()
