"""Runs the handlers of a consumer in threads."""

from __future__ import annotations

import contextvars
import inspect
import threading
from collections.abc import Callable
from concurrent.futures import Future

from . import v1
from ._consumer import Consumer
from ._process import TICK, start_thread
from ._publisher import PublishFuture

Handler = Callable[[v1.ReceivedMessage], object]


def run(consumer: Consumer, handler: Handler) -> None:
    threads = []
    try:
        consumer.open()
        for _ in range(consumer.concurrency - 1):
            threads.append(start_thread(contextvars.copy_context().run, _work, consumer, handler, None))
        # Python runs signal handlers only when the main thread wakes.
        _work(consumer, handler, wake_interval=2 * TICK)
    finally:
        _end(consumer, threads)


def _end(consumer: Consumer, threads: list[threading.Thread]) -> None:
    try:
        consumer.stop()
        for thread in threads:
            thread.join()
        consumer.close()
    finally:
        consumer.abort()


def _work(consumer: Consumer, handler: Handler, wake_interval: float | None) -> None:
    woken = threading.Event()
    wake = woken.set
    delivery = nack = None
    while True:
        delivery = consumer.advance(delivery, nack, wake)
        nack = None
        if delivery is None:
            if consumer.is_stopping:
                return
            while not woken.wait(wake_interval):
                pass
            woken.clear()
            continue

        try:
            result = handler(delivery.got)
            if result is not None:
                await_result(consumer, result)
            delivery.check_commit()
        except BaseException as error:  # noqa: BLE001
            nack = consumer.note_exception(delivery, error)


def await_result(consumer: Consumer, result: object) -> None:
    """Waits for work that goes on in another thread. Work that has not begun must not be acknowledged."""
    while isinstance(result, (Future, PublishFuture)):
        result = result.result()

    if inspect.iscoroutine(result):
        result.close()
    if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        error = TypeError("the handler is asynchronous or a generator; weir.aio.Client runs coroutines")
        consumer.stop(error)
        raise error
