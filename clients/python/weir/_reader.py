"""Reads a topic by offset or time, and continues at another broker after a failure."""

from __future__ import annotations

import time
from collections.abc import Generator, Sequence
from datetime import datetime

from . import v1
from ._brokers import Brokers, backoff
from ._errors import Error, unavailable
from ._stream import Stream

_SILENCE_MAX = 5.0


def request_of(
    topic: str, partition: int | None, offset: int | None, since: datetime | None, latest: bool, follow: bool
) -> v1.ReadRequest:
    if (offset is not None) + (since is not None) + latest > 1:
        raise ValueError("set at most one of `offset`, `since` and `latest`")

    request = v1.ReadRequest(topic=topic, partition=partition, offset=offset, follow=follow)
    if since is not None:
        request.time_ms = max(round(1000 * since.timestamp()), 0)
    if latest:
        request.latest = True
    return request


def batches(
    brokers: Brokers, request: v1.ReadRequest, timeout: float
) -> Generator[Sequence[v1.ReceivedMessage], None, None]:
    """Also yields empty batches while it waits, so that the caller can stop."""
    pauses = backoff()
    progress = time.monotonic()
    while True:
        try:
            stream: Stream[v1.ReadResponse] = Stream(brokers, _SILENCE_MAX)
            with stream.open(lambda channel: v1.LogStub(channel).Read(request)) as responses:
                for number, response in enumerate(responses):
                    if response.position:
                        request.position = response.position
                    yield response.messages
                    if number:  # even a stream that cannot read has a first response
                        pauses = backoff()
                        progress = time.monotonic()
            if not request.follow:
                return
            raise unavailable("the broker has ended the stream")
        except Error as error:
            if not error.is_transient or brokers.is_closed or time.monotonic() >= progress + timeout:
                raise

        yield ()
        time.sleep(next(pauses))
