"""Short forms of pika's calls, and ways to observe their effects that do not depend on the server's speed."""

import contextlib
import os
import re
import secrets
import time
from collections.abc import Callable
from typing import Any, NamedTuple

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.exceptions import (
    AMQPError,
    ChannelClosedByBroker,
    ConnectionClosedByBroker,
    NackError,
    UnroutableError,
)
from weir_harness import poll

IS_RABBITMQ = os.environ["AGAINST"] == "rabbitmq"
PORT = int(os.environ["AMQP_PORT"])
# Seconds for which a test waits for something that it expects.
PATIENCE = 15
# Seconds for which it then waits for something that it does not expect.
QUIET = 0.15
# Seconds for which it waits for something that only Weir does.
PATIENCE_FOR_WEIR = 1 if IS_RABBITMQ else PATIENCE
QUORUM = {"x-queue-type": "quorum"}


def connect(**parameters: Any) -> pika.BlockingConnection:
    return pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", PORT, **parameters))


def eventually(observe: Callable[[], Any], expected: object) -> Any:
    """Returns the observation once it is the expected one, or the last one."""
    return poll(observe, lambda observed: observed == expected, PATIENCE)


class Message(NamedTuple):
    method: Any
    properties: pika.BasicProperties
    body: bytes

    @property
    def tag(self) -> int:
        return self.method.delivery_tag

    def __repr__(self) -> str:
        return self.body.decode() + ("(redelivered)" if self.method.redelivered else "")


def get(channel: BlockingChannel, queue: str, auto_ack: bool = False) -> Message | None:
    method, properties, body = channel.basic_get(queue, auto_ack)
    return Message(method, properties, body) if method else None


def await_message(channel: BlockingChannel, queue: str, auto_ack: bool = False) -> Message | None:
    return poll(lambda: get(channel, queue, auto_ack), patience=PATIENCE)


def synchronize(channel: BlockingChannel) -> None:
    """Makes a round trip, so that the errors of the channel's earlier methods are raised."""
    channel.exchange_declare("amq.direct", passive=True)


class Consumer:
    def __init__(self, channel: BlockingChannel, queue: str, **options: Any) -> None:
        self.channel = channel
        self._messages: list[Message] = []
        self.tag = channel.basic_consume(queue, lambda _, *parts: self._messages.append(Message(*parts)), **options)

    def take(self, count: int, patience: float = PATIENCE) -> list[Message]:
        """Waits for `count` messages. Returns all that have arrived since the last call, also surplus ones."""
        end = time.monotonic() + patience
        while len(self._messages) < count and time.monotonic() < end:
            self.channel.connection.process_data_events(0.05)
        self.channel.connection.sleep(QUIET)
        taken, self._messages = self._messages, []
        return taken

    def cancel(self) -> None:
        self.channel.basic_cancel(self.tag)


class Broker:
    """The server as one test sees it. Its names have a prefix of their own, which observations omit."""

    def __init__(self) -> None:
        self._prefix = f"t{secrets.token_hex(4)}-"
        self._opened: list[Any] = []
        self._connections: dict[str, pika.BlockingConnection] = {}
        self._own: BlockingChannel | None = None

    def name(self, name: str) -> str:
        return self._prefix + name

    def text(self, value: object) -> str:
        """Renders an observation without the parts that change from run to run."""
        text = (value if isinstance(value, str) else repr(value)).replace(self._prefix, "")
        return re.sub(r"(amq\.gen-|amq\.ctag-|ctag\d+\.|amq\.rabbitmq\.reply-to\.)[\w.+/=%-]+", r"\1*", text)

    def keep(self, connection: Any) -> Any:
        """Closes a connection at the end of the test."""
        self._opened.append(connection)
        return connection

    def connect(self, **parameters: Any) -> pika.BlockingConnection:
        return self.keep(connect(**parameters))

    def channel(self, connection: str = "main") -> BlockingChannel:
        if not (connection in self._connections and self._connections[connection].is_open):
            self._connections[connection] = self.connect()
        return self._connections[connection].channel()

    @property
    def own(self) -> BlockingChannel:
        """The channel of the methods below. It awaits confirmations."""
        if not (self._own and self._own.is_open):
            self._own = self.channel()
            self._own.confirm_delivery()
        return self._own

    def attempt(self, action: Callable[[BlockingChannel], object], channel: BlockingChannel | None = None) -> str:
        """Acts on a new channel. Returns `ok` with the action's result if that is plain, or the server's error."""
        # pika raises the error of a channel again while the other channels of its connection wait for messages.
        channel = channel or self.channel("attempts")
        try:
            result = action(channel)
            synchronize(channel)
        except ChannelClosedByBroker as error:
            return f"channel {error.reply_code} {error.reply_text}"
        except ConnectionClosedByBroker as error:
            return f"connection {error.reply_code} {error.reply_text}"
        channel.close()
        return f"ok {result}" if isinstance(result, int | list | Message) else "ok"

    def queue(self, name: str = "q", arguments: dict[str, Any] | None = None, **flags: bool) -> str:
        """Declares a queue, which is durable unless it is exclusive."""
        flags.setdefault("durable", not flags.get("exclusive"))
        return self.own.queue_declare(self.name(name), arguments=arguments, **flags).method.queue

    def exchange(self, name: str = "x", kind: str = "direct", **options: Any) -> str:
        self.own.exchange_declare(self.name(name), kind, **options)
        return self.name(name)

    def bound(self, name: str, exchange: str, key: str = "", arguments: dict[str, Any] | None = None) -> str:
        """Declares a queue with a binding."""
        queue = self.queue(name)
        self.own.queue_bind(queue, exchange, key, arguments)
        return queue

    def publish(self, exchange: str, key: str, body: str | bytes = "m", **properties: Any) -> str:
        """Publishes a mandatory message, and returns `ack`, `nack` or `returned`."""
        try:
            self.own.basic_publish(exchange, key, body, pika.BasicProperties(**properties), mandatory=True)
        except NackError:
            return "nack"
        except UnroutableError:
            return "returned"
        return "ack"

    def send(self, queue: str, bodies: str, **properties: Any) -> list[str]:
        """Publishes each word to a queue."""
        return [self.publish("", queue, body, **properties) for body in bodies.split()]

    def drain(self, queue: str, count: int = 0) -> list[Message]:
        """Removes all ready messages, and waits for the first `count`."""
        messages = []
        while message := (await_message if len(messages) < count else get)(self.own, queue, True):
            messages.append(message)
        return messages

    def ready(self, queue: str) -> int:
        return self.own.queue_declare(queue, passive=True).method.message_count

    def consumers(self, queue: str) -> int:
        return self.own.queue_declare(queue, passive=True).method.consumer_count

    def has_queue(self, queue: str) -> bool:
        return not self.attempt(lambda c: c.queue_declare(queue, passive=True)).startswith("channel 404")

    def has_exchange(self, exchange: str) -> bool:
        return not self.attempt(lambda c: c.exchange_declare(exchange, passive=True)).startswith("channel 404")

    def close(self) -> None:
        for connection in self._opened:
            with contextlib.suppress(AMQPError):
                connection.close()
