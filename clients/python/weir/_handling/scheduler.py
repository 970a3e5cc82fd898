"""Decides which message starts next, and keeps the leases of all that a consumer holds."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from .. import v1
from .delivery import Delivery, Terms
from .doubts import Doubts
from .key_queue import KeyQueue
from .pauses import Pauses
from .reports import Call, Kind, Nack, Reports


class Scheduler:
    def __init__(self, concurrency: int) -> None:
        self.reports = Reports()
        self.running = 0
        self.started: dict[str, Delivery] = {}  # running or kept, by ack id
        self._concurrency = concurrency
        self._waiting: dict[int, Delivery] = {}  # by number
        self._queue = KeyQueue()
        self._starting: deque[Delivery] = deque()  # have their keys and a worker each, and wait for the broker
        self._doubts = Doubts()
        self._pauses = Pauses()
        self._next_number = 0
        self._first_of_stream = 0

    def receive(self, response: v1.ReceiveResponse, now: float) -> None:
        terms = Terms(response)
        stale_at = now + terms.deadline * 2 / 3
        if terms.are_known:  # other messages are dropped by their age, which must not be overrated
            stale_at -= self._pauses.note_running(now)

        epoch = self._doubts.epoch
        arrived = {
            number: Delivery(got, number, terms, stale_at, epoch)
            for number, got in enumerate(response.messages, self._next_number)
        }

        self._next_number += len(arrived)
        self._waiting.update(arrived)
        self._queue.arrived.extend(arrived.values())

    def end_stream(self) -> None:
        """All leases have ended. Started messages keep their keys, and may still be acknowledged."""
        self._lose([*self._waiting.values(), *self.started.values()])
        self.reports.drop_extensions()
        self._doubts = Doubts()
        self._first_of_stream = self._next_number

    def _lose(self, deliveries: Iterable[Delivery]) -> None:
        for delivery in deliveries:
            delivery.is_lost = True
            self._waiting.pop(delivery.number, None)
        self._queue.drop_lost()

    def has_candidates(self) -> bool:
        return bool(self._starting) or self._queue.has_candidates()

    def start_next(self, now: float) -> Delivery | None:
        """Returns the message for a free worker, if one may start."""
        delivery = None if self._starting else self._queue.pop()
        if delivery is not None and not self._is_fresh(delivery, now):
            self._starting.append(delivery)
        if self._starting:
            delivery = self._next_cleared(now)
        if delivery is None:
            return None

        del self._waiting[delivery.number]
        self.started[delivery.ack_id] = delivery
        self.running += 1
        delivery.started = now
        delivery.is_running = True
        if not delivery.is_reported:
            self.reports.starts[delivery] = None
        return delivery

    def _is_fresh(self, delivery: Delivery, now: float) -> bool:
        """The quick test that nearly all messages pass."""
        if delivery.must_confirm or delivery.is_lost or self._doubts.exist:
            return False
        return now <= delivery.stale_at and delivery.verified == self._doubts.epoch

    def _next_cleared(self, now: float) -> Delivery | None:
        while self._starting[0].is_lost:
            self._queue.release(self._starting.popleft().key)
            if not self._starting and not self._admit():
                return None
        if self._clear(self._starting[0], now):
            return self._starting.popleft()

        # The messages of all free workers share the wait for the broker.
        while self.running + len(self._starting) < self._concurrency and self._admit():
            pass
        for delivery in self._starting:
            if not delivery.is_lost:
                self._clear(delivery, now)
        return None

    def _admit(self) -> bool:
        delivery = self._queue.pop()
        if delivery:
            self._starting.append(delivery)
        return delivery is not None

    def _clear(self, delivery: Delivery, now: float) -> bool:
        """Returns True if the message may start. Otherwise it asks the broker what is needed."""
        if self._doubts.awaits_failure(delivery):
            return False

        if self._doubts.needs_verification(delivery):
            if not delivery.is_extending:
                for waiting in filter(self._doubts.needs_verification, self._waiting.values()):
                    self.reports.extend(waiting, unstarted=True)
            return False

        if delivery.must_confirm or now > delivery.stale_at or self._doubts.needs_confirmation(delivery):
            self.reports.extend(delivery, unstarted=False)
            return False
        return True

    def finish(self, delivery: Delivery, nack: Nack | None) -> None:
        """The handler has returned, or has failed with `nack`."""
        self.running -= 1
        delivery.is_running = False
        if delivery.is_settled:
            self.note_settled(delivery)
        elif nack or not delivery.is_kept:
            self.settle(delivery, nack)

    def settle(self, delivery: Delivery, nack: Nack | None) -> None:
        if delivery.is_settled:
            return

        if nack is None:
            self.reports.acks.append(delivery)
        elif not delivery.is_lost:
            self.reports.fail(delivery, nack)
            self._doubts.note_failure(delivery)
        self.note_settled(delivery)

    def note_settled(self, delivery: Delivery) -> None:
        delivery.is_settled = True
        self.reports.starts.pop(delivery, None)
        if delivery.is_running:
            return

        self.started.pop(delivery.ack_id, None)
        if delivery.key is not None:
            self._queue.release(delivery.key)

    def return_unseen(self) -> None:
        """At the end, releases the messages whose start was reported although no handler has seen them."""
        for delivery in self._starting:
            if delivery.is_reported:
                self.settle(delivery, Nack(uncounted=True))

    def renew_leases(self, now: float) -> None:
        """Runs at each tick."""
        self._pauses.note_running(now)
        self.reports.defers_starts = False

        for delivery in self.started.values():
            if now >= delivery.stale_at - delivery.terms.extension / 3 and not (delivery.is_lost or delivery.is_settled):
                self.reports.extend(delivery, unstarted=False)

        expired = []
        for delivery in self._waiting.values():
            terms = delivery.terms
            if now < delivery.stale_at - terms.extension / 3:
                continue
            if terms.are_known:
                self.reports.extend(delivery, unstarted=True)
            elif terms.has_deadline and not delivery.is_reported and now > delivery.stale_at + terms.deadline / 3:
                expired.append(delivery)  # an older broker cannot extend it, and sends another copy
        if expired:
            self._lose(expired)

    def give_up(self, started_before: float) -> bool:
        """Gives up the messages that take too long. Returns True if the stream must end."""
        must_end = False
        for delivery in list(self.started.values()):
            if delivery.started < started_before:
                must_end |= not delivery.is_overdue
                delivery.is_overdue = True
                if not delivery.is_running:
                    self.note_settled(delivery)
        return must_end

    def is_stuck(self) -> bool:
        return sum(delivery.is_overdue for delivery in self.started.values()) >= self._concurrency

    def next_call(self, now: float) -> Call | None:
        return self.reports.next_call(self._doubts.epoch, now)

    def is_current(self, delivery: Delivery) -> bool:
        return delivery.number >= self._first_of_stream

    def note_answer(self, call: Call, expired: list[Delivery]) -> None:
        self.reports.note_end(call)
        is_extension = call.kind not in (Kind.ACK, Kind.NACK)

        # A settlement may have overtaken the extension of its message.
        lost = [each for each in expired if self.is_current(each) and not (is_extension and each.is_settled)]
        if lost:
            self._doubts.note_ended_leases(lost, were_waiting=call.kind is Kind.EXTEND_UNSTARTED)
            self._lose(lost)

        if call.kind is Kind.NACK:
            for delivery in filter(self.is_current, call.deliveries):
                self._doubts.note_answered_failure(delivery)
        elif is_extension:
            for delivery in call.deliveries:
                if not (delivery.is_lost or delivery.is_settled):
                    self._note_extended(delivery, call)

    def _note_extended(self, delivery: Delivery, call: Call) -> None:
        delivery.stale_at = call.sent + call.extension() * 2 / 3
        if call.kind is Kind.START:
            return

        delivery.is_extending = False
        delivery.verified = call.epoch
        if call.kind is Kind.EXTEND:
            delivery.confirmed = call.epoch
            delivery.must_confirm = False
            if self._doubts.resolve(delivery):
                self._distrust_earlier(delivery)

    def _distrust_earlier(self, confirmed: Delivery) -> None:
        """A stale copy may still wait for its key when a later message ends the doubt about their lane."""
        for delivery in self._waiting.values():
            if delivery.number >= confirmed.number:
                return
            if delivery.lane() == confirmed.lane() and delivery.confirmed < confirmed.confirmed:
                delivery.must_confirm = True
