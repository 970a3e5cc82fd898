"""Shared code of the stories. All calls use one address, the first in WEIR_SERVER."""

import time
import uuid

import weir
from weir import v1

channel = weir.channel()
publisher, subscriber = v1.PublisherStub(channel), v1.SubscriberStub(channel)


def message(key, value, headers=None):
    headers = [v1.Header(name=name, value=text.encode()) for name, text in (headers or {}).items()]
    return v1.Message(key=key.encode(), value=value.encode(), headers=headers)


def text(got):
    return got.message.value.decode()


def headers(got):
    return {header.name: header.value.decode() for header in got.message.headers}


def publish(topic, messages):
    """Returns once a majority has synced the messages. The id makes the channel's retries safe."""
    publisher.Publish(v1.PublishRequest(topic=topic, messages=messages, message_id=uuid.uuid4().hex))


def subscribe(name, **spec):
    """Creates a subscription. In Kubernetes, this is kubectl apply of a Subscription."""
    v1.AdminStub(channel).ApplySubscription(v1.ApplySubscriptionRequest(name=name, spec=spec))


def pull(subscription, most=100, wait_ms=300):
    request = v1.PullMessagesRequest(subscription=subscription, messages_max=most, wait_ms=wait_ms)
    return subscriber.Pull(request).messages


def take(subscription, count):
    """Yields `count` messages, which the caller must settle. Fails after a minute."""
    end = time.monotonic() + 60
    while count:
        assert time.monotonic() < end, f"{count} messages of {subscription} are missing"
        messages = pull(subscription, min(count, 100))
        count -= len(messages)
        yield from messages


def ack(subscription, *messages):
    ids = [got.ack_id for got in messages]
    request = v1.AcknowledgeIdsRequest(subscription=subscription, ack_ids=ids)
    failures = subscriber.AcknowledgeIds(request).failures
    assert not failures, failures


def nack(subscription, got):
    subscriber.NackIds(v1.NackIdsRequest(subscription=subscription, ack_ids=[got.ack_id]))


def consume(subscription, count):
    """Acknowledges `count` messages, and returns their values."""
    values = []
    for got in take(subscription, count):
        values.append(text(got))
        ack(subscription, got)
    return values
