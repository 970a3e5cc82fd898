"""The probe: gets, consumers, settlements and direct reply-to."""

import pika
import pytest
from pika import spec
from probe import PATIENCE_FOR_WEIR, QUORUM, Consumer, eventually, get
from wire import opened, publish

pytestmark = pytest.mark.probe
REPLY_TO = "amq.rabbitmq.reply-to"


def limited(broker, count, **options):
    channel = broker.channel()
    channel.basic_qos(prefetch_count=count, **options)
    return channel


def test_get(broker):
    queue, wire = broker.queue(), opened(broker)
    seen = {"empty": wire.answer(spec.Basic.Get(queue=queue))}
    broker.send(queue, "a b c")
    wire.call(spec.Basic.Qos(prefetch_count=1))
    seen |= {
        "first": wire.answer(spec.Basic.Get(queue=queue)),
        "beyond the prefetch": wire.answer(spec.Basic.Get(queue=queue)),
        "without acknowledgement": wire.answer(spec.Basic.Get(queue=queue, no_ack=True)),
        "unknown queue": wire.answer(spec.Basic.Get(queue=broker.name("none"))),
    }
    wire.send(spec.Channel.CloseOk())
    return seen | {"after that error": broker.drain(queue, 2)}


def test_consume(broker):
    queue, idle, wire = broker.queue(), broker.queue("idle"), opened(broker)
    broker.send(queue, "a b")
    wire.call(spec.Basic.Get(queue=queue))
    return {
        "after a get": wire.answers(2, spec.Basic.Consume(queue=queue, consumer_tag="c")),
        "tag from the server": wire.answer(spec.Basic.Consume(queue=idle)),
        "no-local": wire.answers(
            2,
            spec.Basic.Consume(queue=broker.queue("local"), consumer_tag="d", no_local=True),
            publish(broker.name("local")),
        ),
        "tag in use": wire.answer(spec.Basic.Consume(queue=idle, consumer_tag="c")),
        "unknown queue": broker.attempt(lambda c: Consumer(c, broker.name("none"))),
        "text as x-priority": broker.attempt(lambda c: Consumer(c, idle, arguments={"x-priority": "high"})),
    }


def test_without_acknowledgements(broker):
    queue, channel = broker.queue(), limited(broker, 1)
    broker.send(queue, "a b c")
    return {
        "ignores the prefetch": Consumer(channel, queue, auto_ack=True).take(3),
        "ack": broker.attempt(lambda c: c.basic_ack(1), channel),
        "left": broker.drain(queue),
    }


def test_turns(broker):
    queue, channel = broker.queue(), broker.channel()
    consumers = [Consumer(channel, queue), Consumer(channel, queue)]
    broker.send(queue, "a b c d e f")
    return {"shares": sorted(repr(consumer.take(3)) for consumer in consumers)}


def test_settlements(broker):
    def left_after(settle, count):
        queue, channel = broker.queue(), broker.channel()
        broker.send(queue, "a b c")
        for _ in range(3):
            get(channel, queue)
        return broker.attempt(settle, channel), broker.drain(queue, count)

    return {
        "none": left_after(lambda c: None, 3),
        "ack": left_after(lambda c: c.basic_ack(2), 2),
        "ack multiple": left_after(lambda c: c.basic_ack(2, True), 1),
        "ack all": left_after(lambda c: c.basic_ack(0, True), 0),
        "reject": left_after(lambda c: c.basic_reject(2, False), 2),
        "nack multiple": left_after(lambda c: c.basic_nack(2, True, False), 1),
        "nack all": left_after(lambda c: c.basic_nack(0, True, False), 0),
        "ack twice": left_after(lambda c: (c.basic_ack(2), c.basic_ack(2)), 2),
        "ack zero": left_after(lambda c: c.basic_ack(0), 3),
        "ack unknown": left_after(lambda c: c.basic_ack(9), 3),
        "ack multiple unknown": left_after(lambda c: c.basic_ack(9, True), 3),
        "nack unknown": left_after(lambda c: c.basic_nack(9), 3),
        "reject unknown": left_after(lambda c: c.basic_reject(9), 3),
    }


def test_requeue(broker):
    def order_after(settle):
        queue, channel = broker.queue(), broker.channel()
        broker.send(queue, "a b c")
        for _ in range(2):
            get(channel, queue)
        settle(channel)
        eventually(lambda: broker.ready(queue), 3)
        return broker.drain(queue)

    return {
        "reject": order_after(lambda c: (c.basic_reject(1), c.basic_reject(2))),
        "reject in reverse": order_after(lambda c: (c.basic_reject(2), c.basic_reject(1))),
        "nack multiple": order_after(lambda c: c.basic_nack(2, True)),
        "recover": order_after(lambda c: c.basic_recover(requeue=True)),
        "recover without requeue": broker.attempt(lambda c: c.basic_recover(requeue=False)),
    }


def test_redelivery(broker):
    queue, channel = broker.queue(), broker.channel()
    broker.send(queue, "a")
    consumer = Consumer(channel, queue)
    consumer.take(1)
    channel.basic_nack(1)
    seen = {"after a nack": [(m, m.tag, m.properties.headers) for m in consumer.take(1)]}
    channel.basic_recover(requeue=True)
    seen["after a recover"] = [(m, m.tag) for m in consumer.take(1)]
    seen["ack of the recovered tag"] = broker.attempt(lambda c: c.basic_ack(2), channel)
    other, wire = broker.queue("other"), opened(broker)
    broker.send(other, "a b")
    wire.call(spec.Basic.Get(queue=other))
    wire.close()
    eventually(lambda: broker.ready(other), 2)
    return seen | {"after a lost connection": broker.drain(other)}


def test_prefetch_of_consumers(broker):
    queues, channel = [broker.queue(f"q{at}") for at in range(3)], limited(broker, 2)
    for queue in queues:
        broker.send(queue, "a b c d e f")
    first = Consumer(channel, queues[0])
    seen = {"first": first.take(2), "second": Consumer(channel, queues[1]).take(2)}
    channel.basic_ack(1)
    seen["after an ack"] = first.take(1)
    channel.basic_qos(prefetch_count=4)
    return seen | {
        "running one after a raise": first.take(0),
        "later one": Consumer(channel, queues[2]).take(4),
        "prefetch-size": broker.attempt(lambda c: c.basic_qos(prefetch_size=1)),
    }


def test_prefetch_of_py_amqp(broker):
    queue, channel = broker.queue(), broker.connect(client_properties={"product": "py-amqp"}).channel()
    broker.send(queue, "a b c")
    channel.basic_qos(prefetch_count=1)
    consumer = Consumer(channel, queue)
    consumer.take(1)
    channel.basic_qos(prefetch_count=2)
    return {"running one after a raise": consumer.take(1, PATIENCE_FOR_WEIR)}


def test_prefetch_of_a_channel(broker):
    queues, channel = [broker.queue("q1"), broker.queue("q2")], limited(broker, 3, global_qos=True)
    broker.send(queues[0], "a b")
    broker.send(queues[1], "c d e f g h")
    seen = {"first": Consumer(channel, queues[0]).take(2)}
    second = Consumer(channel, queues[1])
    seen["second"] = second.take(1)
    channel.basic_ack(1)
    seen["after an ack of the first"] = second.take(1)
    channel.basic_qos(prefetch_count=5, global_qos=True)
    quorum = broker.queue("quorum", QUORUM)
    return seen | {
        "after a raise": second.take(2),
        "quorum queue": broker.attempt(lambda c: Consumer(c, quorum), channel),
    }


def test_cancel(broker):
    queue, channel = broker.queue(), broker.channel()
    broker.send(queue, "a b")
    consumer = Consumer(channel, queue)
    consumer.take(2)
    consumer.cancel()
    broker.send(queue, "c")
    return {
        "consumers": broker.consumers(queue),
        "ready": broker.drain(queue),
        "ack of a delivered message": broker.attempt(lambda c: c.basic_ack(1), channel),
        "ready after the close": broker.drain(queue, 1),
        "unknown tag": opened(broker).answer(spec.Basic.Cancel("none")),
    }


def test_cancel_notification(broker):
    queue, wire, older = broker.queue(), opened(broker), opened(broker, capabilities={})
    broker.send(queue, "a")
    wire.answers(2, spec.Basic.Consume(queue=queue, consumer_tag="c"))
    older.call(spec.Basic.Consume(queue=queue, consumer_tag="c"))
    broker.own.queue_delete(queue)
    return {
        "deleted queue": wire.answer(),
        "ack of its message": wire.answer(spec.Basic.Ack(1), spec.Basic.Qos()),
        "its tag is free": wire.answer(spec.Basic.Consume(queue=broker.queue(), consumer_tag="c")),
        "without the capability": older.answer(spec.Basic.Qos()),
    }


def test_exclusive_consumer(broker):
    queue = broker.queue()
    consumer = Consumer(broker.channel(), queue, exclusive=True)
    seen = {"beside it": broker.attempt(lambda c: Consumer(c, queue))}
    broker.send(queue, "a")
    seen["get beside it"] = broker.attempt(lambda c: get(c, queue))
    seen["receives"] = consumer.take(1)
    consumer.cancel()
    Consumer(broker.channel(), queue)
    return seen | {"beside another": broker.attempt(lambda c: Consumer(c, queue, exclusive=True))}


def test_single_active_consumer(broker):
    queue = broker.queue("q", {"x-single-active-consumer": True})
    first, second = Consumer(limited(broker, 2), queue), Consumer(broker.channel(), queue)
    broker.send(queue, "a b c")
    seen = {"first": first.take(2), "second": second.take(0), "consumers": broker.consumers(queue)}
    first.channel.basic_ack(2, True)
    first.take(1)
    first.channel.close()
    return seen | {
        "second after the first has closed": second.take(1),
        "exclusive consumer": broker.attempt(lambda c: Consumer(c, queue, exclusive=True)),
    }


def test_consumer_priority(broker):
    queue = broker.queue()
    low = Consumer(broker.channel(), queue, arguments={"x-priority": -1})
    usual = Consumer(limited(broker, 1), queue)
    high = Consumer(limited(broker, 2), queue, arguments={"x-priority": 5})
    broker.send(queue, "a b c d")
    return {"high": high.take(2), "usual": usual.take(1), "low": low.take(1)}


def test_direct_reply_to(broker):
    queue, client = broker.queue(), broker.connect().channel()
    replies = Consumer(client, REPLY_TO, auto_ack=True)
    client.basic_publish("", queue, "request", pika.BasicProperties(reply_to=REPLY_TO))
    address = broker.drain(queue, 1)[0].properties.reply_to
    seen = {
        "address": address,
        "declare the address": opened(broker).answer(spec.Queue.Declare(queue=address, passive=True)),
    }
    seen["mandatory reply"] = broker.publish("", address, "reply", correlation_id="id")
    seen["reply"] = [(m, m.method.exchange, m.method.routing_key, m.properties.correlation_id) for m in replies.take(1)]
    replies.cancel()
    return seen | {
        "address exists after the cancel": eventually(lambda: broker.has_queue(address), False),
        "mandatory reply after the cancel": broker.publish("", address),
    }


def test_direct_reply_to_refusals(broker):
    queue = broker.queue()
    return {
        "declare passively": opened(broker).answer(spec.Queue.Declare(queue=REPLY_TO, passive=True)),
        "declare": opened(broker).answer(spec.Queue.Declare(queue=REPLY_TO)),
        "with acknowledgements": broker.attempt(lambda c: Consumer(c, REPLY_TO)),
        "second consumer": broker.attempt(
            lambda c: (Consumer(c, REPLY_TO, auto_ack=True), Consumer(c, REPLY_TO, auto_ack=True))
        ),
        "request without a consumer": broker.attempt(
            lambda c: c.basic_publish("", queue, "m", pika.BasicProperties(reply_to=REPLY_TO))
        ),
        "get": broker.attempt(lambda c: get(c, REPLY_TO, True)),
        "reply to a malformed address": broker.publish("", REPLY_TO + ".none"),
    }
