"""Quotas and metrics of STOMP, AMQP 1.0 and ZMTP. All anonymous clients are one principal, and share its quotas."""

import contextlib
import json
import socket
import urllib.request

import pytest
import zmq
from proton import ConnectionException, Message
from proton.utils import BlockingConnection, LinkDetached
from weir_harness import PATIENCE, port_of, unique, until, weir

pytestmark = pytest.mark.differs("the quotas and the metrics are those of Weir")

EXCEEDED = "amqp:resource-limit-exceeded"


class Server:
    """A broker, and clients that stay connected until the test ends."""

    def __init__(self, broker, stack):
        self.broker, self.stack, self.context = broker, stack, zmq.Context()
        stack.callback(self.context.destroy, linger=0)

    def metric(self, name, **labels):
        """The sum of the series that have these labels."""
        with urllib.request.urlopen(f"http://{self.broker['metrics']}/metrics", timeout=PATIENCE) as page:
            lines = [line for line in page.read().decode().splitlines() if line.startswith((name + "{", name + " "))]
        wanted = [f'{label}="{value}"' for label, value in labels.items()]
        return sum(float(line.split()[-1]) for line in lines if all(label in line for label in wanted))

    def connect(self, address):
        peer = self.stack.enter_context(socket.create_connection(("127.0.0.1", port_of(address)), PATIENCE))
        return peer, self.stack.enter_context(peer.makefile("rb"))

    def amqp(self):
        connection = BlockingConnection(self.broker["amqp"], PATIENCE)
        self.stack.callback(connection.close)
        return connection

    def stomp(self, answer="CONNECTED"):
        def call(command, body="", **headers):
            """Returns the command of the next frame, or the header `message` of an ERROR."""
            head = "".join(f"{name}:{value}\n" for name, value in headers.items())
            peer.sendall(f"{command}\n{head}receipt:1\n\n{body}\0".encode())
            command, *lines = b"".join(iter(lambda: frames.read(1) or b"\0", b"\0")).decode().strip().split("\n")
            return next(line[8:] for line in lines if line.startswith("message:")) if command == "ERROR" else command

        peer, frames = self.connect(self.broker["stomp"])
        assert call("CONNECT", **{"accept-version": "1.2"}) == answer
        return call

    def zmtp_answer(self, kind):
        """Returns the name of the command that ends the handshake, or nothing if the connection is closed."""
        peer, answers = self.connect(self.broker["zmtp"]["work"])
        ready = b"\5READY\x0bSocket-Type" + len(kind).to_bytes(4, "big") + kind
        peer.sendall(b"\xff" + bytes(8) + b"\x7f\3\1" + b"NULL".ljust(52, b"\0") + bytes([4, len(ready)]) + ready)
        assert len(answers.read(64)) == 64
        return answers.read(8)[3:]

    def zmtp(self, kind):
        peer = self.stack.enter_context(self.context.socket(kind))
        peer.rcvtimeo, peer.linger = PATIENCE * 1000, 0
        peer.connect(f"tcp://{self.broker['zmtp']['work']}")
        return peer


@pytest.fixture
def serve(tmp_path):
    def start(**quota):
        settings = tmp_path / "settings.yaml"
        settings.write_text(json.dumps({"authorization": {"mode": "Off"}, "quotas": {"default": quota}}))
        flags = ("--amqp=0", "--stomp=0", "--zmtp=work=0", f"--settings={settings}")
        return Server(stack.enter_context(weir(tmp_path, *flags))[0], stack)

    with contextlib.ExitStack() as stack:
        yield start


def test_the_connections_of_all_listeners_count_in_the_quota(serve):
    server = serve(connections=3)
    server.stomp()
    server.amqp().create_sender(unique())
    assert server.zmtp_answer(b"PUSH") == b"READY"

    server.stomp(answer="resource_error")
    with pytest.raises(ConnectionException, match=EXCEEDED):
        server.amqp().create_sender(unique())
    assert server.zmtp_answer(b"PUSH") == b""  # after an ERROR, libzmq would not connect again
    until(lambda: server.metric("weir_rejected_total", reason="QUOTA") == 3)


def test_the_consumers_of_all_listeners_count_in_the_quota_of_streams(serve):
    server, sockets = serve(streams=5), (b"PULL", b"REP", b"SUB")
    stomp, amqp = server.stomp(), server.amqp()
    assert stomp("SUBSCRIBE", destination="/queue/work", id="1") == "RECEIPT"
    receiver = amqp.create_receiver("work", name=unique())
    assert [server.zmtp_answer(kind) for kind in sockets] == [b"READY"] * 3

    assert server.stomp()("SUBSCRIBE", destination="/queue/work", id="1") == "resource_error"
    with pytest.raises(LinkDetached, match=EXCEEDED):
        amqp.create_receiver("work", name=unique())
    assert [server.zmtp_answer(kind) for kind in sockets] == [b""] * 3
    until(lambda: server.metric("weir_rejected_total", reason="QUOTA") == 5)

    receiver.close()
    until(lambda: server.zmtp_answer(b"PULL") == b"READY")


@pytest.mark.parametrize("protocol", ["stomp", "amqp10", "zmtp"])
def test_a_publisher_above_its_rate_waits_and_loses_nothing(serve, protocol):
    server, body = serve(publishBytesPerSecond="256Ki"), "x" * (64 << 10)
    worker = server.zmtp(zmq.PULL)
    assert server.zmtp_answer(b"PUSH") == b"READY"  # the queue `work` exists from here on
    if protocol == "stomp":
        stomp = server.stomp()
    elif protocol == "amqp10":
        sender = server.amqp().create_sender("work")
    else:
        push = server.zmtp(zmq.PUSH)

    def publish():
        if protocol == "stomp":
            assert stomp("SEND", body, destination="/queue/work") == "RECEIPT"
        elif protocol == "amqp10":
            sender.send(Message(body))
        else:
            push.send_string(body)
        assert worker.recv_string() == body

    def is_throttled():
        for _ in range(2):
            publish()
        return server.metric("weir_throttled_seconds_total") > 0

    assert server.metric("weir_throttled_seconds_total") == 0
    until(is_throttled)
    assert server.metric("weir_rejected_total") == 0


def test_the_metrics_count_connections_requests_and_refusals(serve):
    server, queue = serve(), unique()
    stomp, amqp = server.stomp(), server.amqp()
    assert server.zmtp_answer(b"PUSH") == b"READY"
    for protocol in ("stomp", "amqp", "zmtp"):  # that of the listener, which serves both versions of AMQP
        assert server.metric("weir_connections_accepted_total", protocol=protocol) == 1, protocol
    assert server.metric("weir_connections") >= 3

    assert stomp("SUBSCRIBE", destination=f"/queue/{queue}", id="1") == "RECEIPT"
    assert stomp("UNSUBSCRIBE", id="1") == "RECEIPT"
    for command in ("BEGIN", "COMMIT", "BEGIN", "ABORT"):
        assert stomp(command, transaction="t") == "RECEIPT"
    assert stomp("SUBSCRIBE", destination="/amq/queue/missing", id="2") == "not_found"
    amqp.create_sender(queue)
    with pytest.raises(LinkDetached, match="amqp:not-found"):
        amqp.create_receiver("/amq/queue/missing")
    for protocol, method, code, count in [
        *(("stomp", method, "OK", 1) for method in ("SUBSCRIBE", "UNSUBSCRIBE", "COMMIT", "ABORT")),
        ("stomp", "BEGIN", "OK", 2),
        ("stomp", "SUBSCRIBE", "not_found", 1),
        ("amqp10", "attach", "OK", 1),
        ("amqp10", "attach", "amqp:not-found", 1),
    ]:
        assert server.metric("weir_requests_total", protocol=protocol, method=method, code=code) == count, method
    until(lambda: server.metric("weir_rejected_total") == 2)

    assert server.stomp()("SEND", destination="no-kind") == "Unknown destination"
    for address, malformed in [
        (server.broker["stomp"], b"CONNECT\nno colon\n\n\0"),
        (server.broker["amqp"], b"AMQP\0\1\0\0" + b"\0\0\0\x09\2\0\0\0\xff"),
        (server.broker["zmtp"]["work"], b"\xff" + bytes(8) + b"\x7f\3\1" + b"CURVE".ljust(52, b"\0")),
    ]:
        server.connect(address)[0].sendall(malformed)
    reasons = ("STOMP_COMMAND", "STOMP_FRAME", "AMQP_FRAME", "ZMTP_FRAME")
    until(lambda: [server.metric("weir_rejected_total", reason=reason) for reason in reasons] == [1] * 4)
