"""Collects starts, extensions and settlements, and decides which call is made next."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from enum import Enum, auto
from itertools import islice
from typing import NamedTuple

from .._errors import Fenced, Reject, Retry
from .delivery import Delivery

_IDS_MAX = 1_000
_TEXT_BYTES_MAX = 255
# Unanswered calls. Slow settlements cannot take the places of the extensions.
_EXTENSIONS_MAX = 2
_SETTLEMENTS_MAX = 4
CALLS_MAX = 1 + _EXTENSIONS_MAX + _SETTLEMENTS_MAX
# With this many unanswered settlements, acknowledgements wait until they fill a call.
_SETTLEMENTS_EAGER = 2


class Nack(NamedTuple):
    """Fields of NackIdsRequest."""

    error: str = ""
    delay_ms: int | None = None
    reject: str | None = None
    uncounted: bool = False


def nack_of(delivery: Delivery, error: BaseException | str) -> Nack:
    if isinstance(error, Fenced):
        return Nack(uncounted=True)
    if isinstance(error, Reject):
        return Nack(reject=_shortened(_text(error)))
    if isinstance(error, Retry):
        return Nack(_shortened(_text(error)), round(1000 * error.delay))

    text = error if isinstance(error, str) else f"{type(error).__name__}: {_text(error)}"
    doublings = min(max(delivery.got.delivery_attempt - 1, 0), 7)
    return Nack(_shortened(text), min(100 << doublings, 10_000) if delivery.terms.needs_delay else None)


def _text(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:  # noqa: BLE001, a faulty `__str__` must not end the worker
        return "(no text)"


def _shortened(text: str) -> str:
    return text.encode(errors="replace")[:_TEXT_BYTES_MAX].decode(errors="ignore")


class Kind(Enum):
    START = auto()  # reports a start, for which nothing waits
    EXTEND = auto()
    EXTEND_UNSTARTED = auto()
    ACK = auto()
    NACK = auto()


@dataclass(eq=False)
class Call:
    kind: Kind
    deliveries: list[Delivery]
    epoch: int
    sent: float
    acks_before: int
    nack: Nack

    def extension(self) -> float:
        return self.deliveries[-1].terms.extension


class _Failure(NamedTuple):
    delivery: Delivery
    nack: Nack
    acks_before: int


class Reports:
    def __init__(self) -> None:
        self.starts: dict[Delivery, None] = {}  # an ordered set
        # Set while handlers are quicker than the reports of their starts, which then wait for the next tick.
        self.defers_starts = False
        self.acks: list[Delivery] = []
        self._extensions: list[Delivery] = []
        self._unstarted: list[Delivery] = []
        self._failures: deque[_Failure] = deque()
        self._acks_sent = 0
        # The unanswered calls.
        self._starting: list[Call] = []
        self._extending: list[Call] = []
        self._settling: list[Call] = []

    def extend(self, delivery: Delivery, *, unstarted: bool) -> None:
        if not delivery.is_extending:
            delivery.is_extending = True
            delivery.is_reported |= not unstarted
            (self._unstarted if unstarted else self._extensions).append(delivery)

    def fail(self, delivery: Delivery, nack: Nack) -> None:
        self._failures.append(_Failure(delivery, nack, self._acks_sent + len(self.acks)))

    def has_settlements(self) -> bool:
        return bool(self.acks or self._failures or self._settling)

    def drop_extensions(self) -> None:
        self.starts.clear()
        self._extensions.clear()
        self._unstarted.clear()

    def drop_settlements(self) -> None:
        self.acks.clear()
        self._failures.clear()

    def due(self) -> Kind | None:
        if self.starts and not (self.defers_starts or self._starting):
            return Kind.START
        if (self._extensions or self._unstarted) and len(self._extending) < _EXTENSIONS_MAX:
            return Kind.EXTEND if self._extensions else Kind.EXTEND_UNSTARTED

        settling = len(self._settling)
        if settling >= _SETTLEMENTS_MAX:
            return None
        if self._failures and self._is_failure_due():
            return Kind.NACK
        if self.acks and (settling < _SETTLEMENTS_EAGER or len(self.acks) >= _IDS_MAX):
            return Kind.ACK
        return None

    def _is_failure_due(self) -> bool:
        """A failure ends later leases, so it waits for the answers to the acknowledgements before it."""
        unanswered = (call.acks_before for call in self._settling if call.kind is Kind.ACK)
        return self._failures[0].acks_before <= min(unanswered, default=self._acks_sent)

    def next_call(self, epoch: int, now: float) -> Call | None:
        kind = self.due()
        if kind is None:
            return None

        nack = self._failures[0].nack if kind is Kind.NACK else Nack()
        call = Call(kind, self._take(kind, nack), epoch, now, self._acks_sent, nack)
        if kind is Kind.ACK:
            self._acks_sent += len(call.deliveries)
        self._unanswered(kind).append(call)
        return call

    def _take(self, kind: Kind, nack: Nack) -> list[Delivery]:
        taken: list[Delivery] = []
        if kind is Kind.START:
            taken += islice(self.starts, _IDS_MAX)
            for delivery in taken:
                del self.starts[delivery]
        elif kind is Kind.NACK:
            while self._failures and self._failures[0].nack == nack and self._is_failure_due() and len(taken) < _IDS_MAX:
                taken.append(self._failures.popleft().delivery)
        else:
            queue = {Kind.ACK: self.acks, Kind.EXTEND: self._extensions, Kind.EXTEND_UNSTARTED: self._unstarted}[kind]
            taken += queue[:_IDS_MAX]
            del queue[:_IDS_MAX]
        return taken

    def _unanswered(self, kind: Kind) -> list[Call]:
        if kind is Kind.START:
            return self._starting
        return self._settling if kind in (Kind.ACK, Kind.NACK) else self._extending

    def note_end(self, call: Call) -> None:
        self._unanswered(call.kind).remove(call)
        if call.kind is Kind.START:
            self.defers_starts = all(delivery.is_settled for delivery in call.deliveries)
