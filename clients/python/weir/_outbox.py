"""The buffer of a publisher: which messages form a request, and when it is sent. It does no I/O."""

from __future__ import annotations

import copy
import functools
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from . import v1
from ._errors import Error, of_item

BUFFER_BYTES = 8 << 20
MESSAGE_BYTES_MAX = 32 << 20

# What a message counts beyond its encoding, in the buffer and in a request.
_BUFFER_OVERHEAD = 100
_REQUEST_OVERHEAD = 32
_REQUEST_MESSAGES_MAX = 10_000
# Numbers of unanswered requests, up to which any request is sent, and up to which a full one is.
_UNANSWERED_EAGER = 2
_UNANSWERED_MAX = 8
# The messages of a request time out together, so their ages differ only by about this share of the timeout.
_AGE_SPREAD = 0.05
# The field PublishMessagesRequest.messages, with the wire type of an embedded message.
_MESSAGES_TAG = v1.PublishMessagesRequest.MESSAGES_FIELD_NUMBER << 3 | 2


@functools.lru_cache(4096)
def _field_prefix(size: int) -> bytes:
    """Returns the bytes that precede an encoded message in a request, which saves encoding it again."""
    prefix = [_MESSAGES_TAG]
    while size > 0x7F:
        prefix.append(size & 0x7F | 0x80)
        size >>= 7
    return bytes([*prefix, size])


class Position(NamedTuple):
    """Where a message is stored. For a delayed message, this is what CancelScheduled takes."""

    partition: int
    offset: int


@dataclass
class Failures:
    """The messages that have failed since the last flush."""

    first: Error | None = None
    count: int = 0
    unread: int = 0


class Batch:
    """Consecutive messages of one request. Their futures share it."""

    def __init__(self, now: float) -> None:
        self.parts: list[bytes] = []
        self.count = 0
        self.size = 0  # as a request counts it
        self.oldest = now
        self.newest = now
        self.is_done = False
        self.listeners: list[Callable[[], None]] = []
        self.partitions: Sequence[int] = ()
        self.offsets: Sequence[int] = ()
        self.errors: dict[int, Error] = {}
        self.failures: Failures | None = None


class Outcome:
    """What the futures for threads and for asyncio have in common."""

    __slots__ = ("_batch", "_index", "_is_read")
    _batch: Batch
    _index: int
    _is_read: bool

    def done(self) -> bool:
        return self._batch.is_done

    def _error(self) -> Error | None:
        error = self._batch.errors.get(self._index)
        if error is None:
            return None

        if self._batch.failures and not self._is_read:
            self._is_read = True
            self._batch.failures.unread -= 1
        return copy.copy(error)  # a shared exception would collect the tracebacks of all its readers

    def _position(self) -> Position:
        if error := self._error():
            raise error
        return Position(self._batch.partitions[self._index], self._batch.offsets[self._index])


class _Request(NamedTuple):
    batches: list[Batch]
    encoded: bytes


class Outbox:
    def __init__(self, capacity: int, timeout: float, on_done: Callable[[Batch], None]) -> None:
        self.failures = Failures()
        self.used = 0
        self._capacity = capacity
        self._age_spread = timeout * _AGE_SPREAD
        self._on_done = on_done
        # Until a route is known, each message is a batch.
        self._route: v1.PublishRoute | None = None
        self._request_bytes = 0
        self._next_number = 0
        self._unsent: deque[Batch] = deque()
        self._unanswered: deque[_Request] = deque()
        self._sent = 0  # of the unanswered requests, on the current stream

    def oldest(self) -> Batch | None:
        return self._unanswered[0].batches[0] if self._unanswered else next(iter(self._unsent), None)

    def newest(self) -> Batch | None:
        if self._unsent:
            return self._unsent[-1]
        return self._unanswered[-1].batches[-1] if self._unanswered else None

    def add(self, message: bytes, now: float) -> Batch | None:
        """Returns the batch of which the message is now the last, or None if the buffer is full."""
        size = len(message)
        used = self.used + size + _BUFFER_OVERHEAD
        if used > self._capacity and self.used:
            return None

        parts = (_field_prefix(size), message)
        size += _REQUEST_OVERHEAD
        batch = self._unsent[-1] if self._unsent else None
        if (
            batch is None
            or batch.size + size > self._request_bytes
            or batch.count == _REQUEST_MESSAGES_MAX
            or now - batch.oldest > self._age_spread
        ):
            batch = Batch(now)
            self._unsent += (batch,)

        # No call is among these changes, so KeyboardInterrupt cannot separate them.
        batch.parts += parts
        batch.count += 1
        batch.size += size
        batch.newest = now
        self.used = used
        return batch

    def refuse(self, error: Error) -> Batch:
        """Returns the batch of a message that fails without entering the buffer."""
        batch = Batch(0)
        batch.errors = {0: error}
        self._complete(batch)
        return batch

    def begin_stream(self) -> None:
        self._sent = 0
        self._route = None  # the topic may have changed since the last stream

    def next_request(self) -> bytes | None:
        """Returns an encoded request, if one should be sent now."""
        if self._sent == len(self._unanswered) and not self._form_request():
            return None
        self._sent += 1
        return self._unanswered[self._sent - 1].encoded

    def _form_request(self) -> bool:
        if self._route is None or not self._unsent or self._sent >= _UNANSWERED_MAX:
            return False
        fitting = self._count_fitting()
        if fitting == len(self._unsent) and self._sent >= _UNANSWERED_EAGER:
            return False

        batches = [self._unsent.popleft() for _ in range(fitting)]
        parts = [v1.PublishMessagesRequest(first_number=self._next_number, route=self._route).SerializeToString()]
        for batch in batches:
            parts += batch.parts
            batch.parts = []
            self._next_number += batch.count
        self._unanswered.append(_Request(batches, b"".join(parts)))
        return True

    def _count_fitting(self) -> int:
        size = count = 0
        youngest = self._unsent[0].oldest + self._age_spread
        for fitting, batch in enumerate(self._unsent):
            size += batch.size
            count += batch.count
            if fitting and (size > self._request_bytes or count > _REQUEST_MESSAGES_MAX or batch.oldest > youngest):
                return fitting
        return len(self._unsent)

    def note_response(self, response: v1.PublishMessagesResponse) -> None:
        if response.HasField("route"):
            self._route = response.route
            self._request_bytes = response.route.request_bytes
        if not response.offsets:
            return

        errors: dict[int, Error] = {}
        for failure in response.failures:
            errors.update(dict.fromkeys(failure.indexes, of_item(failure.error)))

        self._sent -= 1
        start = 0
        for batch in self._unanswered.popleft().batches:
            end = start + batch.count
            batch.partitions = response.partitions[start:end]
            batch.offsets = response.offsets[start:end]
            if errors:
                batch.errors = {index - start: errors[index] for index in range(start, end) if index in errors}
            self._complete(batch)
            start = end

    def fail_until(self, time: float, error: Error) -> bool:
        """Fails the messages that were added until this time. Returns True if the stream must be replaced."""
        was_sent = False
        while self._unanswered and self._unanswered[0].batches[-1].newest <= time:
            was_sent = True
            uncertain = Error(error.code, error.reason, f"{error.message}; the message may have been stored")
            for batch in self._unanswered.popleft().batches:
                self._fail(batch, uncertain)

        while not self._unanswered and self._unsent and self._unsent[0].newest <= time:
            self._fail(self._unsent.popleft(), error)
        return was_sent

    def _fail(self, batch: Batch, error: Error) -> None:
        batch.parts = []
        batch.errors = dict.fromkeys(range(batch.count), error)
        self._complete(batch)

    def _complete(self, batch: Batch) -> None:
        self.used -= batch.size + batch.count * (_BUFFER_OVERHEAD - _REQUEST_OVERHEAD)
        if batch.errors:
            batch.failures = self.failures
            self.failures.first = self.failures.first or next(iter(batch.errors.values()))
            self.failures.count += len(batch.errors)
            self.failures.unread += len(batch.errors)

        batch.is_done = True
        self._on_done(batch)
