"""The publisher for threads, and its futures."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from concurrent import futures
from datetime import datetime

from ._errors import Error
from ._outbox import Batch, Outcome, Position
from ._pipeline import Pipeline, encode


class PublishFuture(Outcome):
    """The outcome of a message. It is read like a `concurrent.futures.Future`, and cannot be cancelled."""

    __slots__ = ("_pipeline",)

    def __init__(self, pipeline: Pipeline, place: tuple[Batch, int]) -> None:
        self._pipeline = pipeline
        self._batch, self._index = place
        self._is_read = False

    def result(self, timeout: float | None = None) -> Position:
        """Waits until the message is committed. Raises Error, or `concurrent.futures.TimeoutError`."""
        self._wait(timeout)
        return self._position()

    def exception(self, timeout: float | None = None) -> Error | None:
        """Waits as `result` does, and returns the error, if any."""
        self._wait(timeout)
        return self._error()

    def add_done_callback(self, callback: Callable[[PublishFuture], object]) -> None:
        """Calls `callback` in the publisher's thread for callbacks, or here if the future is done."""

        def call() -> None:
            callback(self)

        if not self._pipeline.listen(self._batch, call):
            call()

    def _wait(self, timeout: float | None) -> None:
        if not (self._batch.is_done or self._pipeline.wait(self._batch, timeout)):
            raise futures.TimeoutError("the message is still being published")


class Publisher:
    """Publishes to one topic in batches. Each message is stored once, in the order of its key.

    `Client.publisher` returns one. Threads may share it.
    """

    def __init__(self, pipeline: Pipeline) -> None:
        self._pipeline = pipeline

    def publish(
        self,
        value: bytes | str | None,
        *,
        key: bytes | str | None = None,
        headers: Mapping[str, bytes | str] | None = None,
        delay: float | datetime | None = None,
    ) -> PublishFuture:
        """Buffers a message with the arguments of `Client.publish`. It waits only while the buffer is full."""
        message = encode(value, key, headers, delay)
        pipeline = self._pipeline
        return PublishFuture(pipeline, pipeline.offer(message) or pipeline.put(message))

    def flush(self, timeout: float | None = None) -> None:
        """Waits until the futures of all earlier messages are done.

        Raises Error if a message has failed since the last flush, or `concurrent.futures.TimeoutError`.
        """
        last, failures = self._pipeline.begin_flush()
        if not self._pipeline.wait(last, timeout):
            raise futures.TimeoutError("messages are still being published")
        self._pipeline.end_flush(failures)

    def close(self) -> None:
        """Waits for all messages and callbacks. Raises Error for failures that no future or flush has reported."""
        self._pipeline.close()

    def __enter__(self) -> Publisher:  # noqa: PYI034, Python 3.9 has no Self
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()
