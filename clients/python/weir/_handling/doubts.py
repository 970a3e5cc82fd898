"""Which prefetched messages of a stream may have lost their leases."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable
from typing import NamedTuple

from .delivery import Delivery

_LANES_MAX = 10_000


class _Doubt(NamedTuple):
    epoch: int
    number: int  # of the last message that was returned; the lease of an earlier one proves nothing


class Doubts:
    """Each end of a lease begins an epoch. A call proves something only about the epochs before it was sent."""

    def __init__(self) -> None:
        self.epoch = 0
        self.exist = False  # False if no lane is in doubt
        self._unanswered: Counter[Hashable] = Counter()
        self._lanes: dict[Hashable, _Doubt] = {}
        self._partitions: dict[Hashable, int] = {}
        self._covers_all = False

    def note_failure(self, delivery: Delivery) -> None:
        if lane := delivery.lane():
            self._unanswered[lane] += 1
            self.exist = True

    def note_answered_failure(self, delivery: Delivery) -> None:
        if lane := delivery.lane():
            self._unanswered[lane] -= 1
            if not self._unanswered[lane]:
                del self._unanswered[lane]
            self._doubt_lane(delivery)

    def note_ended_leases(self, deliveries: list[Delivery], *, were_waiting: bool) -> None:
        """A stale copy in a lane in doubt is expected. Any other may mean that its whole partition has moved."""
        unexpected = [each for each in deliveries if not (were_waiting and each.lane() in self._lanes)]
        for delivery in deliveries:
            self._doubt_lane(delivery)
        for delivery in unexpected:
            self._partitions[delivery.partition()] = self.epoch

    def _doubt_lane(self, delivery: Delivery) -> None:
        self.epoch += 1
        lane = delivery.lane()
        if lane and not self._covers_all:
            earlier = self._lanes.get(lane, _Doubt(0, 0))
            self._lanes[lane] = _Doubt(self.epoch, max(earlier.number, delivery.number))
            self._covers_all = len(self._lanes) > _LANES_MAX
            self.exist = True

    def resolve(self, confirmed: Delivery) -> bool:
        """Returns True if the start of this message ends the doubt about its lane."""
        doubt = self._lanes.get(confirmed.lane())
        if doubt is None or confirmed.confirmed < doubt.epoch or confirmed.number < doubt.number:
            return False

        del self._lanes[confirmed.lane()]
        self.exist = bool(self._lanes or self._unanswered or self._covers_all)
        return True

    def awaits_failure(self, delivery: Delivery) -> bool:
        return delivery.lane() in self._unanswered

    def needs_verification(self, delivery: Delivery) -> bool:
        doubt = self._lanes.get(delivery.lane())
        epoch = max(self._partitions.get(delivery.partition(), 0), doubt.epoch if doubt else 0)
        return delivery.terms.are_known and delivery.verified < epoch

    def needs_confirmation(self, delivery: Delivery) -> bool:
        if self._covers_all:
            return delivery.confirmed < self.epoch
        doubt = self._lanes.get(delivery.lane())
        return doubt is not None and delivery.confirmed < doubt.epoch
