"""The calls of `weir.Client` as coroutines."""

from __future__ import annotations

import asyncio
import contextlib
import copy
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from typing import Any

from .. import _client as blocking
from .. import _reader, v1
from .._consumer import Consumer, Kept
from .._messages import message_of
from .._outbox import BUFFER_BYTES
from .._process import Stop, termination
from .._settings import log
from .._workers import Handler
from . import _workers
from ._publisher import Publisher
from ._threads import in_pool, in_thread
from ._transactions import ProducerGroup, TransactionalProducer

# Single calls that run at one time. Publishers, consumers and the waits for replies do not count.
_CALLS_MAX = 64


class Client:
    """As `weir.Client`, with the same arguments. A call that is cancelled may still take effect."""

    def __init__(self, servers: str | None = None, **settings: Any) -> None:
        self.blocking = blocking.Client(servers, **settings)
        """The client for threads that shares this one's connections."""
        self._pool = ThreadPoolExecutor(_CALLS_MAX, "weir")

    async def publish(
        self,
        topic: str,
        value: bytes | str | None,
        *,
        key: bytes | str | None = None,
        headers: Mapping[str, bytes | str] | None = None,
        delay: float | datetime | None = None,
        message_id: str | None = None,
        timeout: float = 60,
    ) -> v1.PublishResponse:
        message = message_of(value, key, headers, delay)
        return await self.publish_all(topic, [message], message_id=message_id, timeout=timeout)

    async def publish_all(
        self, topic: str, messages: Iterable[v1.Message], *, message_id: str | None = None, timeout: float = 60
    ) -> v1.PublishResponse:
        copies = [copy.deepcopy(message) for message in messages]
        return await in_pool(
            self._pool, lambda: self.blocking.publish_all(topic, copies, message_id=message_id, timeout=timeout)
        )

    def publisher(self, topic: str, *, buffer_bytes: int = BUFFER_BYTES, timeout: float = 60) -> Publisher:
        return Publisher(self.blocking.publisher(topic, buffer_bytes=buffer_bytes, timeout=timeout)._pipeline)

    async def subscribe(
        self,
        subscription: str,
        handler: Handler,
        *,
        stop: Stop | None = None,
        concurrency: int = 1,
        prefetch: int | None = None,
        lease_max: float = 3600,
    ) -> None:
        """Awaits `handler` with each message, in `concurrency` tasks, by the rules of `weir.Client.subscribe`.

        A cancellation also stops it, and waits for the running handlers. A second one cancels them.
        """
        client = self.blocking
        consumer = Consumer(client._brokers, client._consumers, subscription, stop, concurrency, prefetch, lease_max)
        with termination.handled(unless=stop):
            await _workers.run(consumer, handler)

    @contextlib.asynccontextmanager
    async def subscribing(
        self,
        subscription: str,
        handler: Handler,
        *,
        concurrency: int = 1,
        prefetch: int | None = None,
        lease_max: float = 3600,
    ) -> AsyncIterator[asyncio.Task[None]]:
        """Subscribes during an `async with` block, whose end waits for the running handlers.

        Yields the task, which is done early after a permanent error. That error is logged at once,
        and raised at the end of the block. Signals are left to the application.
        """
        stop = asyncio.Event()

        async def subscribe() -> None:
            try:
                await self.subscribe(
                    subscription, handler, stop=stop, concurrency=concurrency, prefetch=prefetch, lease_max=lease_max
                )
            except Exception as error:
                log.error("the consumer of %s has ended: %s", subscription, error)
                raise

        task = asyncio.create_task(subscribe())
        try:
            yield task
        finally:
            stop.set()
            await task

    def keep(self, got: v1.ReceivedMessage) -> Kept:
        return self.blocking.keep(got)

    async def request(
        self,
        topic: str,
        value: bytes | str | None,
        *,
        key: bytes | str | None = None,
        headers: Mapping[str, bytes | str] | None = None,
        timeout: float = 30,
    ) -> v1.Message:
        requester = self.blocking._requester
        with requester.pending(topic, message_of(value, key, headers), timeout) as request:
            await in_pool(self._pool, lambda: requester.send(request))
            await asyncio.wait([asyncio.wrap_future(request.reply)], timeout=request.left())
            return request.result()

    async def reply(
        self,
        request: v1.ReceivedMessage,
        value: bytes | str | None,
        *,
        headers: Mapping[str, bytes | str] | None = None,
        timeout: float = 10,
    ) -> None:
        await in_pool(self._pool, lambda: self.blocking.reply(request, value, headers=headers, timeout=timeout))

    async def read(
        self,
        topic: str,
        *,
        partition: int | None = None,
        offset: int | None = None,
        since: datetime | None = None,
        latest: bool = False,
        follow: bool = False,
        stop: Stop | None = None,
        timeout: float = 60,
    ) -> AsyncGenerator[v1.ReceivedMessage, None]:
        request = _reader.request_of(topic, partition, offset, since, latest, follow)
        batches = _reader.batches(self.blocking._brokers, request, timeout)
        thread = ThreadPoolExecutor(1, "weir")
        try:
            while (batch := await in_pool(thread, lambda: next(batches, None))) is not None:
                if stop and stop.is_set():
                    return
                for got in batch:
                    yield got
        finally:
            thread.submit(batches.close)
            thread.shutdown(wait=False)

    async def create_topic(self, name: str, *, timeout: float = 60, **spec: Any) -> bool:
        return await in_pool(self._pool, lambda: self.blocking.create_topic(name, timeout=timeout, **spec))

    async def create_subscription(self, name: str, topic: str, *, timeout: float = 60, **spec: Any) -> bool:
        return await in_pool(self._pool, lambda: self.blocking.create_subscription(name, topic, timeout=timeout, **spec))

    async def transactional(self, transactional_id: str, *, timeout: float = 60) -> TransactionalProducer:
        producer = await in_pool(self._pool, lambda: self.blocking.transactional(transactional_id, timeout=timeout))
        return TransactionalProducer(producer, self._pool)

    def producer_group(self, name: str, *, timeout: float = 60) -> ProducerGroup:
        return ProducerGroup(self.blocking.producer_group(name, timeout=timeout), self._pool)

    async def close(self) -> None:
        try:
            for pipeline in list(self.blocking._pipelines):
                await in_thread(pipeline.wait_for_all)  # so that tasks and callbacks read their failures first
        finally:
            await in_thread(self._close)

    def _close(self) -> None:
        with self._pool:
            self.blocking.close()

    async def __aenter__(self) -> Client:  # noqa: PYI034, Python 3.9 has no Self
        return self

    async def __aexit__(self, *_exception: object) -> None:
        await self.close()
