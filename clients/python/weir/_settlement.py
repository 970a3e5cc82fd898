"""Makes a call about ack ids, and repeats the ids that fail for a transient reason."""

from __future__ import annotations

import grpc

from . import v1
from ._brokers import Brokers
from ._errors import of_item
from ._handling.delivery import Delivery
from ._handling.reports import Call, Kind

# Seconds for which the call is repeated. A longer failure has ended the leases.
_SETTLE_WITHIN = 10.0


def make(brokers: Brokers, subscription: str, call: Call) -> list[Delivery]:
    """Returns the messages whose leases had ended. Raises Error."""
    remaining = call.deliveries
    expired: list[Delivery] = []

    def attempt(channel: grpc.Channel, left: float) -> None:
        nonlocal remaining
        ids = [delivery.ack_id for delivery in remaining]
        failures = _send(v1.SubscriberStub(channel), subscription, call, ids, left).failures

        expired.extend(remaining[failure.index] for failure in failures if failure.error.reason == "ACK_ID_EXPIRED")
        others = [failure for failure in failures if failure.error.reason != "ACK_ID_EXPIRED"]
        remaining = [remaining[failure.index] for failure in others]
        if others:
            raise of_item(others[0].error)

    brokers.repeat(_SETTLE_WITHIN, attempt)
    return expired


def _send(stub: v1.SubscriberStub, subscription: str, call: Call, ids: list[str], timeout: float) -> v1.SettleIdsResponse:
    if call.kind is Kind.ACK:
        ack = v1.AcknowledgeIdsRequest(subscription=subscription, ack_ids=ids)
        return stub.AcknowledgeIds(ack, timeout=timeout)

    if call.kind is Kind.NACK:
        nack = v1.NackIdsRequest(subscription=subscription, ack_ids=ids, **call.nack._asdict())
        return stub.NackIds(nack, timeout=timeout)

    extension = v1.ExtendIdsRequest(
        subscription=subscription,
        ack_ids=ids,
        deadline_ms=round(1000 * call.extension()),
        unstarted=call.kind is Kind.EXTEND_UNSTARTED,
    )
    return stub.ExtendIds(extension, timeout=timeout)
