"""Sends the requests of an outbox on one stream after the other. Its threads run only while it is used."""

from __future__ import annotations

import atexit
import math
import threading
import time
import uuid
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime

import grpc

from . import _process, _trace, v1
from ._brokers import SILENCE_MAX, Brokers, backoff
from ._callbacks import Callbacks
from ._errors import Error, timed_out, unavailable
from ._fork import ForkAware, ProcessLock, watch_forks
from ._messages import message_of
from ._outbox import MESSAGE_BYTES_MAX, Batch, Failures, Outbox
from ._settings import log
from ._stream import Stream

# Seconds without messages after which the stream is closed.
_IDLE_MAX = 30.0
# Seconds between two looks at the timeouts.
_INTERVAL = 0.25
# Seconds for which `close` waits for a thread. In a signal handler, it may hold the lock that the thread needs.
_JOIN_WITHIN = 2.0

_Stream = Stream[v1.PublishMessagesResponse]
_running: set[Pipeline] = set()


@atexit.register
def _close_forgotten() -> None:
    for pipeline in list(_running):
        try:
            pipeline.close()
        except Error as error:
            log.error("%s", error)


def encode(
    value: bytes | str | None,
    key: bytes | str | None,
    headers: Mapping[str, bytes | str] | None,
    delay: float | datetime | None,
) -> bytes:
    message = message_of(value, key, headers, delay)
    _trace.add_current((message,))
    return message.SerializeToString()


class Pipeline(ForkAware):
    """The publisher behind the ones for threads and for asyncio.

    It is in its client's set `unfinished` while closing it has anything to do or to report.
    """

    def __init__(self, brokers: Brokers, unfinished: set[Pipeline], topic: str, capacity: int, timeout: float) -> None:
        if not (capacity > 0 and timeout > 0):
            raise ValueError("`buffer_bytes` and `timeout` must be positive")
        self._brokers = brokers
        self._unfinished = unfinished
        self._topic = topic
        self._capacity = capacity
        self._timeout = timeout
        self._is_closing = False
        self._is_closed = False
        self._is_inherited = False
        self._adopting = ProcessLock()
        self._reset()
        watch_forks(self)

    def before_fork(self) -> bool:
        with self._lock:
            had_stream = self._stream is not None
            self._is_forking = True
            self._leave_stream()
            return had_stream

    def after_fork_in_parent(self) -> None:
        with self._lock:
            self._is_forking = False
            self._sendable.notify_all()

    def after_fork_in_child(self) -> None:
        """The parent sends what is buffered. With its name, the child's messages would count as repetitions."""
        self._reset()
        self._is_inherited = True

    def _adopt(self) -> None:
        """Replaces the locks at the first use in a child, which may have applied gevent's patches since the fork."""
        with self._adopting:
            if self._is_inherited:
                self._reset()
                self._is_inherited = False

    def _reset(self) -> None:
        opening = v1.PublishOpen(topic=self._topic, publisher=uuid.uuid4().hex)
        self._opening = v1.PublishMessagesRequest(open=opening).SerializeToString()
        self._outbox = Outbox(self._capacity, self._timeout, self._announce)
        self._callbacks: Callbacks | None = None

        self._lock = threading.RLock()
        self._sendable = threading.Condition(self._lock)
        self._progress = threading.Condition(self._lock)
        self._blocked: deque[object] = deque()  # the callers that wait for room, in their order

        self._threads: list[threading.Thread] = []
        self._rest: threading.Event | None = None  # ends the threads; None while there are none
        self._stream: _Stream | None = None
        self._pauses = backoff()
        self._last_error: Error | None = None
        self._last_use = 0.0
        self._is_forking = False

    def offer(self, message: bytes, is_next: bool = False) -> tuple[Batch, int] | None:
        """Returns the place of the message, or None if the buffer is full."""
        if self._is_inherited:
            self._adopt()

        with self._lock:
            if self._is_closed or self._brokers.is_closed:
                raise ValueError("the publisher is closed")
            if self._rest is None:
                self._start()
            if len(message) > MESSAGE_BYTES_MAX:
                problem = f"the message has {len(message)} bytes, and no topic accepts more than 32 MiB"
                return self._outbox.refuse(Error(grpc.StatusCode.INVALID_ARGUMENT, "TOO_LARGE", problem)), 0
            if self._blocked and not (is_next or self._is_closing):
                return None

            batch = self._outbox.add(message, time.monotonic())
            index = batch.count - 1 if batch else 0
            if self._rest is None:  # a signal handler has interrupted this call, and closed the publisher
                self._outbox.fail_until(math.inf, unavailable("the publisher is closed"))
                raise ValueError("the publisher is closed")
            if batch is None:
                return None
            if index == 0:
                self._sendable.notify_all()
            return batch, index

    def put(self, message: bytes) -> tuple[Batch, int]:
        """Waits for room. Callers take turns, so that small messages cannot starve a large one."""
        caller = object()
        with self._lock:
            self._blocked.append(caller)
            try:
                while not (place := self.offer(message, is_next=self._blocked[0] is caller)):
                    self._progress.wait()
                return place
            finally:
                self._blocked.remove(caller)
                self._progress.notify_all()

    def oldest(self) -> Batch | None:
        with self._lock:
            return self._outbox.oldest()

    def wait(self, batch: Batch | None, timeout: float | None = None) -> bool:
        with self._lock:
            return self._progress.wait_for(lambda: batch is None or batch.is_done, timeout)

    def listen(self, batch: Batch, listener: Callable[[], None]) -> bool:
        """Has the thread of the callbacks call `listener`. Returns False if the batch is done already."""
        with self._lock:
            if batch.is_done:
                return False
            batch.listeners.append(listener)
            return True

    def _announce(self, batch: Batch) -> None:
        self._last_use = time.monotonic()
        self._progress.notify_all()
        if batch.listeners and self._callbacks:
            self._callbacks.submit(batch.listeners)
            batch.listeners = []

    def begin_flush(self) -> tuple[Batch | None, Failures]:
        """Returns the batch to wait for, and the argument of `end_flush`."""
        with self._lock:
            return self._outbox.newest(), self._outbox.failures

    def end_flush(self, earlier: Failures) -> None:
        """Raises the first failure, even if a concurrent flush has reported it."""
        with self._lock:
            if earlier.first is None:
                return
            if earlier is self._outbox.failures:
                self._outbox.failures = Failures()

        problem = f"{earlier.count} of the messages to {self._topic} failed; the first: {earlier.first.message}"
        raise Error(earlier.first.code, earlier.first.reason, problem)

    def wait_for_all(self) -> None:
        self.wait(self.begin_flush()[0])
        if callbacks := self._callbacks:
            callbacks.wait()

    def close(self) -> None:
        with self._lock:
            # Callers stop taking turns, because a signal handler may have interrupted the one that is next.
            self._is_closing = True
            self._progress.notify_all()

        self.wait_for_all()  # callbacks may still publish
        self._is_closed = True
        self.wait_for_all()

        with self._lock:
            self._stop()
        for thread in self._threads:
            thread.join(_JOIN_WITHIN)

        self._unfinished.discard(self)
        if self._outbox.failures.unread:
            self.end_flush(self._outbox.failures)

    def _start(self) -> None:
        self._unfinished.add(self)
        self._last_use = time.monotonic()
        self._callbacks = Callbacks(self._lock)
        self._rest = threading.Event()
        self._threads = [_process.start_thread(task, self._rest) for task in (self._send, self._keep_time)]
        _running.add(self)

    def _stop(self) -> None:
        _running.discard(self)
        if self._rest and self._callbacks:
            self._rest.set()
            self._callbacks.end()
        self._rest = None
        self._leave_stream()
        if not self._outbox.failures.unread:
            self._unfinished.discard(self)

    def _leave_stream(self) -> None:
        if self._stream:
            self._stream.cancel()
        self._stream = None
        self._sendable.notify_all()

    def _keep_time(self, rest: threading.Event) -> None:
        logged = None
        while not rest.wait(_INTERVAL):
            with self._lock:
                now = time.monotonic()
                cause = f" ({self._last_error})" if self._last_error else ""
                error = timed_out(f"no broker has confirmed the message within {self._timeout:g} s{cause}")
                if self._outbox.fail_until(now - self._timeout, error):
                    self._leave_stream()
                is_idle = not self._outbox.used and self._callbacks and self._callbacks.is_idle()
                if is_idle and now > self._last_use + _IDLE_MAX:
                    self._stop()
                failures = self._outbox.failures

            if failures.unread and logged != (failures.first, failures.count):
                logged = (failures.first, failures.count)
                log.warning("%d of the messages to %s failed; the first: %s", failures.count, self._topic, failures.first)

    def _send(self, rest: threading.Event) -> None:
        while stream := self._next_stream(rest):
            error = self._exchange(stream)
            with self._lock:
                if stream is not self._stream:
                    continue
                self._leave_stream()
                if not error.is_transient or self._brokers.is_closed:
                    self._outbox.fail_until(math.inf, error)
                    continue
                self._last_error = error

            log.warning("reconnecting the publisher of %s: %s", self._topic, error)
            self._brokers.move_on(stream.moves)
            rest.wait(next(self._pauses))

    def _next_stream(self, rest: threading.Event) -> _Stream | None:
        with self._lock:
            self._sendable.wait_for(lambda: (self._outbox.used and not self._is_forking) or rest.is_set())
            if rest.is_set():
                return None
            self._outbox.begin_stream()
            self._stream = Stream(self._brokers, SILENCE_MAX)
            return self._stream

    def _exchange(self, stream: _Stream) -> Error:
        """Uses a stream until it ends, and returns why it has."""

        def start(channel: grpc.Channel) -> Iterator[v1.PublishMessagesResponse]:
            method: grpc.StreamStreamMultiCallable[bytes, v1.PublishMessagesResponse] = channel.stream_stream(
                "/weir.v1.Publisher/PublishMessages", None, v1.PublishMessagesResponse.FromString
            )
            return method(self._requests(stream))

        try:
            with stream.open(start) as responses:
                for response in responses:
                    self._note_response(stream, response)
        except Error as error:
            return error
        except Exception as error:  # noqa: BLE001, such as a thread that cannot start: the futures must complete
            return Error(grpc.StatusCode.FAILED_PRECONDITION, "", f"the publisher has failed: {error!r}")
        return unavailable("the broker has ended the stream")

    def _note_response(self, stream: _Stream, response: v1.PublishMessagesResponse) -> None:
        with self._lock:
            if stream is not self._stream:
                return
            self._outbox.note_response(response)
            if self._outbox.used:
                self._sendable.notify_all()
            if response.offsets and self._last_error:
                self._last_error = None
                self._pauses = backoff()

    def _requests(self, stream: _Stream) -> Iterator[bytes]:
        """Runs in a thread of gRPC."""
        yield self._opening
        while request := self._next_request(stream):
            yield request

    def _next_request(self, stream: _Stream) -> bytes | None:
        with self._lock:
            while stream is self._stream:
                if request := self._outbox.next_request():
                    return request
                self._sendable.wait()
            return None
