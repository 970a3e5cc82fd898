"""Runs the handlers of a consumer in tasks."""

from __future__ import annotations

import asyncio
import inspect
import time
from concurrent.futures import Future

from .._consumer import Consumer
from .._process import TICK
from .._publisher import PublishFuture
from .._workers import Handler, await_result
from ._threads import in_this_loop, in_thread

# Seconds after which handlers that never wait let the other tasks of the loop run.
_TIME_SLICE = 0.01


async def run(consumer: Consumer, handler: Handler) -> None:
    workers = [asyncio.create_task(_work(consumer, handler)) for _ in range(consumer.concurrency)]
    try:
        consumer.open()
        while not workers[0].done():
            # Python runs signal handlers only when the main thread wakes.
            await asyncio.wait(workers[:1], timeout=2 * TICK)
    finally:
        await _end(consumer, workers)


async def _end(consumer: Consumer, workers: list[asyncio.Task[None]]) -> None:
    """Lets the handlers finish. A cancellation during this wait cancels them."""
    try:
        consumer.stop()
        for outcome in await asyncio.gather(*workers, return_exceptions=True):
            if isinstance(outcome, Exception):
                consumer.stop(outcome)
        await in_thread(consumer.close)
    finally:
        consumer.abort()


async def _work(consumer: Consumer, handler: Handler) -> None:
    woken = asyncio.Event()
    wake = in_this_loop(woken.set)
    yield_at = 0.0
    delivery = nack = None
    while True:
        if time.monotonic() > yield_at:
            consumer.finish(delivery, nack)
            delivery = None
            await asyncio.sleep(0)
            yield_at = time.monotonic() + _TIME_SLICE / consumer.concurrency

        delivery = consumer.advance(delivery, nack, wake)
        nack = None
        if delivery is None:
            if consumer.is_stopping:
                return
            await woken.wait()
            woken.clear()
            continue

        try:
            await _complete(consumer, handler(delivery.got))
            delivery.check_commit()
        except GeneratorExit:  # the task is being destroyed
            raise
        except BaseException as error:  # noqa: BLE001
            nack = consumer.note_exception(delivery, error)


async def _complete(consumer: Consumer, result: object) -> None:
    while result is not None:
        if inspect.isawaitable(result):
            result = await result
        elif isinstance(result, Future):
            result = await asyncio.wrap_future(result)
        elif isinstance(result, PublishFuture):
            result = await in_thread(result.result)
        else:
            await_result(consumer, result)
            return
