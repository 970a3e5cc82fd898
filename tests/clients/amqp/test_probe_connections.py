"""The probe: the handshake, channels, heartbeats, and frames that break the protocol."""

import struct
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from pika import spec
from wire import (
    BODY,
    HEADER,
    HEARTBEAT,
    METHOD,
    Wire,
    content_header,
    describe,
    frame,
    headers,
    long,
    method,
    opened,
    publish,
    short,
)

pytestmark = pytest.mark.probe


def together(actions):
    """Runs the actions at the same time, because RabbitMQ delays many refusals by seconds."""
    with ThreadPoolExecutor(len(actions)) as pool:
        return dict(zip(actions, pool.map(lambda action: action(), actions.values())))


def answers(broker, inputs):
    """Sends each input on a connection of its own. A valid method follows, which is answered if the input is ignored."""
    return together(
        {label: lambda sent=sent: opened(broker).answer(sent, spec.Basic.Qos()) for label, sent in inputs.items()}
    )


def test_handshake(broker):
    wire = Wire(broker)
    tune = wire.log_in()
    start, properties = wire.start, wire.start.server_properties
    return {
        "protocol": (start.version_major, start.version_minor, start.locales),
        "mechanisms": sorted(start.mechanisms.split()),
        "product": properties["product"],
        "has a version": "version" in properties,
        "capabilities": sorted(name for name, is_set in properties["capabilities"].items() if is_set),
        "tune": describe(tune),
        "open": describe(wire.tune()),
        "close": wire.answer(method(spec.Connection.Close(200, "", 0, 0), 0)),
    }


def test_logins(broker):
    def log_in(*arguments):
        answer = Wire(broker).log_in(*arguments)
        return "ok" if isinstance(answer, spec.Connection.Tune) else describe(answer)

    table = short(b"LOGIN") + b"S" + long(b"guest") + short(b"PASSWORD") + b"S" + long(b"guest")
    return together(
        {
            "AMQPLAIN": lambda: log_in("AMQPLAIN", table),
            "PLAIN with an identity": lambda: log_in("PLAIN", b"guest\0guest\0guest"),
            "wrong password": lambda: log_in("PLAIN", b"\0guest\0wrong"),
            "malformed PLAIN": lambda: log_in("PLAIN", b"guest"),
            "EXTERNAL without TLS": lambda: log_in("EXTERNAL", b""),
            "unknown mechanism": lambda: log_in("OTHER", b""),
        }
    )


def test_tuning(broker):
    def tune(**tuning):
        wire = Wire(broker)
        wire.log_in()
        return describe(wire.tune(**tuning))

    return together(
        {
            "unknown virtual host": lambda: tune(host="none"),
            "frames of 100 bytes": lambda: tune(frame_max=100),
            "frames of 4096 bytes": lambda: tune(frame_max=4096),
            "frames of 1 GiB": lambda: tune(frame_max=1 << 30),
            "frames without a limit": lambda: tune(frame_max=0),
            "channels without a limit": lambda: tune(channel_max=0),
        }
    )


def test_protocol_header(broker):
    def answer(header):
        wire = Wire(broker).send(header)
        return wire.input.read(8), wire.receive()

    def skip_the_login():
        wire = Wire(broker)
        wire.call(HEADER)
        return wire.answer(spec.Channel.Open())

    return together(
        {
            "HTTP": lambda: answer(b"GET / HT"),
            "0-10": lambda: answer(b"AMQP\x01\x01\x00\x0a"),
            "0-9-2": lambda: answer(b"AMQP\x00\x00\x09\x02"),
            "channel before the login": skip_the_login,
        }
    )


def test_channels(broker):
    wire, missing = opened(broker), spec.Queue.Declare(queue=broker.name("none"), passive=True)
    close = spec.Channel.Close(200, "", 0, 0)
    return {
        "flow on": wire.answer(spec.Channel.Flow(True)),
        "error": wire.answer(missing),
        "methods before close-ok are dropped": wire.answer(
            spec.Basic.Qos(), publish("k"), spec.Channel.CloseOk(), spec.Channel.Open()
        ),
        "both close at once": wire.answers(2, missing, close),
        "reopened": wire.answer(spec.Channel.CloseOk(), spec.Channel.Open()),
        "close": wire.answer(close),
        "highest number": wire.answer(method(spec.Channel.Open(), 100)),
    }


def test_misplaced_methods(broker):
    return answers(
        broker,
        {
            "channel opened twice": method(spec.Channel.Open()),
            "channel beyond the limit": method(spec.Channel.Open(), 101) + method(spec.Basic.Qos(), 101),
            "flow off": method(spec.Channel.Flow(False)),
            "connection opened twice": method(spec.Connection.Open("/"), 0),
            "method of a channel on 0": method(spec.Basic.Qos(), 0),
            "method of the connection on 1": method(spec.Connection.Open("/")),
            "method of a server": method(spec.Basic.QosOk()),
        },
    ) | {"closed channel": opened(broker).answer(method(spec.Basic.Qos(), 2))}


def test_bad_frames(broker):
    qos = method(spec.Basic.Qos())
    declare = struct.pack(">IH", spec.Queue.Declare.INDEX, 0) + short(broker.name("q").encode()) + b"\2"
    seen = answers(
        broker,
        {
            "wrong end": qos[:-1] + b"\0",
            "unknown type": frame(9, 1, b""),
            "unknown class": frame(METHOD, 1, struct.pack(">HH", 99, 10)),
            "unknown method": frame(METHOD, 1, struct.pack(">HH", 60, 99)),
            "empty method": frame(METHOD, 1, b""),
            "truncated method": frame(METHOD, 1, qos[7:-3]),
            "method with a surplus": frame(METHOD, 1, qos[7:-1] + b"\0"),
            "claims 4 GiB": struct.pack(">BHI", METHOD, 1, 2**32 - 1),
            "content on channel 0": content_header(0, channel=0),
            "heartbeat on a channel": frame(HEARTBEAT, 1, b""),
            "table with a false length": frame(METHOD, 1, declare + b"\xff\xff\xff\xff"),
            "table with an unknown type": frame(METHOD, 1, declare + long(short(b"a") + b"?")),
        },
    )
    # RabbitMQ's texts continue with the frame as a term of Erlang.
    return {label: answer.partition(" - ")[0] for label, answer in seen.items()}


def test_bad_content(broker):
    start = method(spec.Basic.Publish(routing_key=broker.name("none")))
    return answers(
        broker,
        {
            "header without a method": content_header(0),
            "body without a method": frame(BODY, 1, b"m"),
            "method instead of the header": start,
            "body instead of the header": start + frame(BODY, 1, b"m"),
            "method instead of the body": start + content_header(1),
            "body longer than announced": start + content_header(1) + frame(BODY, 1, b"long"),
            "truncated properties": start + content_header(0, b"\x80\0"),
        },
    )


def test_interleaved_channels(broker):
    queue, wire = broker.queue(), opened(broker)
    wire.call(method(spec.Channel.Open(), 2))
    start = spec.Basic.Publish(routing_key=queue)
    wire.send(start, method(start, 2), content_header(2), content_header(1, channel=2), frame(BODY, 1, b"a"))
    wire.send(frame(HEARTBEAT, 0, b""), frame(BODY, 2, b"c"), frame(BODY, 1, b"b"))
    return {"messages": sorted(message.body for message in broker.drain(queue, 2))}


def test_nested_tables(broker):
    def nested(depth):
        entries = b""
        for _ in range(depth):
            entries = short(b"t") + b"F" + long(entries)
        return publish(broker.name("none"), properties=headers(entries))

    return answers(broker, {f"{depth} levels": nested(depth) for depth in (16, 1000)})


def test_heartbeats(broker):
    def stay_silent():
        wire = opened(broker, heartbeat=1)
        return wire.answer(), wire.heartbeats > 0

    def stay_idle(heartbeat):
        wire = opened(broker, heartbeat=heartbeat)
        for _ in range(16):
            wire.send(frame(HEARTBEAT, 0, b"") if heartbeat else b"")
            time.sleep(0.25)
        return wire.answer(spec.Basic.Qos()), wire.heartbeats > 0

    return together(
        {"silent client": stay_silent, "beating client": lambda: stay_idle(1), "turned off": lambda: stay_idle(0)}
    )
