"""The probe: exchanges, bindings and routing."""

import pytest
from probe import eventually

pytestmark = pytest.mark.probe


def declare(broker, name, kind="direct", **options):
    return broker.attempt(lambda c: c.exchange_declare(name, kind, **options))


def test_declare(broker):
    exchange = broker.exchange()
    return {
        "again": declare(broker, exchange),
        "other type": declare(broker, exchange, "fanout"),
        "durable": declare(broker, exchange, durable=True),
        "auto-delete": declare(broker, exchange, auto_delete=True),
        "internal": declare(broker, exchange, internal=True),
        "adds alternate-exchange": declare(broker, exchange, arguments={"alternate-exchange": "other"}),
        "adds an unknown argument": declare(broker, exchange, arguments={"x-unknown": 1}),
        "passive ignores the type": declare(broker, exchange, "topic", passive=True),
        "passive and unknown": declare(broker, broker.name("none"), passive=True),
        "unknown type": declare(broker, broker.name("y"), "other"),
        "unknown type with x-": declare(broker, broker.name("y"), "x-other"),
        "number as alternate-exchange": declare(broker, broker.name("y"), arguments={"alternate-exchange": 1}),
    }


def test_predeclared(broker):
    kinds = {
        "amq.direct": "direct",
        "amq.fanout": "fanout",
        "amq.topic": "topic",
        "amq.headers": "headers",
        "amq.match": "headers",
    }
    queue, exchange = broker.queue(), broker.exchange()
    return {name: declare(broker, name, kind, durable=True) for name, kind in kinds.items()} | {
        "other type": declare(broker, "amq.direct", "topic", durable=True),
        "not durable": declare(broker, "amq.direct"),
        "reserved name": declare(broker, "amq.mine"),
        "delete": broker.attempt(lambda c: c.exchange_delete("amq.direct")),
        "declare the default": declare(broker, "", durable=True),
        "declare the default passively": declare(broker, "", passive=True),
        "delete the default": broker.attempt(lambda c: c.exchange_delete("")),
        "bind a queue to the default": broker.attempt(lambda c: c.queue_bind(queue, "", "k")),
        "unbind a queue from the default": broker.attempt(lambda c: c.queue_unbind(queue, "", queue)),
        "the default as source": broker.attempt(lambda c: c.exchange_bind(exchange, "", "k")),
        "the default as destination": broker.attempt(lambda c: c.exchange_bind("", exchange, "k")),
    }


def test_delete(broker):
    exchange = broker.exchange()
    broker.bound("q", exchange, "k")
    return {
        "if unused, with a binding": broker.attempt(lambda c: c.exchange_delete(exchange, if_unused=True)),
        "with a binding": broker.attempt(lambda c: c.exchange_delete(exchange)),
        "unknown": broker.attempt(lambda c: c.exchange_delete(exchange)),
        "publish to its successor": broker.publish(broker.exchange(), "k"),
        "if unused": broker.attempt(lambda c: c.exchange_delete(exchange, if_unused=True)),
    }


def test_auto_delete(broker):
    exchange, upstream = broker.exchange(auto_delete=True), broker.exchange("upstream", auto_delete=True)
    seen = {"exists before a binding": broker.has_exchange(exchange)}
    broker.own.exchange_bind(exchange, upstream, "k")
    first, second = broker.bound("q1", exchange, "k"), broker.bound("q2", exchange, "k")
    broker.own.queue_unbind(first, exchange, "k")
    seen["exists with one binding left"] = broker.has_exchange(exchange)
    broker.own.queue_delete(second)
    return seen | {
        "exists without its queues": eventually(lambda: broker.has_exchange(exchange), False),
        "its source exists": eventually(lambda: broker.has_exchange(upstream), False),
    }


def test_bindings(broker):
    exchange, none = broker.exchange(), broker.name("none")
    queue = broker.bound("q", exchange, "k")
    seen = {
        "unknown queue": broker.attempt(lambda c: c.queue_bind(none, exchange, "k")),
        "unknown exchange": broker.attempt(lambda c: c.queue_bind(queue, none, "k")),
        "unknown source": broker.attempt(lambda c: c.exchange_bind(exchange, none, "k")),
        "unknown destination": broker.attempt(lambda c: c.exchange_bind(none, exchange, "k")),
        "unbind an unknown key": broker.attempt(lambda c: c.queue_unbind(queue, exchange, "other")),
        "unbind an unknown queue": broker.attempt(lambda c: c.queue_unbind(none, exchange, "k")),
        "unbind an unknown exchange": broker.attempt(lambda c: c.queue_unbind(queue, none, "k")),
    }
    broker.own.queue_bind(queue, exchange, "k")
    broker.own.queue_bind(queue, exchange, "k", {"a": 1, "b": 2})
    broker.publish(exchange, "k")
    seen["copies with three binds"] = broker.drain(queue)
    broker.own.queue_unbind(queue, exchange, "k")
    seen["with the arguments left"] = broker.publish(exchange, "k")
    broker.own.queue_unbind(queue, exchange, "k", {"b": 2, "a": 1})
    return seen | {"with none left": broker.publish(exchange, "k")}


def test_direct(broker):
    exchange = broker.exchange()
    keys = {"one": "k", "same key": "k", "pattern": "*", "empty": ""}
    queues = {label: broker.bound(label, exchange, key) for label, key in keys.items()}
    outcomes = [broker.publish(exchange, key, f"<{key}>") for key in ("k", "K", "*", "")]
    return {"outcomes": outcomes} | {label: broker.drain(queue) for label, queue in queues.items()}


def test_fanout(broker):
    exchange = broker.exchange(kind="fanout")
    seen = {"unbound": broker.publish(exchange, "")}
    first, second = broker.bound("q1", exchange, "a"), broker.bound("q2", exchange)
    broker.publish(exchange, "other")
    method = broker.drain(first)[0].method
    return seen | {"exchange and key": (method.exchange, method.routing_key), "second": broker.drain(second)}


def test_topic(broker):
    exchange = broker.exchange(kind="topic")
    patterns = ["#", "*", "", "a", "a.*", "a.#", "#.c", "*.b.*", "a.#.c", "#.#", "#.*", "*.*", "a.*.#", "a*", "a..c"]
    queues = {pattern: broker.bound(f"q{at}", exchange, pattern) for at, pattern in enumerate(patterns)}
    for key in ("", "a", "ab", "a*", "a.b", "a.c", "a.b.c", "a.b.b.c", "a..c", "a.", ".", "c", "*", "#"):
        broker.publish(exchange, key, f"<{key}>")
    return {f"<{pattern}>": broker.drain(queue) for pattern, queue in queues.items()}


def test_headers(broker):
    exchange = broker.exchange(kind="headers")
    bindings = {
        "default": {"a": 1, "b": "x"},
        "all": {"x-match": "all", "a": 1, "b": "x"},
        "any": {"x-match": "any", "a": 1, "b": "x"},
        "all of none": {"x-match": "all"},
        "any of none": {"x-match": "any"},
        "void": {"a": None},
        "x- is ignored": {"x-match": "all", "a": 1, "x-c": 1},
        "all-with-x": {"x-match": "all-with-x", "a": 1, "x-c": 1},
        "any-with-x": {"x-match": "any-with-x", "b": "x", "x-c": 1},
    }
    queues = {label: broker.bound(label, exchange, "", arguments) for label, arguments in bindings.items()}
    messages = {
        "none": None,
        "a": {"a": 1},
        "b": {"b": "x"},
        "ab": {"a": 1, "b": "x"},
        "a2": {"a": 2},
        "a-as-text": {"a": "1"},
    }
    for body, headers in (messages | {"ac": {"a": 1, "x-c": 1}}).items():
        broker.publish(exchange, "ignored", body, headers=headers)
    return {label: broker.drain(queue) for label, queue in queues.items()} | {
        "invalid x-match": broker.attempt(lambda c: c.queue_bind(queues["all"], exchange, "", {"x-match": "some"})),
    }


def test_exchange_bindings(broker):
    source, middle = broker.exchange("source", "topic"), broker.exchange("middle", "fanout", internal=True)
    broker.own.exchange_bind(middle, source, "a.*")
    broker.own.exchange_bind(source, middle)
    broker.own.exchange_bind(source, source, "#")
    queue = broker.bound("q", middle)
    broker.own.queue_bind(queue, source, "a.b")
    seen = {"outcomes": [broker.publish(source, key, key) for key in ("a.b", "a.c", "b")]}
    messages = broker.drain(queue)
    seen |= {"with a cycle and two paths": messages, "exchange": messages[-1].method.exchange}
    seen["publish to an internal one"] = broker.attempt(lambda c: c.basic_publish(middle, "", "m"))
    broker.own.exchange_unbind(middle, source, "a.*")
    return seen | {"after the unbind": broker.publish(source, "a.c")}


def test_alternate(broker):
    last = broker.exchange("last", arguments={"alternate-exchange": broker.name("x")})
    second = broker.exchange("second", arguments={"alternate-exchange": last})
    exchange = broker.exchange(arguments={"alternate-exchange": second})
    queues = [broker.bound("q1", exchange, "a"), broker.bound("q2", second, "b"), broker.bound("q3", last, "c")]
    broker.own.queue_bind(queues[1], second, "a")
    seen = {"outcomes": [broker.publish(exchange, key, key) for key in "abcd"]}
    messages = [broker.drain(queue) for queue in queues]
    seen |= {"messages": messages, "exchange": messages[-1][0].method.exchange}
    broker.own.exchange_bind(broker.exchange("unbound"), exchange, "b")
    return seen | {
        "key bound to an exchange without queues": broker.publish(exchange, "b"),
        "unknown alternate": broker.publish(
            broker.exchange("y", arguments={"alternate-exchange": broker.name("none")}), "k"
        ),
    }


def test_cc_and_bcc(broker):
    exchange = broker.exchange()
    queues = {key: broker.bound(key, exchange, key) for key in "abc"}
    broker.publish(exchange, "a", headers={"CC": ["a", "b"], "BCC": ["c"], "other": 1})
    seen = {
        key: [(m.method.routing_key, m.properties.headers) for m in broker.drain(queue)]
        for key, queue in queues.items()
    }
    return seen | {
        "only BCC is routed": broker.publish("", broker.name("none"), headers={"BCC": [queues["c"]]}),
        "its headers": [m.properties.headers for m in broker.drain(queues["c"])],
        "text as CC": broker.attempt(lambda _: broker.publish(exchange, "a", headers={"CC": "b"}), broker.own),
    }


def test_delayed_message(broker):
    """RabbitMQ needs a plugin for this type."""

    def use(channel):
        channel.exchange_declare(exchange, "x-delayed-message", arguments={"x-delayed-type": "direct"})
        queue = broker.bound("q", exchange, "k")
        for body, delay in (("late", 3_600_000), ("soon", 100)):
            broker.publish(exchange, "k", body, headers={"x-delay": delay})
        return broker.drain(queue, 1)

    exchange = broker.name("x")
    return {"delivered": broker.attempt(use)}
