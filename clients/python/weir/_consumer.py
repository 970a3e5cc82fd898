"""Connects a scheduler to the brokers, with threads that go on while handlers or an event loop are busy."""

from __future__ import annotations

import math
import threading
import time
import uuid
from asyncio import CancelledError
from collections.abc import Callable, Iterable

from . import _process, _settlement, v1
from ._brokers import SILENCE_MAX, Brokers, backoff
from ._errors import Error, Fenced, Reject, Retry, unavailable
from ._fork import ForkAware, watch_forks
from ._handling.delivery import Delivery
from ._handling.reports import CALLS_MAX, Call, Kind, Nack, nack_of
from ._handling.scheduler import Scheduler
from ._process import TICK, Stop, termination
from ._settings import log
from ._stream import Stream

_PREFETCH_MIN = 32
_PREFETCH_GROWS_TO = 10_000
_CONCURRENCY_MAX = 50_000  # half of the largest prefetch
_SILENCE_MAX = 5.0
# Seconds for which a stopping consumer waits for kept messages.
_KEPT_GRACE = 10.0

_Stream = Stream[v1.ReceiveResponse]


class Consumer:
    """Its workers are threads or tasks. Each calls `advance` until `is_stopping`."""

    def __init__(
        self,
        brokers: Brokers,
        consumers: Consumers,
        subscription: str,
        stop: Stop | None,
        concurrency: int,
        prefetch: int | None,
        lease_max: float,
    ) -> None:
        if not 1 <= concurrency <= _CONCURRENCY_MAX:
            raise ValueError(f"the concurrency is {concurrency}; use 1 to {_CONCURRENCY_MAX}")
        self.concurrency = concurrency
        self.is_stopping = brokers.is_closed
        self._brokers = brokers
        self._consumers = consumers
        self._subscription = subscription
        self._stop = stop
        self._lease_max = lease_max
        self._request = _receive_request(subscription, brokers.client_name, concurrency, prefetch)

        self._lock = threading.RLock()
        self._scheduler = Scheduler(concurrency)
        self._idle_workers: list[Callable[[], None]] = []
        self._call_due = threading.Condition(self._lock)
        self._is_reporter_waking = False
        self._answered = threading.Condition(self._lock)

        self._threads: list[threading.Thread] = []
        self._ended = threading.Event()
        self._stream: _Stream | None = None
        self._silence_max = math.inf  # older brokers are silent for 15 s
        self._pauses = backoff()
        self._error: BaseException | None = None

    def open(self) -> None:
        self._consumers.open.add(self)
        for task in (*[self._report] * CALLS_MAX, self._keep_time, self._receive):
            self._threads.append(_process.start_thread(self._guard, task))

    def _guard(self, task: Callable[[], None]) -> None:
        try:
            task()
        except Exception as error:  # noqa: BLE001, `close` raises it
            self.stop(error)

    def stop(self, error: BaseException | None = None) -> None:
        """Starts no further handler."""
        with self._lock:
            self._error = self._error or error
            self.is_stopping = True
            while self._idle_workers:
                self._idle_workers.pop()()

    def close(self) -> None:
        """Settles what the workers have finished, and then ends the stream. Raises what has stopped it."""
        try:
            with self._lock:
                self._answered.wait_for(lambda: not self._has_kept() or self._brokers.is_closed, _KEPT_GRACE)
                self._scheduler.return_unseen()
                self._wake()
                self._answered.wait_for(lambda: not self.has_settlements())
        finally:
            self.abort()

        for thread in self._threads:
            thread.join()
        if self._error:
            raise self._error

    def abort(self) -> None:
        self.stop()
        self._consumers.open.discard(self)
        with self._lock:
            self._ended.set()
            self._leave_stream()
            self._call_due.notify_all()

    def _has_kept(self) -> bool:
        return any(delivery.is_kept for delivery in self._scheduler.started.values())

    def has_settlements(self) -> bool:
        return self._scheduler.reports.has_settlements() and not self._ended.is_set()

    def advance(self, finished: Delivery | None, nack: Nack | None, wake: Callable[[], None]) -> Delivery | None:
        """Takes back a worker's message, and returns its next one.

        After None, `wake` is called once: when there may be a message, or when the consumer stops.
        """
        scheduler = self._scheduler
        with self._lock:
            if finished is not None:
                scheduler.finish(finished, nack)

            is_stopping = self._should_stop()
            delivery = None if is_stopping else scheduler.start_next(time.monotonic())
            if delivery is None:
                self._idle_workers.append(wake)
            elif self._idle_workers:
                self._wake_worker()

            if is_stopping:
                self.stop()
            if not self._is_reporter_waking:
                self._wake_reporter()
            return delivery

    def finish(self, delivery: Delivery | None, nack: Nack | None) -> None:
        """Takes back the message of a worker that pauses before it advances."""
        if delivery is not None:
            with self._lock:
                self._scheduler.finish(delivery, nack)

    def _should_stop(self) -> bool:
        return self.is_stopping or termination.is_requested or (self._stop is not None and self._stop.is_set())

    def note_exception(self, delivery: Delivery, error: BaseException) -> Nack:
        """Returns what the exception of a handler means for its message."""
        if isinstance(error, CancelledError):  # it may have awaited a cancelled task, which must not end the consumer
            error = RuntimeError("the handler was cancelled")

        if isinstance(error, Fenced) or not isinstance(error, Exception):
            self.stop(error)  # every further message would fail too, or the program is ending
        elif not isinstance(error, (Reject, Retry)):
            log.error("the handler has failed for %s", self._place(delivery), exc_info=error)
        return nack_of(delivery, error)

    def _place(self, delivery: Delivery) -> str:
        return f"offset {delivery.got.offset} of partition {delivery.got.partition} of {self._subscription}"

    def keep(self, ack_id: str) -> Kept | None:
        with self._lock:
            delivery = self._scheduler.started.get(ack_id)
            if delivery is None:
                return None
            delivery.is_kept = True
            return Kept(self, delivery)

    def settle(self, delivery: Delivery, nack: Nack | None) -> None:
        if self._ended.is_set() and not delivery.is_settled:
            log.warning("the consumer has ended, so %s will be redelivered", self._place(delivery))
        with self._lock:
            self._scheduler.settle(delivery, nack)
            self._wake()

    def note_commit(self, ack_ids: Iterable[str], error: Exception | None) -> None:
        with self._lock:
            for delivery in filter(None, map(self._scheduler.started.get, ack_ids)):
                delivery.commit_error = error
                if error is None:
                    self._scheduler.note_settled(delivery)
            self._wake()

    def _wake(self) -> None:
        self._wake_worker()
        self._wake_reporter()
        if self.is_stopping:
            self._answered.notify_all()

    def _wake_worker(self) -> None:
        """A worker that gets a message wakes the next one."""
        if self._idle_workers and self._scheduler.has_candidates():
            self._idle_workers.pop()()

    def _wake_reporter(self) -> None:
        if self._scheduler.reports.due():
            self._call_due.notify()
            self._is_reporter_waking = True

    def _leave_stream(self) -> None:
        if self._stream:
            self._stream.cancel()
        self._stream = None
        self._scheduler.end_stream()

    def _receive(self) -> None:
        while stream := self._next_stream():
            try:
                self._read(stream)
            except Error as error:
                if not stream.is_cancelled:
                    self._note_error(error)
            self._ended.wait(next(self._pauses))

    def _next_stream(self) -> _Stream | None:
        while not self._should_stop():
            with self._lock:
                # While it is attached, a stuck consumer would get its message again.
                if not (self._scheduler.is_stuck() or self.is_stopping):
                    self._stream = Stream(self._brokers, self._silence_max)
                    return self._stream
            self._ended.wait(TICK)
        return None

    def _read(self, stream: _Stream) -> None:
        with stream.open(lambda channel: v1.SubscriberStub(channel).Receive(self._request)) as responses:
            for number, response in enumerate(responses):
                if response.HasField("terms"):
                    stream.silence_max = self._silence_max = _SILENCE_MAX
                if number or response.messages:
                    self._pauses = backoff()

                with self._lock:
                    if stream is self._stream:
                        self._scheduler.receive(response, time.monotonic())
                        self._wake_worker()
        raise unavailable("the broker has ended the stream")

    def _note_error(self, error: Exception) -> None:
        """Ends the stream, so that no later message overtakes one that is not settled."""
        with self._lock:
            self._leave_stream()

        if self._brokers.is_closed:
            self.stop()
        elif self._should_stop():
            log.warning("messages of %s may be redelivered: %s", self._subscription, error)
        elif isinstance(error, Error) and error.is_transient:
            log.warning("reopening the subscription %s: %s", self._subscription, error)
        else:
            self.stop(error)

    def _keep_time(self) -> None:
        while not self._ended.wait(TICK):
            if self._should_stop():
                self.stop()

            with self._lock:
                now = time.monotonic()
                self._scheduler.renew_leases(now)
                is_overdue = self._scheduler.give_up(started_before=now - self._lease_max)
                if is_overdue:
                    self._leave_stream()
                self._wake()
            if is_overdue:
                log.warning("a handler of %s takes too long; returning all messages", self._subscription)

    def _report(self) -> None:
        while call := self._next_call():
            try:
                expired = _settlement.make(self._brokers, self._subscription, call)
            except Exception as error:  # noqa: BLE001, `close` waits for the end of each call
                self._note_failed_call(call, error)
                continue

            if expired and call.kind is Kind.ACK:
                place = self._place(expired[0])
                log.warning("%d of the leases had ended; messages may be redelivered from %s on", len(expired), place)
            with self._lock:
                self._scheduler.note_answer(call, expired)
                self._wake_worker()
                self._answered.notify_all()

    def _next_call(self) -> Call | None:
        with self._lock:
            while not self._ended.is_set():
                self._is_reporter_waking = False
                if call := self._scheduler.next_call(time.monotonic()):
                    self._wake_reporter()
                    return call
                self._call_due.wait()
            return None

    def _note_failed_call(self, call: Call, error: Exception) -> None:
        if self.is_stopping or any(map(self._scheduler.is_current, call.deliveries)):
            self._note_error(error)

        with self._lock:
            self._scheduler.reports.note_end(call)
            if self.is_stopping:  # each of them would delay the end as long
                self._scheduler.reports.drop_settlements()
            self._answered.notify_all()


def _receive_request(subscription: str, client_name: str, concurrency: int, prefetch: int | None) -> v1.ReceiveRequest:
    request = v1.ReceiveRequest(
        subscription=subscription,
        # With the same name, a new stream replaces one whose end the broker has not noticed.
        consumer=f"{client_name}-{uuid.uuid4().hex[:16]}",
        max_outstanding_messages=prefetch,
        confirms_starts=True,
        keep_alive_ms=1_000,
    )
    if prefetch is None:
        request.max_outstanding_messages = max(_PREFETCH_MIN, 2 * concurrency)
        request.outstanding_grows_to = max(_PREFETCH_GROWS_TO, 2 * concurrency)
    return request


class Kept:
    """A message that stays leased, and holds back its key, until one of these methods is called.

    They may be called in any thread or task, and do not wait for the broker. Only the first call counts.
    """

    def __init__(self, consumer: Consumer, delivery: Delivery) -> None:
        self.got = delivery.got
        self._consumer = consumer
        self._delivery = delivery

    def ack(self) -> None:
        self._consumer.settle(self._delivery, None)

    def fail(self, error: BaseException | str) -> None:
        """Has the message redelivered. Reject and Retry mean the same as in a handler."""
        self._consumer.settle(self._delivery, nack_of(self._delivery, error))

    def reject(self, why: str) -> None:
        self.fail(Reject(why))


class Consumers(ForkAware):
    """The consumers of a client."""

    def __init__(self) -> None:
        self.open: set[Consumer] = set()
        watch_forks(self)

    def after_fork_in_child(self) -> None:
        self.open.clear()

    def keep(self, got: v1.ReceivedMessage) -> Kept:
        for consumer in list(self.open):
            if kept := consumer.keep(got.ack_id):
                return kept
        raise ValueError("no handler of this client has the message; call `keep` before the handler returns")

    def note_commit(self, request: v1.CommitRequest, error: Exception | None) -> None:
        """Without an error, the transaction has acknowledged its messages."""
        for consumer in list(self.open):
            for ack in request.acks:
                consumer.note_commit(ack.ack_ids, error)

    # These two take no lock, because a signal handler may close the client.

    def stop(self) -> None:
        for consumer in list(self.open):
            consumer.is_stopping = True

    def await_settlements(self) -> None:
        end = time.monotonic() + SILENCE_MAX
        while any(consumer.has_settlements() for consumer in list(self.open)) and time.monotonic() < end:
            time.sleep(TICK / 10)
