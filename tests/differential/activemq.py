"""Programs whose clients of STOMP and AMQP 1.0 share queues and topics, and their driver."""

import itertools
import os
from typing import Any

from amqp10_client import Amqp10Client
from grammar import REPEAT, Grammar, Operation
from hypothesis import strategies as st
from intended import OLDEST_DELIVERY
from jms_client import Client, Subscriber
from lockstep import Driver, Server, columns
from program import parse
from stomp_client import StompClient


def sentence(template: str, *choices: list[str] | st.SearchStrategy[str]) -> st.SearchStrategy[str]:
    return st.builds(template.format, *(st.sampled_from(part) if isinstance(part, list) else part for part in choices))


NUMBERS = ["0", "1", "4", "7", "-1", "7.0", "7e0", "7L", "0x7", "07"]
NUMERIC = ["n", "n", "JMSPriority", "JMSXDeliveryCount", "absent"]
TEXTUAL = ["s", "s", "JMSType", "JMSCorrelationID", "absent"]
COMPARISONS = ["=", "<>", "<", ">="]
NOT = ["", "NOT "]
CONDITION = st.one_of(
    sentence("{} {} {}", NUMERIC, COMPARISONS, NUMBERS),
    sentence("{} {} 2 {} {}", NUMERIC, list("+-*/%"), COMPARISONS, NUMBERS),
    sentence("{} {}BETWEEN {} AND {}", NUMERIC, NOT, NUMBERS, NUMBERS),
    sentence("{} {} '{}'", TEXTUAL, ["=", "<>"], ["ab", "b", ""]),
    sentence("{} {}LIKE '{}'", TEXTUAL, NOT, ["a%", "_", "%"]),
    sentence("{} {}IN ('ab', 'c')", TEXTUAL, NOT),
    sentence("{} IS {}NULL", NUMERIC + TEXTUAL, NOT),
    sentence("{} = {}", ["b", "JMSRedelivered"], ["TRUE", "FALSE"]),
)
SELECTOR = CONDITION | sentence("{}({} {} {})", NOT, CONDITION, ["AND", "OR"], CONDITION)

CLIENT = ["stomp1", "stomp1", "stomp2", "amqp1", "amqp1", "amqp2"]
DESTINATION = ["queue/q", "queue/q", "queue/q", "topic/t.a", "topic/t.a"]
FIELDS = ["redelivered", "priority", "identity", "properties", "correlation", "type", "expires"]
YES = [True]

GRAMMAR = Grammar(
    opening=[Operation("watch", 1, FIELDS)],
    body=[
        Operation(
            "send",
            10,
            CLIENT,
            [*DESTINATION, "topic/t.a.b"],
            count=[2, 3, 12],
            size=[100_000, 5_000_000],
            priority=[None, 0, 9],
            properties=[{"n": 7}, {"n": 1, "s": "ab"}, {"s": "b", "b": True}, {"n": 4.5, "s": "a:ü"}],
            correlation=["ab"],
            type=["ab", "b"],
            group=["g", "h"],
            expires=["past", "future"],
        ),
        Operation(
            "subscribe",
            6,
            CLIENT,
            [*DESTINATION, "topic/t.*", "topic/t.>"],
            prefetch=[1, 2],
            selector=SELECTOR,
            ack=["auto", "client"],
            durable=YES,
        ),
        Operation("settle", 6, ["accept", "accept", "accept", "release", "fail", "reject"], index=[1, 2, -1]),
        Operation("credit", 2, range(3), [1, 3]),
        Operation("unsubscribe", 2, range(3), remove=YES),
        Operation("reconnect", 2, CLIENT, abruptly=YES),
        Operation("begin", 2, CLIENT),
        Operation("end", 3, ["commit", "commit", "abort"]),
        Operation("disconnect_all", 1, restart=YES),
        REPEAT,
    ],
    closing=parse("end('commit'); disconnect_all(); drain()"),
    undefined=[
        # ActiveMQ drops the connection at STOMP's ACK or NACK of a message whose id a client of AMQP has chosen.
        [r"watch\('identity", r"send\('amqp", r"subscribe\('stomp"],
        # ActiveMQ does not mark all messages that it repeats to a durable subscriber, or after a link was closed.
        [r"watch\('redelivered", r"subscribe.*topic.*durable|unsubscribe"],
        # ActiveMQ does not always add a lost connection to the failures that a consumer has reported.
        [r"watch\('redelivered", r"settle\('fail", r"reconnect.*abruptly"],
        # ActiveMQ keeps no order between the topics of a durable subscription.
        [r"subscribe.*topic/t\.>.*durable", r"send.*topic/t\.a\.b", r"send.*topic/t\.a'"],
        # ActiveMQ does not read the decimal number in a header of STOMP if the selector has an integer.
        [r"send\('stomp.*4\.5", r"subscribe.*selector=.*\bn\b"],
        # ActiveMQ refuses a message of STOMP if the selector of a subscriber computes with one of its headers.
        [r"send\('stomp.*'n'", r"subscribe.*selector=.*\bn [-+*/%] 2"],
        # ActiveMQ stops delivering to a durable subscriber that holds about 10 MB.
        [r"subscribe.*topic.*durable", r"(?s:(send[^)]*topic[^)]*size=5000000.*?){3})"],
        # These only cost time.
        [r"send.*count=12, size|send.*count.*size=5000000"],
        [r"send.*size=5000000", r"repeat"],
    ],
)


def original_ports() -> dict[str, int]:
    return {"amqp": int(os.environ["AMQP_PORT"]), "stomp": int(os.environ["ACTIVEMQ_STOMP_PORT"])}


class Run(Driver):
    def __init__(self, server: Server, prefix: str) -> None:
        self._server = server
        self._prefix = prefix
        self._clients: dict[str, Client] = {}
        self._subscribers: list[Subscriber] = []
        self._fields = ["body", "size"]
        self._numbers = itertools.count(1)
        self._has_priorities = False
        self._uncounted_returns = 0

        # In Weir, the protocol that first uses a queue decides its kind. That of JMS is like ActiveMQ's.
        self._client("amqp1").sender(self._address("queue/q"))

    def _address(self, destination: str) -> str:
        return destination.replace("/", f"/{self._prefix}")

    def _client(self, name: str) -> Client:
        if name not in self._clients or not self._clients[name].is_open:
            protocol = name[:-1]
            connect = {"stomp": StompClient, "amqp": Amqp10Client}[protocol]
            self._clients[name] = connect(self._server.ports[protocol], self._prefix + name)
        return self._clients[name]

    def _open_clients(self) -> list[Client]:
        return [client for _, client in sorted(self._clients.items()) if client.is_open]

    def _disconnect(self, client: Client, abruptly: bool) -> None:
        # ActiveMQ counts a failure for each of these messages, in AMQP also for those that wait for credit.
        is_amqp = isinstance(client, Amqp10Client)
        if not abruptly and any(is_amqp or subscriber.held for subscriber in client.subscribers):
            self._uncounted_returns += 2 if is_amqp else 1
        client.disconnect(abruptly)

    def _active(self) -> list[Subscriber]:
        return [subscriber for client in self._open_clients() for subscriber in client.subscribers]

    def observe(self) -> dict[str, Any]:
        for client in self._open_clients():
            if client.subscribers:
                client.synchronize()

        observed = {}
        first_ids: dict[tuple[str, str], Any] = {}
        for subscriber in self._subscribers:
            messages = []
            for message in subscriber.received:
                # Each broker has its own ids. What counts is whether a message keeps its id within a protocol.
                first_id = first_ids.setdefault((subscriber.client[:-1], message["body"]), message["id"])
                identity = message["id"] and ("same" if message["id"] == first_id else "changed")
                messages.append({name: (message | {"identity": identity})[name] for name in self._fields})
            kind = subscriber.destination.partition("/")[0]
            observed[f"{subscriber.client[:-1]}-{kind} subscriber {subscriber.id}"] = columns(messages)
        return observed | {"subscribers": [subscriber.id for subscriber in self._active()]}

    def is_comparable(self) -> bool:
        # Weir marks the messages of a STOMP client that has closed, which hides one return.
        if self._uncounted_returns > 1 and "redelivered" in self._fields:
            return False

        deliveries = sum(len(subscriber.received) for subscriber in self._subscribers)
        return not self._has_priorities or deliveries < OLDEST_DELIVERY

    def close(self) -> None:
        while self._active():
            self.unsubscribe(0, remove=True)
        self.disconnect_all()

    def watch(self, field: str) -> None:
        """Compares one more field of each delivery. With all at once, one wrong field would end every program."""
        self._fields.append(field)

    def send(self, client: str, destination: str, count: int = 1, size: int = 0, **fields: Any) -> list[str]:
        self._has_priorities |= fields.get("priority") is not None
        fields["has_id"] = "identity" in self._fields
        bodies = [f"m{next(self._numbers)}".encode().ljust(size) for _ in range(count)]
        return [self._client(client).send(self._address(destination), body, fields) for body in bodies]

    def subscribe(self, client: str, destination: str, **options: Any) -> str | None:
        if destination.startswith("queue"):
            options.pop("durable", None)
            # Among the consumers of a queue, a broker may choose freely.
            if any(other.destination == destination for other in self._active()):
                return None
            # ActiveMQ reorders returned messages if the next consumer returns only some of them.
            if any(other.destination == destination and other.held for other in self._subscribers):
                options.pop("prefetch", None)
                options.pop("selector", None)
            # It also puts returned messages before older ones that a selector has skipped.
            if "selector" in options:
                options["ack"] = "auto"
        if "durable" in options and any(other.is_durable for other in self._client(client).subscribers):
            return None

        subscriber = Subscriber(str(len(self._subscribers)), client, destination, options)
        self._subscribers.append(subscriber)
        return self._client(client).subscribe(self._address(destination), subscriber)

    def unsubscribe(self, index: int, remove: bool = False) -> str | None:
        if not (active := self._active()):
            return None
        subscriber = active[index % len(active)]
        return self._client(subscriber.client).unsubscribe(subscriber, remove)

    def credit(self, index: int, count: int) -> None:
        if active := [subscriber for subscriber in self._active() if subscriber.client.startswith("amqp")]:
            subscriber = active[index % len(active)]
            self._client(subscriber.client).grant_credit(subscriber, count)

    def settle(self, outcome: str, index: int = 0) -> str | None:
        held = [(subscriber, position) for subscriber in self._active() for position in range(len(subscriber.held))]
        if not held:
            return None
        subscriber, position = held[index % len(held)]
        return self._client(subscriber.client).settle(subscriber, position, outcome)

    def begin(self, client: str) -> str | None:
        return None if self._client(client).transaction else self._client(client).begin()

    def end(self, decision: str) -> str | None:
        return next((client.end(decision) for client in self._open_clients() if client.transaction), None)

    def reconnect(self, client: str, abruptly: bool = False) -> list[str | None]:
        """Restarts an application, which subscribes as it did before."""
        subscribers = list(self._client(client).subscribers)
        self._disconnect(self._client(client), abruptly)
        return [self.subscribe(client, subscriber.destination, **subscriber.options) for subscriber in subscribers]

    def disconnect_all(self, restart: bool = False) -> None:
        for client in self._open_clients():
            self._disconnect(client, abruptly=False)
        if restart:
            self._server.restart()

    def drain(self) -> list[str | None]:
        answers = [self.subscribe("amqp1", "queue/q", ack="auto")]
        for client, last in {each.client: each for each in self._subscribers if each.is_durable}.items():
            answers.append(self.subscribe(client, last.destination, **last.options | {"prefetch": 500}))
        return answers
