"""Clients of AMQP 0-9-1, AMQP 1.0 and STOMP with the same methods, for the rules that hold in all three.

An address is `/queue/NAME` or `/topic/KEY`. Each refusal, and the end of a connection, raises `RefusedError`.
"""

import contextlib
import socket
import ssl
from collections.abc import Iterator
from typing import Any, NamedTuple

import pika
from proton import Delivery, Message, ProtonException, SSLDomain, Timeout
from proton.utils import BlockingConnection
from test_frames import DECLARE, DISCHARGE, TRANSACTIONAL, of
from test_security import Coordinator
from weir_harness import PATIENCE, port_of, unique, until


class RefusedError(Exception):
    pass


class Login(NamedTuple):
    user: str
    password: str
    ca: str


@contextlib.contextmanager
def refusals() -> Iterator[None]:
    try:
        yield
    except Timeout:
        raise
    except (pika.exceptions.AMQPError, ProtonException) as error:
        raise RefusedError(f"{error!r}: {error}") from error


class Amqp:
    def __init__(self, broker: dict, login: Login | None = None) -> None:
        options = pika.ConnectionParameters("127.0.0.1", port_of(broker["amqp"]))
        if login:
            options.credentials = pika.PlainCredentials(login.user, login.password)
            options.ssl_options = pika.SSLOptions(ssl.create_default_context(cafile=login.ca), "localhost")
        self.connection = pika.BlockingConnection(options)
        self.channel = self.connection.channel()
        self.channel.confirm_delivery()
        self.received: list[tuple | None] = []

    def begin(self) -> None:
        self.channel = self.connection.channel()
        self.channel.tx_select()

    @refusals()
    def send(self, address: str, body: str) -> None:
        _, kind, name = address.split("/")
        self.channel.basic_publish("amq.topic" if kind == "topic" else "", name, body)
        self.channel.basic_qos()  # a publish in a transaction has no answer of its own

    @refusals()
    def subscribe(self, address: str) -> None:
        _, kind, name = address.split("/")
        queue = name
        if kind == "topic":
            queue = self.channel.queue_declare("", exclusive=True).method.queue
            self.channel.queue_bind(queue, "amq.topic", name)
        self.channel.add_on_cancel_callback(lambda _: self.received.append(None))
        self.channel.basic_consume(queue, lambda *delivery: self.received.append(delivery))

    @refusals()
    def take(self) -> str:
        until(lambda: self.received or self.connection.process_data_events())
        delivery = self.received.pop(0)
        if delivery is None:
            raise RefusedError("the queue was deleted")
        self.channel.basic_ack(delivery[1].delivery_tag)
        return delivery[3].decode()

    @refusals()
    def commit(self) -> None:
        self.channel.tx_commit()

    @refusals()
    def close(self) -> None:
        self.connection.close()


class Amqp10:
    def __init__(self, broker: dict, login: Login | None = None) -> None:
        url, options = broker["amqp"], {}
        if login:
            tls = SSLDomain(SSLDomain.MODE_CLIENT)
            tls.set_trusted_ca_db(login.ca)
            tls.set_peer_authentication(SSLDomain.VERIFY_PEER)
            url = f"amqps://{url}"
            options = {"ssl_domain": tls, "user": login.user, "password": login.password, "allowed_mechs": "PLAIN"}
        self.connection = BlockingConnection(url, PATIENCE, **options)
        self.relay = self.connection.create_sender(None)
        self.transaction: bytes | None = None

    def begin(self) -> None:
        self.control = self.connection.create_sender(None, name=unique(), options=Coordinator())
        self.transaction = bytes(self.control.send(Message(of(DECLARE))).remote.data[0])

    def check(self, delivery: Delivery) -> None:
        self.connection.wait(lambda: delivery.remote_state)
        if delivery.remote.condition:
            raise RefusedError(str(delivery.remote.condition))

    @refusals()
    def send(self, address: str, body: str) -> None:
        delivery = self.relay.link.send(Message(body.encode(), address=address, inferred=True))
        if self.transaction:
            delivery.local.data = [self.transaction]
            delivery.update(TRANSACTIONAL)
        self.check(delivery)

    @refusals()
    def subscribe(self, address: str) -> None:
        self.receiver = self.connection.create_receiver(address, name=unique())

    @refusals()
    def take(self) -> str:
        message = self.receiver.receive()
        if self.transaction:
            self.receiver.fetcher.unsettled[0].local.data = [self.transaction, of(int(Delivery.ACCEPTED))]
        self.receiver.settle(TRANSACTIONAL if self.transaction else Delivery.ACCEPTED)
        self.connection.create_sender(None, name=unique())  # Proton could send a commit before the disposition
        return bytes(message.body).decode()

    @refusals()
    def commit(self) -> None:
        self.check(self.control.link.send(Message(of(DISCHARGE, self.transaction, False))))

    @refusals()
    def close(self) -> None:
        self.connection.close()


class Stomp:
    def __init__(self, broker: dict, login: Login | None = None) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port_of(broker["stomp"])), PATIENCE)
        headers = {"accept-version": "1.2"}
        if login:
            tls = ssl.create_default_context(cafile=login.ca)
            self.socket = tls.wrap_socket(self.socket, server_hostname="localhost")
            headers |= {"login": login.user, "passcode": login.password}
        self.unread = b""
        self.received: list[tuple[dict[str, str], str]] = []
        self.transaction: dict[str, str] = {}
        self.call("CONNECT", **headers)

    def read(self) -> str:
        while b"\0" not in self.unread:
            part = self.socket.recv(1 << 20)
            if not part:
                raise RefusedError("closed without an ERROR")
            self.unread += part
        frame, self.unread = self.unread.split(b"\0", 1)
        head, body = frame.decode().lstrip().split("\n\n", 1)
        command, *lines = head.split("\n")
        if command == "ERROR":
            raise RefusedError(body)
        if command == "MESSAGE":
            self.received.append((dict(line.split(":", 1) for line in lines), body))
        return command

    def call(self, command: str, body: str = "", **headers: Any) -> None:
        head = "".join(f"{name}:{value}\n" for name, value in headers.items())
        self.socket.sendall(f"{command}\n{head}receipt:1\n\n{body}\0".encode())
        while self.read() == "MESSAGE":
            pass

    def begin(self) -> None:
        self.transaction = {"transaction": unique()}
        self.call("BEGIN", **self.transaction)

    def send(self, address: str, body: str, **headers: Any) -> None:
        self.call("SEND", body, destination=address, **self.transaction, **headers)

    def subscribe(self, address: str, **headers: Any) -> None:
        self.call("SUBSCRIBE", destination=address, ack="client-individual", **{"id": unique()} | headers)

    def take(self) -> str:
        while not self.received:
            self.read()
        headers, body = self.received.pop(0)
        self.call("ACK", id=headers["ack"], **self.transaction)
        return body

    def commit(self) -> None:
        self.call("COMMIT", **self.transaction)

    def close(self) -> None:
        self.socket.close()


Peer = Amqp | Amqp10 | Stomp
PROTOCOLS = [Amqp, Amqp10, Stomp]
