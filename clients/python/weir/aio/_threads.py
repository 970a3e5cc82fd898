"""Passes work between an event loop and threads."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import threading
from collections.abc import Callable
from concurrent.futures import Executor, ThreadPoolExecutor
from typing import TypeVar

T = TypeVar("T")


def in_pool(pool: Executor, call: Callable[[], T]) -> asyncio.Future[T]:
    """The call sees the task's context, and with it the current span."""
    return asyncio.wrap_future(pool.submit(contextvars.copy_context().run, call))


async def in_thread(call: Callable[[], T]) -> T:
    """For a long call, which must neither occupy a shared pool nor wait for one."""
    pool = ThreadPoolExecutor(1, "weir")
    try:
        return await asyncio.shield(in_pool(pool, call))
    finally:
        pool.shutdown(wait=False)


def in_this_loop(function: Callable[[], None]) -> Callable[[], None]:
    """Returns a function that any thread may call."""
    loop = asyncio.get_running_loop()
    thread = threading.get_ident()

    def call() -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            if threading.get_ident() == thread:
                function()
            else:
                loop.call_soon_threadsafe(function)

    return call
