"""Transactional producers and producer groups for asyncio."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable
from concurrent import futures
from concurrent.futures import Executor

from .. import _transactions as blocking
from .. import v1
from .._process import TICK
from ._threads import in_pool, in_thread


class Transaction(blocking.Draft):
    """As `weir.Transaction`, with `async with`. A cancelled commit may still take effect."""

    def __init__(self, send: Callable[[v1.CommitRequest], Awaitable[None]]) -> None:
        super().__init__()
        self._send = send

    async def commit(self, *, wait_applied: bool = False) -> None:
        await self._send(self._end(wait_applied))

    async def __aenter__(self) -> Transaction:  # noqa: PYI034, Python 3.9 has no Self
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_exception: object) -> None:
        if kind is None and not self._has_ended:
            await self.commit()
        self._has_ended = True


class TransactionalProducer:
    """As `weir.TransactionalProducer`."""

    def __init__(self, producer: blocking.TransactionalProducer, pool: Executor) -> None:
        self._producer = producer
        self._pool = pool
        self._committing = asyncio.Lock()  # so that waiting commits occupy no threads

    def begin(self) -> Transaction:
        return Transaction(self._commit)

    async def _commit(self, request: v1.CommitRequest) -> None:
        self._producer._announce(request)
        async with self._committing:
            await in_pool(self._pool, lambda: self._producer._send(request))


class ProducerGroup:
    """As `weir.ProducerGroup`."""

    def __init__(self, group: blocking.ProducerGroup, pool: Executor) -> None:
        self._group = group
        self._pool = pool

    async def prepare(self, half: blocking.HalfMessage) -> None:
        await in_pool(self._pool, lambda: self._group.prepare(half))

    async def commit(self, id: str, *, wait_applied: bool = False) -> None:
        await in_pool(self._pool, lambda: self._group.commit(id, wait_applied=wait_applied))

    async def rollback(self, id: str) -> None:
        await in_pool(self._pool, lambda: self._group.rollback(id))

    async def answer_checks(self, answer: Callable[[v1.CheckQuestion], Awaitable[bool | None]]) -> None:
        """Awaits `answer` for each half message that is due, until this call is cancelled."""
        loop = asyncio.get_running_loop()
        stop = threading.Event()

        async def decide(question: v1.CheckQuestion) -> bool | None:
            return await answer(question)

        def ask_loop(question: v1.CheckQuestion) -> bool | None:
            if stop.is_set():
                return None
            decision = asyncio.run_coroutine_threadsafe(decide(question), loop)
            while not (decision.done() or stop.is_set()):
                futures.wait([decision], TICK)
            return None if decision.cancel() else decision.result()

        try:
            await in_thread(lambda: self._group.answer_checks(ask_loop, stop=stop))
        finally:
            stop.set()
