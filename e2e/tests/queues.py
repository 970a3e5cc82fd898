"""The clients of queues.rs. The argument names a step, and the working folder has `ca.crt`."""

import base64
import contextlib
import itertools
import json
import os
import queue
import ssl
import sys
import threading
import time
import warnings
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPSConnection
from typing import Any

import pika
import stomp
import zmq
from pika.exceptions import AMQPError
from proton import Message, ProtonException, SSLDomain
from proton.utils import BlockingConnection
from stomp.adapter.ws import WSStompConnection
from stomp.exception import StompException
from websocket import WebSocketException
from zmq.utils.monitor import recv_monitor_message

HOST = "default.weir.svc"
NAMESPACE = "shop"
USER = (os.environ["WEIR_USER"], os.environ["WEIR_PASSWORD"])
TOKEN = ("token", os.environ["WEIR_TOKEN"])
PATIENCE = 60
FAILURES = (OSError, AMQPError, ProtonException, StompException, WebSocketException)


class Amqp10:
    def __init__(self, login=USER):
        tls = SSLDomain(SSLDomain.MODE_CLIENT)
        tls.set_trusted_ca_db("ca.crt")
        tls.set_peer_authentication(SSLDomain.VERIFY_PEER_NAME)
        options = {"user": login[0], "password": login[1], "allowed_mechs": "PLAIN", "sni": HOST}
        url, host = f"amqps://{HOST}:5672", f"vhost:{NAMESPACE}"
        self.connection = BlockingConnection(url, PATIENCE, ssl_domain=tls, virtual_host=host, **options)
        self.senders = {}

    def send(self, name, body):
        if name not in self.senders:
            self.senders[name] = self.connection.create_sender(name)
        self.senders[name].send(Message(body.encode(), inferred=True, durable=True))

    def subscribe(self, name):
        self.receiver = self.connection.create_receiver(name, credit=100)

    def receive(self):
        message = self.receiver.receive()  # it owns the memory of a binary body
        if self.receiver.fetcher.unsettled:
            self.receiver.accept()
        return message.body if isinstance(message.body, str) else bytes(message.body).decode()

    def close(self):
        self.connection.close()


class Amqp091:
    def __init__(self, login=USER, vhost=NAMESPACE):
        tls = pika.SSLOptions(ssl.create_default_context(cafile="ca.crt"), HOST)
        options = {"ssl_options": tls, "socket_timeout": PATIENCE, "stack_timeout": PATIENCE}
        parameters = pika.ConnectionParameters(HOST, 5672, vhost, pika.PlainCredentials(*login), **options)
        self.connection = pika.BlockingConnection(parameters)
        self.channel = self.connection.channel()
        self.channel.confirm_delivery()

    def send(self, name, body):
        self.channel.basic_publish("", name, body, mandatory=True)

    def subscribe(self, name):
        self.deliveries = self.channel.consume(name, inactivity_timeout=PATIENCE)

    def receive(self):
        delivery, _, body = next(self.deliveries)
        assert delivery, "no message has arrived"
        self.channel.basic_ack(delivery.delivery_tag)
        return body.decode()

    def close(self):
        self.connection.close()


class Stomp(stomp.ConnectionListener):
    def __init__(self, login=USER, port=61613, kind=stomp.Connection12, **options):
        self.frames = queue.Queue()
        # Over TLS, stomp.py 9 notices a closed socket only through heartbeats.
        options["heartbeats"] = (10000, 10000)
        self.connection = kind([(HOST, port)], vhost=f"vhost:{NAMESPACE}", reconnect_attempts_max=1, **options)
        self.connection.set_ssl([(HOST, port)], ca_certs="ca.crt")
        self.connection.set_listener("", self)
        self.connection.connect(*login)
        self.expect("CONNECTED")

    def on_message(self, frame):
        self.frames.put(frame)

    on_connected = on_receipt = on_error = on_message

    def on_disconnected(self):
        self.frames.put(None)

    def expect(self, command):
        frame = self.frames.get(timeout=PATIENCE)
        if frame is None or frame.cmd == "ERROR":
            raise ConnectionError(f"{frame.headers['message']}: {frame.body}" if frame else "lost")
        assert frame.cmd == command, frame
        return frame

    def send(self, name, body, kind="queue"):
        self.connection.send(f"/{kind}/{name}", body, receipt="sent")
        self.expect("RECEIPT")

    def subscribe(self, name):
        self.connection.subscribe(f"/queue/{name}", "1", "client-individual")

    def receive(self):
        frame = self.expect("MESSAGE")
        self.connection.ack(frame.headers["ack"])
        return frame.body

    def close(self):
        self.connection.disconnect()


class WebSocket(Stomp):
    def __init__(self, login=TOKEN):
        super().__init__(login, 7423, WSStompConnection, ws_path="/ws", header=["Sec-WebSocket-Protocol: v12.stomp"])


class Zmtp:
    """Its port serves the queue `jobs`, and no other."""

    def __init__(self, login=USER):
        self.login, self.context = login, zmq.Context()
        self.push = self.connect(zmq.PUSH)

    def connect(self, kind):
        peer = self.context.socket(kind)
        peer.plain_username, peer.plain_password = (part.encode() for part in self.login)
        peer.rcvtimeo = peer.sndtimeo = PATIENCE * 1000
        ends = zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_HANDSHAKE_FAILED_AUTH | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL
        with peer.get_monitor_socket(ends) as monitor:
            peer.connect(f"tcp://{HOST}:5555")
            assert monitor.poll(PATIENCE * 1000), "the handshake has not ended"
            event = recv_monitor_message(monitor)["event"]
            peer.disable_monitor()
        if event != zmq.EVENT_HANDSHAKE_SUCCEEDED:
            self.close()
            raise ConnectionError("the handshake has failed")
        return peer

    def send(self, _, body):
        self.push.send_string(body)

    def subscribe(self, _):
        self.pull = self.connect(zmq.PULL)

    def receive(self):
        return self.pull.recv_string()

    def close(self):
        self.context.destroy(linger=0)


CONFIRMING = [Amqp10, Amqp091, Stomp, WebSocket]


def each_protocol_reaches_each():
    # ZMTP receives last, because a broker may still send to a socket that was just closed.
    kinds = [*CONFIRMING, Zmtp]
    with contextlib.ExitStack() as stack:
        senders = [stack.enter_context(contextlib.closing(kind())) for kind in kinds]
        for kind in kinds:
            bodies = [f"from {type(sender).__name__} to {kind.__name__}" for sender in senders]
            for sender, body in zip(senders, bodies, strict=True):
                sender.send("jobs", body)
            with contextlib.closing(kind()) as receiver:
                receiver.subscribe("jobs")
                received = [receiver.receive() for _ in bodies]
            assert sorted(received) == sorted(bodies), received


def undeclared_destinations_work():
    with contextlib.closing(Stomp()) as sender:
        for source, kind, name in [("invoices", "queue", "invoices"), ("topic://prices.*", "topic", "prices.tea")]:
            with contextlib.closing(Amqp10()) as receiver:
                receiver.subscribe(source)
                sender.send(name, kind, kind)
                assert receiver.receive() == kind


def management(method: str, path: str, status: int = 200, login: tuple[str, str] | None = USER) -> Any:
    """Calls the management API, checks the status, and returns the body."""
    headers = {"Authorization": "Basic " + base64.b64encode(":".join(login).encode()).decode()} if login else {}
    tls = ssl.create_default_context(cafile="ca.crt")
    with contextlib.closing(HTTPSConnection(HOST, 15672, timeout=PATIENCE, context=tls)) as connection:
        connection.request(method, f"/api/{path}", headers=headers)
        response = connection.getresponse()
        body = response.read()

    assert response.status == status, (method, path, response.status, body)
    return json.loads(body) if body else None


def the_management_api_counts_and_purges() -> None:
    with contextlib.closing(Amqp091()) as sender:
        for body in ["one", "two"]:
            sender.send("orders", body)

    for login in [USER, TOKEN]:
        queues = management("GET", f"queues/{NAMESPACE}?columns=name,messages", login=login)
        assert {"name": "orders", "messages": 2} in queues, queues

    management("DELETE", f"queues/{NAMESPACE}/jobs/contents", 403)  # the user lacks Seek
    management("DELETE", f"queues/{NAMESPACE}/orders/contents", 204)
    assert management("GET", f"queues/{NAMESPACE}/orders")["messages"] == 0


def imported_definitions_work() -> None:
    """An application of `queues.json`, whose dead letters depend on a policy."""
    with contextlib.closing(Amqp091(vhost="/prod")) as client:
        channel = client.channel
        channel.exchange_declare("events", "topic", durable=True)
        channel.queue_declare("Orders_EU", durable=True, arguments={"x-max-priority": 5})
        client.subscribe("parked")

        for body in ["displaced", "rejected"]:
            channel.basic_publish("events", "order.paid", body, mandatory=True)
        assert client.receive() == "displaced"

        delivery, _, _ = channel.basic_get("Orders_EU")
        channel.basic_reject(delivery.delivery_tag, requeue=False)
        assert client.receive() == "rejected"

    assert management("GET", "queues/%2Fprod/Orders_EU")["policy"] == "dlx"
    assert management("GET", "queues/%2Fprod/parked")["type"] == "quorum"


def wrong_passwords_are_refused():
    wrong = (USER[0], "wrong")
    management("GET", "overview", 401, wrong)
    management("GET", "overview", 401, None)

    for kind, login, refusal in [
        (WebSocket, USER, "Bad CONNECT"),  # the chart's HTTP listener accepts no passwords
        (Amqp10, wrong, "amqp:unauthorized-access"),
        (Amqp091, wrong, "ACCESS_REFUSED"),
        (Stomp, wrong, "Bad CONNECT"),
        (Zmtp, wrong, "the handshake has failed"),
    ]:
        try:
            kind(login).close()
        except FAILURES as error:
            assert refusal in repr(error), (kind, error)
        else:
            raise AssertionError(f"{kind.__name__} has logged in")


def produce(kind, started, stop):
    """Sends until `stop` is set and one more message is confirmed. Returns the confirmed bodies."""
    confirmed, connections, numbers, confirmed_at = set(), 0, itertools.count(), time.monotonic()
    while True:
        try:
            with contextlib.closing(kind()) as client:
                connections += 1
                while True:
                    is_last, body = stop.wait(0.1), f"{kind.__name__} {next(numbers)}"
                    client.send("orders", body)
                    confirmed.add(body)
                    confirmed_at = time.monotonic()
                    started.set()
                    if is_last:
                        sys.stderr.write(f"{kind.__name__}: {len(confirmed)} confirmed, {connections} connections\n")
                        assert connections > 1, f"{kind.__name__} has never lost its broker"
                        return confirmed
        except FAILURES:
            if time.monotonic() - confirmed_at > 2 * PATIENCE:
                raise
            time.sleep(0.2)


def confirmed_messages_survive():
    """Prints a line when all clients are connected, and sends until its input ends."""
    stop, started = threading.Event(), {kind: threading.Event() for kind in CONFIRMING}
    with contextlib.closing(Zmtp()) as sockets, ThreadPoolExecutor(len(started)) as pool:
        sockets.subscribe("jobs")
        producers = [pool.submit(produce, kind, event, stop) for kind, event in started.items()]
        if all(event.wait(PATIENCE) for event in started.values()):
            print("connected", flush=True)
            sys.stdin.read()
        stop.set()
        missing = set().union(*(producer.result() for producer in producers))
        # libzmq has connected again by itself
        sockets.send("jobs", "afterwards")
        assert sockets.receive() == "afterwards"
    with contextlib.closing(Amqp10()) as receiver:
        receiver.subscribe("orders")
        try:
            while missing:
                missing.discard(receiver.receive())
        except ProtonException as error:
            raise AssertionError(f"confirmed, but not received: {sorted(missing)}") from error


if __name__ == "__main__":
    warnings.filterwarnings("ignore", "BlockingConnection is deprecated")  # the manual uses it
    globals()[sys.argv[1]]()
