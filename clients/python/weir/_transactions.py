"""Transactional producers, and producer groups with their half messages."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Mapping

import grpc

from . import _trace, v1
from ._brokers import Brokers
from ._consumer import Consumers
from ._errors import Aborted, Error, Fenced, OutcomeUnknown
from ._messages import message_of
from ._process import Stop
from ._settings import log

# The reasons with which a coordinator reports that it has aborted a transaction.
_CONFLICTS = ("RESERVED", "NOT_LEASED", "ALREADY_ACKNOWLEDGED")
# A broker waits for a question for this long, so `answer_checks` notices `stop` after it.
_CHECK_WAIT_MS = 2_000
# Seconds after which a group that reaches no broker logs that, and looks at `stop`.
_CHECK_WITHIN = 10.0


def _outcome(error: Error, was_repeated: bool) -> type[Error]:
    if error.reason in ("FENCED", "TXN_ID_EXPIRED"):
        return Fenced
    # Any other refusal, such as that of a grant, says nothing about an earlier attempt.
    is_fault = error.code in (grpc.StatusCode.INTERNAL, grpc.StatusCode.DATA_LOSS)
    is_uncertain = was_repeated or error.is_transient or is_fault
    return OutcomeUnknown if is_uncertain and error.reason not in _CONFLICTS else Aborted


class _Publishes:
    def __init__(self) -> None:
        self._topics: dict[str, v1.TransactionPublish] = {}
        self._has_ended = False

    def _check_open(self) -> None:
        if self._has_ended:
            raise RuntimeError("the transaction has ended; begin another one")

    def publish(
        self,
        topic: str,
        value: bytes | str | None,
        *,
        key: bytes | str | None = None,
        headers: Mapping[str, bytes | str] | None = None,
    ) -> None:
        """Adds a message. It calls no broker. Text is encoded as UTF-8."""
        self.publish_all(topic, [message_of(value, key, headers)])

    def publish_all(self, topic: str, messages: Iterable[v1.Message]) -> None:
        """Adds messages. Those without a key accompany the first message of the topic."""
        self._check_open()
        added = v1.TransactionPublish(topic=topic, messages=messages)
        _trace.add_current(added.messages)
        if topic in self._topics:
            self._topics[topic].messages.extend(added.messages)
        elif added.messages:
            self._topics[topic] = added


class Draft(_Publishes):
    """The content of a transaction."""

    def __init__(self) -> None:
        super().__init__()
        self._acks: dict[str, list[str]] = {}

    def ack(self, subscription: str, got: v1.ReceivedMessage) -> None:
        """Adds the acknowledgement of a message. Its lease must last until the commit."""
        self._check_open()
        self._acks.setdefault(subscription, []).append(got.ack_id)

    def _end(self, wait_applied: bool) -> v1.CommitRequest:
        self._check_open()
        self._has_ended = True
        acks = [v1.TransactionAck(subscription=name, ack_ids=ids) for name, ids in self._acks.items()]
        return v1.CommitRequest(publishes=self._topics.values(), acks=acks, wait_applied=wait_applied)


class Transaction(Draft):
    """Messages and acknowledgements that take effect together. Nothing is sent before the commit.

    A `with` block commits it at its end, and discards it after an exception.
    """

    def __init__(self, send: Callable[[v1.CommitRequest], None]) -> None:
        super().__init__()
        self._send = send

    def commit(self, *, wait_applied: bool = False) -> None:
        """Publishes and acknowledges, all or nothing. Raises Aborted, OutcomeUnknown or Fenced.

        With `wait_applied` it returns only once the messages are in their partitions.
        """
        self._send(self._end(wait_applied))

    def __enter__(self) -> Transaction:  # noqa: PYI034, Python 3.9 has no Self
        return self

    def __exit__(self, kind: type[BaseException] | None, *_exception: object) -> None:
        if kind is None and not self._has_ended:
            self.commit()
        self._has_ended = True


class TransactionalProducer:
    """Commits one transaction after the other. `Client.transactional` returns one."""

    def __init__(self, brokers: Brokers, consumers: Consumers, name: str, timeout: float) -> None:
        self._brokers = brokers
        self._consumers = consumers
        self._name = name
        self._timeout = timeout
        request = v1.InitTransactionsRequest(transactional_id=name)
        self._epoch = brokers.repeat(
            timeout,
            lambda channel, left: v1.TransactionsStub(channel).InitTransactions(request, timeout=left),
            patience=timeout,  # an abandoned attempt that took effect later would fence this producer
        ).epoch
        self._sequence = 0
        self._committing = threading.Lock()

    def begin(self) -> Transaction:
        """Begins a transaction. It calls no broker."""
        return Transaction(self._commit)

    def _commit(self, request: v1.CommitRequest) -> None:
        self._announce(request)
        self._send(request)

    def _announce(self, request: v1.CommitRequest) -> None:
        """Covers a commit that is cancelled or interrupted, and so has no outcome when its handler returns."""
        self._consumers.note_commit(request, RuntimeError("the handler has returned before its transaction was committed"))

    def _send(self, request: v1.CommitRequest) -> None:
        attempts = 0

        def attempt(channel: grpc.Channel, left: float) -> None:
            nonlocal attempts
            attempts += 1
            v1.TransactionsStub(channel).Commit(request, timeout=left)

        with self._committing:
            self._sequence += 1
            request.transactional_id, request.epoch, request.sequence = self._name, self._epoch, self._sequence
            try:
                self._brokers.repeat(self._timeout, attempt)
            except Error as error:
                outcome = _outcome(error, attempts > 1)(error.code, error.reason, error.message)
                self._consumers.note_commit(request, outcome)
                raise outcome from None
        self._consumers.note_commit(request, None)


class HalfMessage(_Publishes):
    """Messages that no reader sees until they are committed together.

    The id has 1 to 128 bytes, and is unique in its group. The group is asked about the outcome
    after `check_after` seconds (6), then after `check_interval` (30), which doubles. After
    `checks_max` answers without a decision (15), the half message is parked.
    """

    def __init__(
        self,
        id: str,
        *,
        check_after: float | None = None,
        check_interval: float | None = None,
        checks_max: int | None = None,
    ) -> None:
        if not id:  # a broker would choose another one for each attempt
            raise ValueError("the id of the half message is empty; use 1 to 128 bytes")
        super().__init__()
        self._request = v1.PrepareRequest(
            id=id,
            check_after_ms=None if check_after is None else round(1000 * check_after),
            check_interval_ms=None if check_interval is None else round(1000 * check_interval),
            checks_max=checks_max,
        )


class ProducerGroup:
    """A member of a producer group. `Client.producer_group` returns one. Its calls raise Error."""

    def __init__(self, brokers: Brokers, name: str, timeout: float) -> None:
        self._brokers = brokers
        self._name = name
        self._timeout = timeout

    def prepare(self, half: HalfMessage) -> None:
        """Stores a half message, unless the group has one with its id that is undecided or remembered."""
        request = v1.PrepareRequest(group=self._name, publishes=half._topics.values())
        request.MergeFrom(half._request)
        self._brokers.repeat(
            self._timeout, lambda channel, left: v1.TransactionsStub(channel).Prepare(request, timeout=left)
        )

    def commit(self, id: str, *, wait_applied: bool = False) -> None:
        """Publishes a half message. Fails with the reason DECIDED if it was rolled back."""
        self._decide(id, v1.DECISION_COMMIT, wait_applied)

    def rollback(self, id: str) -> None:
        """Discards a half message. Fails with the reason DECIDED if it was committed."""
        self._decide(id, v1.DECISION_ROLLBACK)

    def _decide(self, id: str, decision: v1.Decision, wait_applied: bool = False) -> None:
        request = v1.DecideRequest(group=self._name, id=id, decision=decision, wait_applied=wait_applied)
        self._brokers.repeat(
            self._timeout, lambda channel, left: v1.TransactionsStub(channel).Decide(request, timeout=left)
        )

    def answer_checks(
        self, answer: Callable[[v1.CheckQuestion], bool | None], *, stop: Stop | None = None
    ) -> None:
        """Calls `answer` in this thread for each half message that is due, until `stop` is set.

        True commits it, and False rolls it back. After None or an exception, the group is asked
        again later. Transient errors are logged, and others are raised as Error.
        """
        request = v1.CheckRequest(group=self._name, wait_ms=_CHECK_WAIT_MS)
        while not (self._brokers.is_closed or (stop and stop.is_set())):
            try:
                due = self._brokers.repeat(
                    _CHECK_WITHIN, lambda channel, left: v1.TransactionsStub(channel).Check(request, timeout=left)
                )
                for question in due.questions:
                    self._answer(question, answer)
            except Error as error:
                if not error.is_transient:
                    raise
                log.warning("no broker hands out the checks of %s: %s", self._name, error)
            except ValueError:  # gRPC's answer to a call on a closed channel
                if not self._brokers.is_closed:
                    raise

    def _answer(self, question: v1.CheckQuestion, answer: Callable[[v1.CheckQuestion], bool | None]) -> None:
        try:
            commits = answer(question)
        except Exception:  # noqa: BLE001
            log.exception("the check of %r of %s has failed", question.id, self._name)
            commits = None
        if commits is None:
            decision = v1.DECISION_UNKNOWN
        elif isinstance(commits, bool):
            decision = v1.DECISION_COMMIT if commits else v1.DECISION_ROLLBACK
        else:  # such as a coroutine, which is true
            raise TypeError(f"the answer to a check is {commits!r}; return True, False or None")
        try:
            self._decide(question.id, decision)
        except Error as error:  # it is decided already, or asked again
            log.warning("answering the check of %r of %s has failed: %s", question.id, self._name, error)
