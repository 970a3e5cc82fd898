"""Creates topics and subscriptions, and leaves existing ones as they are."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from . import v1
from ._brokers import Brokers
from ._errors import Error


def create_topic(brokers: Brokers, name: str, fields: dict[str, Any], timeout: float) -> bool:
    spec = v1.TopicSpec(**{"partitions": 1, "replicas": 1, **fields})
    if "replicas" not in fields and not spec.memory and _count_brokers(brokers, timeout) >= 3:
        spec.replicas = 3

    request = v1.ChangeTopicRequest(name=name, spec=spec, expected_id=0)
    return _create(brokers, timeout, lambda admin, left: admin.ChangeTopic(request, timeout=left))


def create_subscription(brokers: Brokers, name: str, spec: v1.SubscriptionSpec, timeout: float) -> bool:
    request = v1.ChangeSubscriptionRequest(name=name, spec=spec, expected_id=0)
    return _create(brokers, timeout, lambda admin, left: admin.ChangeSubscription(request, timeout=left))


def _count_brokers(brokers: Brokers, timeout: float) -> int:
    request = v1.GetMetadataRequest()
    metadata = brokers.repeat(timeout, lambda channel, left: v1.MetadataStub(channel).Get(request, timeout=left))
    return len(metadata.brokers)


def _create(brokers: Brokers, timeout: float, call: Callable[[v1.AdminStub, float], object]) -> bool:
    try:
        brokers.repeat(timeout, lambda channel, left: call(v1.AdminStub(channel), left))
    except Error as error:
        if error.reason != "CONFLICT":
            raise
        return False
    return True
