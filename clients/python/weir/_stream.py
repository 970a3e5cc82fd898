"""A stream of responses that renews its session, and notices a frozen broker."""

from __future__ import annotations

import contextlib
import math
import threading
from collections.abc import Callable, Iterator
from typing import Any, Generic, TypeVar

import grpc

from . import v1
from ._brokers import SILENCE_MAX, Brokers
from ._channel import ReloadingChannel
from ._errors import Error, unavailable
from ._process import start_thread
from ._settings import log

T = TypeVar("T")

# Seconds between two looks at the silence and at the credential.
_INTERVAL = 0.5


class Stream(Generic[T]):
    """One attempt at a streaming call. Any thread may cancel it, also before it is open."""

    def __init__(self, brokers: Brokers, silence_max: float = math.inf) -> None:
        self.silence_max = silence_max
        self.moves = brokers.moves
        self.is_cancelled = False
        self._brokers = brokers
        self._call: Any = None
        self._session: str | None = None
        self._ended = threading.Event()
        # Counted in the watcher's turns, so that a pause of this process adds only one.
        self._silence = 0.0
        self._is_reading = False

    @contextlib.contextmanager
    def open(self, start: Callable[[grpc.Channel], Iterator[T]]) -> Iterator[Iterator[T]]:
        """Yields the responses. Raises Error."""
        with self._brokers.attempt() as channel:
            credential = channel.credential()
            connection = channel.current()
            try:
                self._call = start(channel)
            except ValueError:  # gRPC's answer to a call on a closed channel
                if self._brokers.is_closed:
                    raise unavailable("the client is closed") from None
                raise

            try:
                if self.is_cancelled:
                    self._call.cancel()
                start_thread(self._watch, channel, connection, credential)
                yield self._responses()
            finally:
                self._ended.set()
                self._call.cancel()

    def cancel(self) -> None:
        self.is_cancelled = True
        if self._call is not None:
            self._call.cancel()

    def _responses(self) -> Iterator[T]:
        self._is_reading = True
        self._session = dict(self._call.initial_metadata() or ()).get("weir-session")
        try:
            for response in self._call:
                self._is_reading = False
                yield response
                self._silence = 0
                self._is_reading = True
        except grpc.RpcError:
            if self._silence > self.silence_max:
                raise unavailable(f"the broker has not responded for {self.silence_max:g} s") from None
            raise

    def _watch(self, channel: ReloadingChannel, connection: grpc.Channel, credential: str | None) -> None:
        while not self._ended.wait(_INTERVAL):
            if self._is_reading:
                self._silence += _INTERVAL
            if self._silence > self.silence_max or self._brokers.is_closed:
                self._brokers.move_on(self.moves)
                self._call.cancel()
                return

            current = channel.credential()
            if self._session and current != credential and _renew(channel, connection, self._session):
                credential = current


def _renew(channel: ReloadingChannel, connection: grpc.Channel, session: str) -> bool:
    """Shows a new credential to the broker of a stream. Returns False if that should be tried again.

    It uses the stream's own connection, because a newer one may lead to another broker.
    """
    request = v1.RenewRequest(sessions=[session])
    try:
        metadata = tuple(channel.metadata(connection, SILENCE_MAX))
        channel.bind(connection, v1.SessionStub).Renew(request, timeout=SILENCE_MAX, metadata=metadata)
    except grpc.RpcError as error:
        if error.code() != grpc.StatusCode.FAILED_PRECONDITION:
            return False
        log.warning("the stream will end with its previous credential: %s", error.details())
    except Error as error:
        log.warning("the stream will end with its previous password: %s", error)
    except ValueError:  # the client was closed
        pass
    return True
