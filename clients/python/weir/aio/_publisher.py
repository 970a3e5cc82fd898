"""The publisher for asyncio, and its futures."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Generator, Mapping
from datetime import datetime
from typing import Any

from .._errors import Error
from .._outbox import Batch, Outcome, Position
from .._pipeline import Pipeline, encode
from .._settings import log
from ._threads import in_this_loop, in_thread


class PublishFuture(Outcome):
    """The outcome of a message. Awaiting it returns a Position, or raises Error.

    Cancelling the wait does not withdraw the message.
    """

    __slots__ = ("_publisher",)

    def __init__(self, publisher: Publisher, place: tuple[Batch, int]) -> None:
        self._publisher = publisher
        self._batch, self._index = place
        self._is_read = False

    def __await__(self) -> Generator[Any, None, Position]:
        if not self._batch.is_done:
            yield from self._publisher._wait(self._batch).__await__()
        return self._position()

    def result(self) -> Position:
        self._check_done()
        return self._position()

    def exception(self) -> Error | None:
        self._check_done()
        return self._error()

    def add_done_callback(self, callback: Callable[[PublishFuture], object]) -> None:
        """Calls `callback` in the event loop."""
        self._publisher._listen(self._batch, lambda: callback(self))

    def _check_done(self) -> None:
        if not self._batch.is_done:
            raise asyncio.InvalidStateError("the message is still being published; await its future")


class Publisher:
    """As `weir.Publisher`, for the tasks of one event loop."""

    def __init__(self, pipeline: Pipeline) -> None:
        self._pipeline = pipeline
        self._listeners: dict[Batch, list[Callable[[], object]]] = {}
        self._blocked = 0
        self._turn: asyncio.Lock

    async def publish(
        self,
        value: bytes | str | None,
        *,
        key: bytes | str | None = None,
        headers: Mapping[str, bytes | str] | None = None,
        delay: float | datetime | None = None,
    ) -> PublishFuture:
        """Buffers a message, and returns its future. It waits only while the buffer is full."""
        message = encode(value, key, headers, delay)
        place = None if self._blocked else self._pipeline.offer(message)
        return PublishFuture(self, place or await self._put(message))

    async def publish_and_wait(
        self,
        value: bytes | str | None,
        *,
        key: bytes | str | None = None,
        headers: Mapping[str, bytes | str] | None = None,
        delay: float | datetime | None = None,
    ) -> Position:
        """Returns once the message is committed. Concurrent calls share batches. Raises Error."""
        future = await self.publish(value, key=key, headers=headers, delay=delay)
        return await future

    async def _put(self, message: bytes) -> tuple[Batch, int]:
        """Waits for room. Tasks take turns, so that their messages keep the order of the calls."""
        if not self._blocked:
            self._turn = asyncio.Lock()  # Python 3.9 binds it to the current loop
        self._blocked += 1
        try:
            async with self._turn:
                while not (place := self._pipeline.offer(message)):
                    await self._wait(self._pipeline.oldest())
                return place
        finally:
            self._blocked -= 1

    async def _wait(self, batch: Batch | None) -> None:
        if batch:
            done = asyncio.get_running_loop().create_future()
            self._listen(batch, lambda: None if done.cancelled() else done.set_result(None))
            await done

    def _listen(self, batch: Batch, listener: Callable[[], object]) -> None:
        """A batch wakes the loop once for all its listeners."""
        if batch not in self._listeners:
            self._listeners[batch] = []
            if not self._pipeline.listen(batch, in_this_loop(lambda: self._announce(batch))):
                asyncio.get_running_loop().call_soon(self._announce, batch)
        self._listeners[batch].append(listener)

    def _announce(self, batch: Batch) -> None:
        for listener in self._listeners.pop(batch):
            try:
                listener()
            except Exception:  # noqa: BLE001
                log.exception("the callback of a published message has failed")

    async def flush(self) -> None:
        """Waits until the futures of all earlier messages are done. Raises Error if one has failed since the last flush."""
        last, failures = self._pipeline.begin_flush()
        await self._wait(last)
        self._pipeline.end_flush(failures)

    async def close(self) -> None:
        """Waits for all messages. Raises Error for failures that no future or flush has reported."""
        await in_thread(self._pipeline.wait_for_all)  # so that tasks and callbacks read their failures first
        await in_thread(self._pipeline.close)

    async def __aenter__(self) -> Publisher:  # noqa: PYI034, Python 3.9 has no Self
        return self

    async def __aexit__(self, *_exception: object) -> None:
        await self.close()
