"""Hands out messages in their order of arrival, and only one of each key at a time."""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Hashable

from .delivery import Delivery


class KeyQueue:
    def __init__(self) -> None:
        self.arrived: deque[Delivery] = deque()
        self._taken_keys: set[Hashable] = set()
        self._parked: dict[Hashable, deque[Delivery]] = {}  # behind the message that has their key
        self._resumed: list[tuple[int, Delivery]] = []  # a heap of those that have inherited their key

    def has_candidates(self) -> bool:
        return bool(self.arrived or self._resumed)

    def pop(self) -> Delivery | None:
        """Returns a message that has its key until `release`."""
        if self._resumed:
            return heapq.heappop(self._resumed)[1]

        while self.arrived:
            delivery = self.arrived.popleft()
            if delivery.key is None:
                return delivery
            if delivery.key not in self._taken_keys:
                self._taken_keys.add(delivery.key)
                return delivery
            self._parked.setdefault(delivery.key, deque()).append(delivery)
        return None

    def release(self, key: Hashable) -> None:
        parked = self._parked.get(key)
        if parked is None:
            self._taken_keys.discard(key)
            return

        heir = parked.popleft()
        heapq.heappush(self._resumed, (heir.number, heir))
        if not parked:
            del self._parked[key]

    def drop_lost(self) -> None:
        """Lost messages that have inherited their key stay, and `pop` returns them."""
        self.arrived = _without_lost(self.arrived)
        self._parked = {key: rest for key, parked in self._parked.items() if (rest := _without_lost(parked))}


def _without_lost(deliveries: deque[Delivery]) -> deque[Delivery]:
    return deque(delivery for delivery in deliveries if not delivery.is_lost)
