"""The probe: declaring and deleting queues."""

import time

import pytest
from pika import spec
from probe import QUORUM, Consumer, eventually, get
from wire import opened

pytestmark = pytest.mark.probe


def declare(broker, name, arguments=None, durable=True, **flags):
    return broker.attempt(lambda c: c.queue_declare(name, durable=durable, arguments=arguments, **flags))


def test_declare(broker):
    queue, wire = broker.name("q"), opened(broker)
    seen = {"new": wire.answer(spec.Queue.Declare(queue=queue, durable=True))}
    broker.send(queue, "a b c")
    seen["again"] = wire.answer(spec.Queue.Declare(queue=queue, durable=True))
    channel = broker.channel()
    channel.basic_qos(prefetch_count=1)
    Consumer(channel, queue).take(1)
    return seen | {
        "with a held message": wire.answer(spec.Queue.Declare(queue=queue, passive=True)),
        "passive ignores flags": declare(broker, queue, {"x-max-length": 1}, False, passive=True, auto_delete=True),
        "passive and unknown": declare(broker, broker.name("none"), passive=True),
        "transient": declare(broker, broker.name("transient"), durable=False),
        "durable and auto-delete": declare(broker, broker.name("results"), auto_delete=True),
        "named by the server": wire.answer(spec.Queue.Declare(exclusive=True)),
        "named by the server and durable": wire.answer(spec.Queue.Declare(durable=True)),
    }


def test_names(broker):
    names = {
        "punctuation": "w1@h.celery.pidbox",
        "spaces": "a b",
        "patterns": "*.#",
        "slash": "a/b%2F",
        "unicode": "größe-☃",
    }
    names |= {"empty words": "a..b.", "200 bytes": "n" * 190, "255 bytes": "n" * 245}

    def use(name):
        def action(channel):
            channel.queue_declare(name, durable=True)
            broker.send(name, "m")
            return get(channel, name, True).method.routing_key == name

        return broker.attempt(action)

    return {label: use(broker.name(name)) for label, name in names.items()} | {
        "reserved": declare(broker, "amq.mine"),
        "reserved and passive": declare(broker, "amq.mine", passive=True),
        "that of an exchange": use(broker.exchange("both")),
    }


def test_empty_name_is_the_last_declared_queue(broker):
    def use(channel):
        channel.queue_declare("", exclusive=True)
        channel.queue_bind("", exchange, "k")
        broker.publish(exchange, "k")
        return get(channel, "")

    exchange = broker.exchange()
    return {"bind and get": broker.attempt(use), "without one": broker.attempt(lambda c: get(c, ""))}


def test_inequivalent_flags(broker):
    queue, transient = broker.queue(), broker.queue("transient", durable=False)
    return {
        "not durable": declare(broker, queue, durable=False),
        "durable": declare(broker, transient),
        "auto-delete": declare(broker, queue, auto_delete=True),
        "exclusive": declare(broker, queue, exclusive=True),
    }


def test_inequivalent_arguments(broker):
    plain, limited, quorum = (
        broker.queue(),
        broker.queue("limited", {"x-message-ttl": 1000}),
        broker.queue("quorum", QUORUM),
    )
    added = {
        "x-message-ttl": 1000,
        "x-expires": 100_000,
        "x-max-length": 1,
        "x-max-length-bytes": 1000,
        "x-overflow": "reject-publish",
        "x-dead-letter-exchange": "dead",
        "x-max-priority": 5,
        "x-single-active-consumer": True,
        "x-queue-type": "quorum",
        "x-queue-mode": "lazy",
        "x-unknown": 1,
    }
    return {f"adds {name}": declare(broker, plain, {name: value}) for name, value in added.items()} | {
        "names the default type": declare(broker, plain, {"x-queue-type": "classic"}),
        "same value": declare(broker, limited, {"x-message-ttl": 1000}),
        "other value": declare(broker, limited, {"x-message-ttl": 2000}),
        "omits it": declare(broker, limited),
        "omits the type": declare(broker, quorum),
        "adds x-delivery-limit": declare(broker, quorum, QUORUM | {"x-delivery-limit": 5}),
    }


def test_invalid_arguments(broker):
    arguments = {
        "negative x-message-ttl": {"x-message-ttl": -1},
        "text as x-message-ttl": {"x-message-ttl": "1000"},
        "zero x-expires": {"x-expires": 0},
        "negative x-max-length": {"x-max-length": -1},
        "text as x-max-length-bytes": {"x-max-length-bytes": "many"},
        "unknown x-overflow": {"x-overflow": "spill"},
        "x-max-priority 256": {"x-max-priority": 256},
        "number as x-dead-letter-exchange": {"x-dead-letter-exchange": 1},
        "x-dead-letter-routing-key alone": {"x-dead-letter-routing-key": "k"},
        "text as x-single-active-consumer": {"x-single-active-consumer": "yes"},
        "x-delivery-limit of a classic queue": {"x-delivery-limit": 1},
        "x-max-priority of a quorum queue": QUORUM | {"x-max-priority": 5},
    }
    return {label: declare(broker, broker.name(f"q{at}"), each) for at, (label, each) in enumerate(arguments.items())}


def test_types(broker):
    return {
        "classic": declare(broker, broker.name("classic"), {"x-queue-type": "classic"}),
        "quorum": declare(broker, broker.name("quorum"), QUORUM),
        "stream": declare(broker, broker.name("stream"), {"x-queue-type": "stream"}),
        "unknown": declare(broker, broker.name("unknown"), {"x-queue-type": "other"}),
        "transient quorum": declare(broker, broker.name("q1"), QUORUM, durable=False),
        "exclusive quorum": declare(broker, broker.name("q2"), QUORUM, exclusive=True),
        "auto-delete quorum": declare(broker, broker.name("q3"), QUORUM, auto_delete=True),
        "reject-publish-dlx": declare(broker, broker.name("q4"), {"x-overflow": "reject-publish-dlx"}),
    }


def test_exclusive(broker):
    owner, queue, exchange = broker.connect(), broker.name("q"), broker.exchange()
    channel = owner.channel()
    channel.queue_declare(queue, exclusive=True)
    channel.queue_bind(queue, exchange, "k")
    channel.close()
    seen = {
        "other declares": declare(broker, queue, durable=False, exclusive=True),
        "other declares passively": declare(broker, queue, passive=True),
        "other consumes": broker.attempt(lambda c: Consumer(c, queue)),
        "other gets": broker.attempt(lambda c: get(c, queue)),
        "other binds": broker.attempt(lambda c: c.queue_bind(queue, exchange, "j")),
        "other unbinds": broker.attempt(lambda c: c.queue_unbind(queue, exchange, "k")),
        "other purges": broker.attempt(lambda c: c.queue_purge(queue)),
        "other deletes": broker.attempt(lambda c: c.queue_delete(queue)),
        "other publishes": broker.publish(exchange, "k"),
        "owner gets on another channel": get(owner.channel(), queue),
        "owner declares again": broker.attempt(lambda c: c.queue_declare(queue, exclusive=True), owner.channel()),
        "owner declares it shared": broker.attempt(lambda c: c.queue_declare(queue), owner.channel()),
    }
    owner.close()
    return seen | {
        "other declares after the close": eventually(
            lambda: declare(broker, queue, durable=False, exclusive=True), "ok"
        ),
        "its old binding": broker.publish(exchange, "k"),
    }


def test_exclusive_after_a_lost_connection(broker):
    wire, queue = opened(broker), broker.name("q")
    wire.call(spec.Queue.Declare(queue=queue, exclusive=True, durable=True))
    wire.close()
    return {"exists": eventually(lambda: broker.has_queue(queue), False)}


def test_auto_delete(broker):
    queue = broker.queue(auto_delete=True)
    broker.send(queue, "a b")
    broker.attempt(lambda c: get(c, queue, True))
    seen = {"exists after a get": broker.has_queue(queue)}
    first, second = Consumer(broker.channel(), queue), Consumer(broker.channel(), queue)
    first.cancel()
    seen["exists with one consumer left"] = broker.has_queue(queue)
    second.cancel()
    seen["exists after the last cancel"] = eventually(lambda: broker.has_queue(queue), False)
    wire, other = opened(broker), broker.queue("other", auto_delete=True)
    wire.call(spec.Basic.Consume(queue=other))
    wire.close()
    return seen | {"exists after a lost connection": eventually(lambda: broker.has_queue(other), False)}


def test_expires(broker):
    consumed = broker.queue("consumed", {"x-expires": 2000})
    consumer = Consumer(broker.channel(), consumed)
    exchange = broker.exchange()
    broker.own.queue_bind(broker.queue("unused", {"x-expires": 2000}), exchange, "k")
    polled, declared = broker.queue("polled", {"x-expires": 2000}), broker.queue("declared", {"x-expires": 2000})

    def use_the_others():
        get(broker.own, polled)
        broker.queue("declared", {"x-expires": 2000})
        return broker.publish(exchange, "k")  # unlike a passive declaration, this is no use of a queue

    seen = {"publish to the unused one": eventually(use_the_others, "returned")}
    for _ in range(5):
        use_the_others()
        time.sleep(0.1)
    seen |= {"polled exists": broker.has_queue(polled), "declared exists": broker.has_queue(declared)}
    seen["consumed exists"] = broker.has_queue(consumed)
    consumer.cancel()
    return seen | {"publish after the cancel": eventually(lambda: broker.publish("", consumed), "returned")}


def test_purge(broker):
    queue, channel = broker.queue(), broker.channel()
    broker.send(queue, "a b c")
    held = get(channel, queue)
    seen = {"count": broker.own.queue_purge(queue).method.message_count, "ready": broker.ready(queue)}
    channel.basic_reject(held.tag)
    return seen | {
        "held message survives": broker.drain(queue, 1),
        "empty": broker.own.queue_purge(queue).method.message_count,
        "unknown": broker.attempt(lambda c: c.queue_purge(broker.name("none"))),
    }


def test_delete(broker):
    def delete(name, **flags):
        return broker.attempt(lambda c: c.queue_delete(name, **flags).method.message_count)

    exchange, used = broker.exchange(), broker.queue("used")
    queue = broker.bound("q", exchange, "k")
    broker.send(queue, "a b")
    Consumer(broker.channel(), used)
    return {
        "if empty, with messages": delete(queue, if_empty=True),
        "if unused, with messages": delete(queue, if_unused=True),
        "if unused, with a consumer": delete(used, if_unused=True),
        "if empty, with a consumer": delete(used, if_empty=True),
        "unknown": delete(broker.name("none")),
        "messages of its successor": broker.drain(broker.queue("q")),
        "its old binding": broker.publish(exchange, "k"),
    }


def test_no_wait(broker):
    queue, exchange = broker.name("q"), broker.name("x")
    passive = spec.Queue.Declare(queue=queue, passive=True)
    wire = opened(broker).send(
        spec.Exchange.Declare(exchange=exchange, nowait=True),
        spec.Queue.Declare(queue=queue, durable=True, nowait=True),
        spec.Queue.Bind(queue=queue, exchange=exchange, routing_key="k", nowait=True),
        spec.Exchange.Bind(destination=exchange, source="amq.direct", routing_key=queue, nowait=True),
        spec.Exchange.Unbind(destination=exchange, source="amq.direct", routing_key=queue, nowait=True),
        spec.Queue.Purge(queue=queue, nowait=True),
        spec.Basic.Consume(queue=queue, consumer_tag="c", nowait=True),
        spec.Confirm.Select(nowait=True),
    )
    removals = (
        spec.Basic.Cancel("c", True),
        spec.Queue.Delete(queue=queue, nowait=True),
        spec.Exchange.Delete(exchange=exchange, nowait=True),
    )
    return {"first answer": wire.answer(passive), "after the removals": wire.answer(*removals, passive)}
