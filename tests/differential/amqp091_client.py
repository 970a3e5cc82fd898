"""A client of AMQP 0-9-1 without threads or timers, which notes all that it receives."""

import itertools
from collections import Counter
from typing import Any, NamedTuple

import wire
from pika import BasicProperties, spec
from pika.spec import Basic
from probe import Broker

CONSUMER_NUMBERS = itertools.count()


class Refusal(NamedTuple):
    scope: str
    code: int


class Consumer(NamedTuple):
    number: int
    queue: str
    no_ack: bool


class Channel:
    """A connection with one channel. Queues are named without their prefix."""

    def __init__(self, sockets: Broker, port: int, name: str, prefix: str, events: dict[str, list[Any]]) -> None:
        self._wire = wire.opened(sockets, port=port)
        self._name = name
        self._prefix = prefix
        self._events = events
        self._confirmations: list[str | None] = []
        self._settled_in_transaction: dict[int, str] = {}
        self.is_open = True
        self.consumers: dict[str, Consumer] = {}
        # The queue of each unsettled delivery, by its tag.
        self.held: dict[int, str] = {}
        # The tag of the consumer of each delivery that is not from `basic.get`.
        self._consumer_tags: dict[int, str] = {}
        self.call(spec.Tx.Select() if name == "tx" else spec.Confirm.Select())

    def call(self, method: Any) -> Any:
        self._wire.send(method)
        while (answer := self._receive()) is None:
            pass
        return answer

    def _refusal(self, method: Any) -> Refusal | None:
        answer = self.call(method)
        return answer if isinstance(answer, Refusal) else None

    def synchronize(self) -> Refusal | None:
        return self._refusal(spec.Exchange.Declare(exchange="amq.direct", passive=True))

    def _receive(self) -> Any:
        """Reads a method, and returns it if it answers a call."""
        match method := self._wire.receive():
            case str():
                self.is_open = False
                raise ConnectionError(method)
            case spec.Channel.Close():
                self._wire.send(spec.Channel.CloseOk())
                self.disconnect()
                return Refusal("channel", method.reply_code)
            case spec.Connection.Close():
                self.disconnect(abruptly=True)
                return Refusal("connection", method.reply_code)
            case Basic.Deliver():
                queue = method.consumer_tag.partition("-")[0]
                self._events[f"delivered from {queue} to {self._name}"].append(self._message(method))
                if queue in self.consumers and not self.consumers[queue].no_ack:
                    self.held[method.delivery_tag] = queue
                    self._consumer_tags[method.delivery_tag] = method.consumer_tag
            case Basic.Return():
                self._events[f"returned to {self._name}"].append(self._message(method))
            case Basic.Cancel():
                queue = method.consumer_tag.partition("-")[0]
                self.consumers.pop(queue, None)
                self._events[f"cancelled at {self._name}"].append({"body": queue})
            case Basic.Ack() | Basic.Nack():
                for index in range(0 if method.multiple else method.delivery_tag - 1, method.delivery_tag):
                    self._confirmations[index] = self._confirmations[index] or method.NAME
            case _:
                return method
        return None

    def _message(self, method: Any) -> dict[str, Any]:
        properties = BasicProperties()
        properties.decode(self._wire.properties)
        body = b"".join(self._wire.body)
        fields = {"body": body.rstrip().decode(), "size": len(body)} | vars(method) | vars(properties)
        fields |= fields.pop("headers") or {}
        return self._comparable(fields)

    def _comparable(self, value: Any) -> Any:
        match value:
            case dict():
                arbitrary = ("consumer_tag", "delivery_tag", "time")
                return {name: self._comparable(field) for name, field in value.items() if name not in arbitrary}
            case list():
                return list(map(self._comparable, value))
            case str():
                return value.replace(self._prefix, "")
        return value

    def publish(self, key: str, bodies: list[bytes], properties: BasicProperties, **fields: Any) -> Any:
        encoded = b"".join(properties.encode())
        self._wire.send(*(wire.publish(key, body, encoded, **fields) for body in bodies))
        if self._name == "tx":
            return self.synchronize()

        self._confirmations += [None] * len(bodies)
        while None in self._confirmations:
            if refusal := self._receive():
                return refusal
        return self._confirmations[-len(bodies) :]

    def consume(self, queue: str, prefetch: int, no_ack: bool = False, **fields: Any) -> Refusal | None:
        self.call(Basic.Qos(prefetch_count=prefetch))
        self.consumers[queue] = Consumer(next(CONSUMER_NUMBERS), queue, no_ack)
        tag = f"{queue}-{self.consumers[queue].number}"
        return self._refusal(Basic.Consume(queue=self._prefix + queue, consumer_tag=tag, no_ack=no_ack, **fields))

    def cancel(self, queue: str) -> Refusal | None:
        consumer = self.consumers.pop(queue, None)
        return consumer and self._refusal(Basic.Cancel(f"{queue}-{consumer.number}"))

    def get(self, queue: str, no_ack: bool) -> Any:
        answer = self.call(Basic.Get(queue=self._prefix + queue, no_ack=no_ack))
        if not isinstance(answer, Basic.GetOk):
            return answer if isinstance(answer, Refusal) else "empty"

        if not no_ack:
            self.held[answer.delivery_tag] = queue
        return self._message(answer)

    def settle(self, tag: int, outcome: str, multiple: bool) -> Refusal | None:
        for settled in [other for other in self.held if other == tag or (multiple and other < tag)]:
            self._settled_in_transaction[settled] = self.held.pop(settled)

        self._wire.send(
            Basic.Ack(tag, multiple) if outcome == "ack" else Basic.Nack(tag, multiple, outcome == "requeue")
        )
        return self.synchronize()

    def end_transaction(self, method: Any) -> Refusal | None:
        if isinstance(method, spec.Tx.Rollback):
            self.held = dict(sorted((self.held | self._settled_in_transaction).items()))
        self._settled_in_transaction.clear()
        return self._refusal(method) or self.synchronize()

    def owed_queues(self) -> Counter[str]:
        """The queues to which messages return if the channel closes, with the number of these messages."""
        return Counter((self.held | self._settled_in_transaction).values())

    def queues_of_several_streams(self) -> set[str]:
        """The owed queues whose messages went to several consumers, or to a consumer and `basic.get`."""
        owed = self.held | self._settled_in_transaction
        streams = {(queue, self._consumer_tags.get(tag)) for tag, queue in owed.items()}
        return {queue for queue, count in Counter(queue for queue, _ in streams).items() if count > 1}

    def requeue_all(self) -> None:
        if self._name == "tx":
            self.end_transaction(spec.Tx.Rollback())
        if self.held:
            self.settle(max(self.held), "requeue", multiple=True)
        if self._name == "tx":
            self.end_transaction(spec.Tx.Commit())

    def disconnect(self, abruptly: bool = False) -> None:
        if self.is_open and not abruptly:
            self.call(wire.method(spec.Connection.Close(200, "", 0, 0), 0))
        self.is_open = False
        self._wire.close()
