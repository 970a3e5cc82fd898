"""Lets main.py make its calls with weir.aio, in an event loop of another thread."""

import asyncio
import contextlib
import functools
import inspect
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent import futures
from typing import Any

import weir


class ThroughAio:
    """Gives an object of weir.aio the methods of its blocking counterpart."""

    def __init__(self, target: object, loop: asyncio.AbstractEventLoop) -> None:
        self._target = target
        self._loop = loop

    @classmethod
    def client(cls) -> "ThroughAio":
        loop = asyncio.new_event_loop()
        loop.set_default_executor(futures.ThreadPoolExecutor(1000))
        threading.Thread(target=loop.run_forever, daemon=True).start()
        return cls(weir.aio.Client(), loop)

    def __getattr__(self, name: str) -> Callable[..., Any]:
        return functools.partial(self._call, getattr(self._target, name))

    def subscribe(self, name: str, handler: Callable[..., object], **options: object) -> None:
        self._call(self._target.subscribe, name, functools.partial(asyncio.to_thread, handler), **options)

    def answer_checks(self, answer: Callable[..., object]) -> None:
        self._call(self._target.answer_checks, functools.partial(asyncio.to_thread, answer))

    def add_done_callback(self, callback: Callable[..., object]) -> None:
        self._loop.call_soon_threadsafe(self._target.add_done_callback, callback)

    def _call(self, method: Callable[..., Any], *arguments: object, **options: object) -> Any:
        async def call() -> object:
            result = method(*arguments, **options)
            return await result if inspect.isawaitable(result) else result

        future = asyncio.run_coroutine_threadsafe(call(), self._loop)
        while not future.done():
            futures.wait([future], 0.1)  # short turns let signal handlers run

        result = future.result()
        if inspect.isasyncgen(result):
            return self._items(result)
        return ThroughAio(result, self._loop) if type(result).__module__.startswith("weir.aio") else result

    def _items(self, items: AsyncIterator[object]) -> Iterator[object]:
        with contextlib.suppress(StopAsyncIteration):
            while True:
                yield self._call(anext, items)
