"""The probe: returns, confirmations, transactions, and the parts of a message."""

import random
import struct

import pika
import pytest
from pika import spec
from probe import eventually, get, synchronize
from wire import describe, headers, long, opened, publish, short

pytestmark = pytest.mark.probe


def refusal(broker, exchange, key, body="m", **properties):
    return broker.attempt(lambda c: c.basic_publish(exchange, key, body, pika.BasicProperties(**properties)))


def test_mandatory(broker):
    none, wire = broker.name("none"), opened(broker)
    properties = b"".join(spec.BasicProperties(message_id="id", headers={"a": 1}).encode())
    return {
        "without confirms": wire.answer(publish(none, b"body", properties, mandatory=True)),
        "content is returned": (wire.properties == properties, wire.body),
        "not mandatory": wire.answer(publish(none), spec.Confirm.Select()),
        "with confirms": wire.answers(2, publish("k", exchange=broker.exchange(), mandatory=True)),
        "not mandatory, with confirms": wire.answer(publish(none)),
        "routed": wire.answer(publish(broker.queue(), mandatory=True)),
    }


def test_confirms(broker):
    queues, wire = [broker.queue(), broker.queue("temporary", exclusive=True), broker.name("none")], opened(broker)
    seen = {"select after a publish": wire.answer(publish(queues[2]), spec.Confirm.Select())}
    seen["first"] = wire.answer(publish(queues[2]))
    seen["select again"] = wire.answer(spec.Confirm.Select())
    wire.send(*(publish(queues[at % 3], b"%d" % at) for at in range(90)))
    waiting, surprises = set(range(2, 92)), []
    while waiting and not surprises:
        answer = wire.receive()
        if isinstance(answer, spec.Basic.Ack) and answer.delivery_tag in waiting:
            waiting -= set(range(answer.delivery_tag + 1)) if answer.multiple else {answer.delivery_tag}
        else:
            surprises.append(describe(answer))
    in_order = [[int(m.body) for m in broker.drain(queues[at])] == list(range(at, 90, 3)) for at in (0, 1)]
    return seen | {"other than one ack each": surprises, "stored in order": in_order}


def test_publishes_precede_later_methods(broker):
    queue, channel = broker.queue(), broker.channel()
    channel.basic_publish("", queue, "a")
    seen = {"get": get(channel, queue, True)}
    connection = broker.connect()
    channel = connection.channel()
    for _ in range(100):
        channel.basic_publish("", queue, "m")
    connection.close()
    return seen | {"ready after a close": eventually(lambda: broker.ready(queue), 100)}


def test_refusals(broker):
    queue = broker.queue()
    return {
        "unknown exchange": opened(broker).answer(publish("k", exchange=broker.name("none"))),
        "immediate": opened(broker).answer(publish(queue, immediate=True)),
        "text as expiration": refusal(broker, "", queue, expiration="soon"),
        "negative expiration": refusal(broker, "", queue, expiration="-1"),
        "empty expiration": refusal(broker, "", queue, expiration=""),
        "fraction as expiration": refusal(broker, "", queue, expiration="1.5"),
        "huge expiration": refusal(broker, "", queue, expiration="9" * 15),
        "foreign user-id": refusal(broker, "", queue, user_id="other"),
        "stored": broker.ready(queue),
        "own user-id": refusal(broker, "", queue, user_id="guest"),
    }


def test_largest_message(broker):
    queue, body = broker.queue(), random.randbytes(16 << 20)
    return {
        "16 MiB": broker.publish("", queue, body),
        "is intact": [message.body == body for message in broker.drain(queue)],
        "one more byte": refusal(broker, "", queue, body + b"!"),
    }


def test_bodies(broker):
    queue, wire = broker.queue(), opened(broker, frame_max=8192)
    wire.call(spec.Confirm.Select())

    def round_trip(size):
        body = random.randbytes(size)
        wire.call(publish(queue, body))
        wire.call(spec.Basic.Get(queue=queue, no_ack=True))
        return {"intact": b"".join(wire.body) == body, "frames fit": all(0 < len(part) <= 8184 for part in wire.body)}

    return {f"{size} bytes": round_trip(size) for size in (0, 1, 8184, 8185, 1_000_000)}


def test_properties(broker):
    def round_trip(**properties):
        broker.publish("", queue, **properties)
        return {name: value for name, value in vars(broker.drain(queue)[0].properties).items() if value is not None}

    queue = broker.queue()
    texts = [
        "content_type",
        "content_encoding",
        "correlation_id",
        "reply_to",
        "message_id",
        "type",
        "app_id",
        "cluster_id",
    ]
    numbers = {"delivery_mode": 2, "priority": 3, "timestamp": 1_700_000_000}
    return {
        "none": round_trip(),
        "all": round_trip(
            **{name: name.upper() for name in texts},
            **numbers,
            expiration="600000",
            user_id="guest",
            headers={"a": "b"},
        ),
        "empty": round_trip(**dict.fromkeys(texts, ""), headers={}),
        "zeros": round_trip(delivery_mode=0, priority=0, timestamp=0),
        "transient": round_trip(delivery_mode=1),
        "largest numbers": round_trip(priority=255, timestamp=2**64 - 1),
        "bytes as correlation id": round_trip(correlation_id=b"\xff\x00\xfe"),
        "headers with the names of properties": round_trip(
            headers={"content-type": "a", "priority": "b"}, content_type="c"
        ),
        "header weir-key": round_trip(headers={"weir-key": "k"}),
        "other header with weir-": refusal(broker, "", queue, headers={"weir-mine": "a"}),
    }


def test_header_types(broker):
    def round_trip(entries):
        wire = opened(broker)
        wire.call(spec.Confirm.Select())
        if not isinstance(answer := wire.call(publish(queue, properties=headers(entries))), spec.Basic.Ack):
            return describe(answer)
        if not isinstance(answer := wire.call(spec.Basic.Get(queue=queue, no_ack=True)), spec.Basic.GetOk):
            return describe(answer)
        return "same bytes" if wire.properties == headers(entries) else repr(wire.properties[6:])

    queue = broker.queue()
    integers = {"b": ">b", "B": ">B", "s": ">h", "u": ">H", "I": ">i", "i": ">I", "l": ">q"}
    values = {
        f"integer {tag}": tag.encode() + b"\x80".ljust(struct.calcsize(form), b"\1") for tag, form in integers.items()
    }
    values |= {
        "true": b"t\1",
        "false": b"t\0",
        "float": b"f" + struct.pack(">f", 0.1),
        "double": b"d" + struct.pack(">d", 0.1),
        "negative zero": b"d" + struct.pack(">d", -0.0),
        "infinity": b"d" + struct.pack(">d", float("inf")),
        "decimal": b"D\2" + struct.pack(">I", 31400),
        "timestamp": b"T" + struct.pack(">Q", 1_700_000_000),
        "text": b"S" + long("größe".encode()),
        "empty text": b"S" + long(b""),
        "text that is not UTF-8": b"S" + long(b"\xff\0"),
        "bytes": b"x" + long(b"abc"),
        "void": b"V",
        "array": b"A" + long(b"b\1" + b"S" + long(b"a") + b"V" + b"A" + long(b"")),
        "table": b"F" + long(short(b"z") + b"t\1" + short(b"a") + b"F" + long(b"")),
        "60,000 bytes": b"S" + long(b"v" * 60_000),
    }
    return {label: round_trip(short(b"h") + value) for label, value in values.items()} | {
        "order": round_trip(b"".join(short(name) + b"t\1" for name in (b"z", b"a", b"m"))),
        "repeated name": round_trip(short(b"h") + b"b\1" + short(b"h") + b"b\2"),
        "empty name": round_trip(short(b"") + b"b\1"),
        "300 headers": round_trip(b"".join(short(b"h%03d" % at) + b"b\1" for at in range(300))),
    }


def test_transaction_modes(broker):
    return {
        "commit without select": broker.attempt(lambda c: c.tx_commit()),
        "rollback without select": broker.attempt(lambda c: c.tx_rollback()),
        "confirms after select": broker.attempt(lambda c: (c.tx_select(), c.confirm_delivery())),
        "select after confirms": broker.attempt(lambda c: (c.confirm_delivery(), c.tx_select())),
        "empty": opened(broker).answers(4, spec.Tx.Select(), spec.Tx.Select(), spec.Tx.Rollback(), spec.Tx.Commit()),
    }


def test_transaction_of_publishes(broker):
    queues, channel = [broker.queue("q1"), broker.queue("q2", exclusive=True)], broker.channel()

    def stage(body):
        for queue in queues:
            channel.basic_publish("", queue, body)
        synchronize(channel)

    channel.tx_select()
    stage("a")
    seen = {"before the commit": [broker.drain(queue) for queue in queues]}
    channel.tx_commit()
    seen["after the commit"] = [broker.drain(queue) for queue in queues]
    stage("b")
    channel.tx_rollback()
    stage("c")
    channel.tx_commit()
    stage("d")
    channel.close()
    wire = opened(broker)
    wire.call(spec.Tx.Select())
    return seen | {
        "after a rollback, a commit and a close": [broker.drain(queue) for queue in queues],
        "mandatory": wire.answers(2, publish(broker.name("none"), mandatory=True), spec.Tx.Commit()),
        "unknown exchange": wire.answer(publish("k", exchange=broker.name("none")), spec.Tx.Commit()),
    }


def test_transaction_of_settlements(broker):
    queue, channel = broker.queue(), broker.channel()
    broker.send(queue, "a b c d")
    channel.tx_select()
    a, b, c, d = (get(channel, queue) for _ in range(4))
    channel.basic_ack(a.tag)
    channel.basic_reject(b.tag)
    channel.tx_rollback()
    seen = {"ready after a rollback": broker.drain(queue)}
    channel.basic_ack(a.tag)
    channel.basic_reject(c.tag)
    synchronize(channel)
    seen["ready before the commit"] = broker.drain(queue)
    channel.tx_commit()
    seen["ready after the commit"] = broker.drain(queue, 1)
    channel.basic_ack(d.tag)
    channel.close()
    return seen | {"ready after a close": broker.drain(queue, 2)}


def test_transaction_with_a_full_queue(broker):
    def commit(channel):
        channel.tx_select()
        channel.basic_publish("", other, "b")
        channel.basic_publish("", full, "b")
        channel.tx_commit()

    full, other = broker.queue("full", {"x-max-length": 1, "x-overflow": "reject-publish"}), broker.queue("other")
    broker.send(full, "a")
    return {"commit": broker.attempt(commit), "full": broker.drain(full), "other": broker.drain(other)}
