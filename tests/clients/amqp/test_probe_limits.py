"""The probe: lifetimes, length limits, dead letters, delivery limits and priorities."""

import datetime

import pytest
from probe import (
    PATIENCE_FOR_WEIR,
    QUORUM,
    Consumer,
    await_message,
    eventually,
    get,
    synchronize,
)

pytestmark = pytest.mark.probe


def with_dead_letters(broker, arguments=None):
    """Returns a queue, and the queue of its dead letters."""
    exchange = broker.exchange("dlx", "fanout")
    dead = broker.bound("dead", exchange)
    return broker.queue("q", {"x-dead-letter-exchange": exchange} | (arguments or {})), dead


def plain(value):
    """Sorts tables, and hides times and the widths of integers."""
    if isinstance(value, dict):
        return {name: plain(value[name]) for name in sorted(value)}
    if isinstance(value, list):
        return [plain(each) for each in value]
    if isinstance(value, datetime.datetime):
        return "TIME"
    return int(value) if isinstance(value, int) and not isinstance(value, bool) else value


def obituary(message):
    headers = plain(message.properties.headers or {})
    return {
        "message": (message, message.method.exchange, message.method.routing_key, message.properties.expiration),
        "x-death": headers.pop("x-death", None),
        "other headers": headers,
    }


def reject(broker, queue):
    broker.own.basic_reject(await_message(broker.own, queue).tag, requeue=False)


def test_lifetime_of_a_queue(broker):
    queue, dead = with_dead_letters(broker, {"x-message-ttl": 100})
    broker.send(queue, "a")
    return obituary(broker.drain(dead, 1)[0]) | {"left": broker.drain(queue)}


def test_lifetime_of_a_message(broker):
    queue, dead = with_dead_letters(broker, {"x-message-ttl": 600_000})
    broker.send(queue, "a", expiration="100")
    broker.send(queue, "b")
    return obituary(broker.drain(dead, 1)[0]) | {"left": broker.drain(queue)}


def test_lifetime_without_dead_letters(broker):
    queue, other = broker.queue("q", {"x-message-ttl": 100}), broker.queue("other")
    broker.send(queue, "a", expiration="600000")
    broker.send(other, "a", expiration="100")
    return {
        "of the queue": eventually(lambda: broker.ready(queue), 0),
        "of the message": eventually(lambda: broker.ready(other), 0),
    }


def test_lifetime_behind_the_head(broker):
    queue, dead = with_dead_letters(broker)
    broker.send(queue, "a")
    broker.send(queue, "b", expiration="50")
    return {"dead": Consumer(broker.channel(), dead).take(1, PATIENCE_FOR_WEIR), "delivered": broker.drain(queue)}


def test_lifetime_of_zero(broker):
    queue, dead = with_dead_letters(broker, {"x-message-ttl": 0})
    broker.send(queue, "a")
    seen = {"dead without a consumer": broker.drain(dead, 1)}
    consumer = Consumer(broker.channel(), queue)
    broker.send(queue, "b")
    return seen | {"with a consumer": consumer.take(1)}


def test_lifetime_of_a_held_message(broker):
    queue, dead = with_dead_letters(broker, {"x-message-ttl": 1000})
    consumer = Consumer(broker.channel(), queue)
    broker.send(queue, "a")
    consumer.take(1)
    consumer.cancel()
    broker.send(queue, "b")
    seen = {"dead while it is held": broker.drain(dead, 1)}
    consumer.channel.basic_reject(1)
    return seen | {"dead after its requeue": broker.drain(dead, 1)}


def test_drop_head(broker):
    queue, dead = with_dead_letters(broker, {"x-max-length": 2})
    seen = {"outcomes": broker.send(queue, "a b c d")}
    messages = broker.drain(dead, 2)
    return seen | {"dead": messages, "left": broker.drain(queue)} | obituary(messages[0])


def test_drop_head_with_a_held_message(broker):
    queue, channel = broker.queue("q", {"x-max-length": 2}), broker.channel()
    broker.send(queue, "a")
    get(channel, queue)
    broker.send(queue, "b c d")
    return {"ready": eventually(lambda: broker.ready(queue), 2), "left": broker.drain(queue)}


def test_reject_publish(broker):
    queue, dead = with_dead_letters(broker, {"x-max-length": 2, "x-overflow": "reject-publish"})
    exchange, channel = broker.exchange(kind="fanout"), broker.channel()
    other = broker.bound("other", exchange)
    broker.own.queue_bind(queue, exchange)
    return {
        "outcomes": broker.send(queue, "a b c"),
        "without confirms": broker.attempt(lambda c: c.basic_publish("", queue, "d")),
        "beside another queue": (broker.publish(exchange, "", "e"), broker.drain(other, 1)),
        "with a held message": (get(channel, queue), broker.publish("", queue, "f")),
        "left": broker.drain(queue),
        "dead": broker.drain(dead),
        "with room again": eventually(lambda: broker.publish("", queue), "ack"),
    }


def test_length_in_bytes(broker):
    dropping = broker.queue("dropping", {"x-max-length-bytes": 25_000})
    refusing = broker.queue("refusing", {"x-max-length-bytes": 25_000, "x-overflow": "reject-publish"})
    small = broker.queue("small", {"x-max-length-bytes": 3, "x-overflow": "reject-publish"})
    bodies = " ".join(letter * 10_000 for letter in "abcd")
    broker.send(dropping, bodies)
    eventually(lambda: broker.ready(dropping), 2)
    return {
        "drop-head": [message.body[:1] for message in broker.drain(dropping)],
        "reject-publish": broker.send(refusing, bodies),
        "only bodies count": broker.send(small, "a b c d", message_id="longer than the limit"),
    }


def test_length_of_zero(broker):
    queue = broker.queue("q", {"x-max-length": 0})
    return {"outcome": broker.send(queue, "a"), "ready": eventually(lambda: broker.ready(queue), 0)}


def test_dead_letter(broker):
    (queue, dead), exchange = with_dead_letters(broker), broker.exchange()
    broker.own.queue_bind(queue, exchange, "k")
    broker.publish(
        exchange, "k", headers={"mine": 1, "CC": ["cc"], "BCC": ["bcc"]}, expiration="600000", message_id="id"
    )
    reject(broker, queue)
    message = broker.drain(dead, 1)[0]
    return obituary(message) | {"message id": message.properties.message_id}


def test_dead_letter_with_a_key(broker):
    dead = broker.queue("dead")
    queue = broker.queue("q", {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead})
    broker.send(queue, "a", headers={"CC": ["cc"]})
    reject(broker, queue)
    return obituary(broker.drain(dead, 1)[0])


def test_dead_letter_that_is_retried(broker):
    queue = broker.queue("q", {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": broker.name("wait")})
    broker.queue("wait", {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue, "x-message-ttl": 50})
    broker.send(queue, "a")
    for _ in range(3):
        reject(broker, queue)
    return obituary(broker.drain(queue, 1)[0])


def test_dead_letter_in_a_cycle(broker):
    queue, dead = with_dead_letters(broker, {"x-message-ttl": 50})
    broker.own.queue_bind(queue, broker.name("dlx"))
    broker.send(queue, "a")
    return {"copies beside the cycle": Consumer(broker.channel(), dead).take(1), "left": broker.drain(queue)}


def test_dead_letter_without_an_exchange(broker):
    queue = broker.queue("q", {"x-dead-letter-exchange": broker.name("dlx")})
    broker.send(queue, "a b")
    reject(broker, queue)
    seen = {"left": broker.drain(queue)}
    dead = broker.bound("dead", broker.exchange("dlx", "fanout"))
    return seen | {"dead once it exists": Consumer(broker.channel(), dead).take(1, 1)}


def deliveries(broker, queue, dead, fail, most):
    """Fails the deliveries of a message until it is a dead letter. Returns their headers."""
    broker.send(queue, "a")
    seen = []

    def step():
        channel = broker.channel()
        if message := get(channel, queue):
            seen.append(plain(message.properties.headers or {}))
            fail(channel, message.tag)
        if channel.is_open:
            synchronize(channel)
            channel.close()
        return len(seen) == most or broker.ready(dead) > 0

    eventually(step, True)
    return seen


def test_delivery_limit(broker):
    queue, dead = with_dead_letters(broker, QUORUM | {"x-delivery-limit": 2})
    seen = {"deliveries": deliveries(broker, queue, dead, lambda c, tag: c.basic_reject(tag), 5)}
    seen |= obituary(broker.drain(dead, 1)[0])
    seen["with nack"] = len(deliveries(broker, queue, dead, lambda c, tag: c.basic_nack(tag), 5))
    broker.drain(dead)
    return seen | {"with closed channels": len(deliveries(broker, queue, dead, lambda c, tag: c.close(), 5))}


def test_default_delivery_limit(broker):
    def count(queue):
        return len(deliveries(broker, queue, dead, lambda c, tag: c.basic_reject(tag), 25))

    queue, dead = with_dead_letters(broker, QUORUM)
    classic = broker.queue("classic", {"x-dead-letter-exchange": broker.name("dlx")})
    return {"classic": count(classic), "quorum": count(queue)}


def test_priorities(broker):
    def order(name, arguments, priorities):
        queue = broker.queue(name, arguments)
        for at, priority in enumerate(priorities):
            broker.publish("", queue, f"{priority}{chr(97 + at)}", priority=priority)
        return Consumer(broker.channel(), queue).take(len(priorities))

    return {
        "without x-max-priority": order("plain", None, [1, 5, 3]),
        "up to 5": order("five", {"x-max-priority": 5}, [None, 1, 5, 0, 9, 3, 5]),
        "up to 255": order("many", {"x-max-priority": 255}, [9, 10, 200]),
        "behind many higher ones": order("starved", {"x-max-priority": 5}, [0] + [5] * 10),
        "quorum queue": order("quorum", QUORUM, [0, 0, 9, 9, 9]),
    }
