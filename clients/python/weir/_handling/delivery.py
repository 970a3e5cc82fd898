"""A message that a consumer holds."""

from __future__ import annotations

from collections.abc import Hashable

from .. import v1

# A lease must last for several ticks.
_LEASE_MIN = 1.0
# For brokers of version 0.1.0, which do not report the subscription's deadline.
_DEADLINE_DEFAULT = 30.0


class Terms:
    """What the messages of one response share. Times are in seconds."""

    def __init__(self, response: v1.ReceiveResponse) -> None:
        self.are_known = response.HasField("terms")
        self.confirm_starts = response.terms.confirm_starts or not self.are_known
        self.mode = response.terms.mode  # EXCLUSIVE if unknown, which is the strictest
        self.needs_delay = self.are_known and not response.terms.has_backoff
        self.has_deadline = response.ack_deadline_ms > 0
        self.deadline = response.ack_deadline_ms / 1000 or _DEADLINE_DEFAULT
        self.extension = max(self.deadline, _LEASE_MIN)


class Delivery:
    __slots__ = (
        "ack_id", "commit_error", "confirmed", "got", "is_extending", "is_kept", "is_lost", "is_overdue", "is_reported",
        "is_running", "is_settled", "key", "must_confirm", "number", "stale_at", "started", "terms", "verified",
    )  # fmt: skip

    def __init__(self, got: v1.ReceivedMessage, number: int, terms: Terms, stale_at: float, epoch: int) -> None:
        message = got.message
        self.got = got
        self.ack_id = got.ack_id
        self.key = (got.topic_id, message.key) if message.HasField("key") else None
        self.number = number  # in the order of arrival
        self.terms = terms

        self.must_confirm = terms.confirm_starts
        self.stale_at = stale_at  # after two thirds of its lease
        self.verified = epoch  # in which it arrived, or its last successful extension was sent
        self.confirmed = -1  # the epoch in which its last successful start was sent
        self.is_extending = False  # an extension is queued or unanswered
        self.is_reported = False  # the broker may count it as started
        self.is_lost = False

        self.started = 0.0
        self.is_running = False
        self.is_kept = False
        self.is_settled = False
        self.is_overdue = False
        self.commit_error: Exception | None = None  # why its last commit has not acknowledged it

    def check_commit(self) -> None:
        """Fails a handler that has caught the error of its commit. An acknowledgement would lose its results."""
        if self.commit_error and not (self.is_kept or self.is_settled):
            raise self.commit_error

    def partition(self) -> Hashable:
        return self.got.topic_id, self.got.partition

    def lane(self) -> Hashable:
        """Identifies the messages whose leases end when an earlier one is returned. None if no lease does."""
        if self.terms.mode == v1.SHARED:
            return None
        return self.partition(), self.key if self.terms.mode == v1.KEY_SHARED else None
