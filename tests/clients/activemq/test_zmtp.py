"""ZeroMQ's patterns, with libzmq. The oracle is `zmq_proxy`."""

import contextlib
import socket
import subprocess
import threading
import time
from collections.abc import Callable

import pytest
import zmq
from test_stomp import Client
from weir_harness import IS_WEIR, PATIENCE, WEIR, cli, port_of, until, weir
from zmq.utils.monitor import recv_monitor_message


@pytest.fixture
def context():
    context = zmq.Context()
    context.setsockopt(zmq.RCVTIMEO, PATIENCE * 1000)
    yield context
    context.destroy(linger=0)


@pytest.fixture
def proxy(zmtp_topic):
    """Returns the addresses for senders and for receivers. The types are those of the oracle's sockets."""

    def forward(front, back):
        with contextlib.suppress(zmq.ContextTerminated), front, back:
            zmq.proxy(front, back)

    def start(*types):
        if IS_WEIR:
            return zmtp_topic[1], zmtp_topic[1]
        sockets = [own.socket(kind) for kind in types]
        addresses = [f"tcp://127.0.0.1:{each.bind_to_random_port('tcp://127.0.0.1')}" for each in sockets]
        threading.Thread(target=forward, args=sockets).start()
        return addresses

    own = zmq.Context()
    own.setsockopt(zmq.LINGER, 0)
    yield start
    own.term()


def connected(context, kind, address, **options):
    """Returns a socket after its handshake."""
    new = context.socket(kind)
    for name, value in options.items():
        setattr(new, name, value)
    assert first_event(new, address) == zmq.EVENT_HANDSHAKE_SUCCEEDED
    return new


def first_event(new, address):
    with new.get_monitor_socket(zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_DISCONNECTED) as monitor:
        new.connect(address)
        event = recv_monitor_message(monitor)["event"]
        new.disable_monitor()
    return event


def join(publisher, subscriber, prefix):
    """Returns once a subscription has its effect."""
    until(lambda: publisher.send(prefix + b"?") or subscriber.poll(20))
    publisher.send(prefix + b"!")
    until(lambda: subscriber.recv() == prefix + b"!")


def test_subscribers_receive_by_prefix_and_subscriptions_are_counted(context, proxy):
    front, back = proxy(zmq.XSUB, zmq.XPUB)
    publisher, subscriber = (connected(context, zmq.PUB, front), connected(context, zmq.SUB, back))
    for prefix in (b"a", b"a", b"b"):
        subscriber.subscribe(prefix)
    subscriber.unsubscribe(b"a")
    subscriber.unsubscribe(b"b")
    subscriber.subscribe(b"c")
    join(publisher, subscriber, b"c")
    for frames in ([b"b", b"a"], [b"a1", b"", b"x" * 300_000], [b"c"]):
        publisher.send_multipart(frames)
    assert [subscriber.recv_multipart() for _ in range(2)] == [[b"a1", b"", b"x" * 300_000], [b"c"]]


def test_each_pushed_message_reaches_one_worker_in_order(context, proxy):
    front, back = proxy(zmq.PULL, zmq.PUSH)
    workers = [connected(context, zmq.PULL, back) for _ in range(2)]
    sender = connected(context, zmq.PUSH, front, heartbeat_ivl=50, heartbeat_timeout=PATIENCE * 1000)
    for number in range(1000):
        sender.send_multipart([b"job", b"%d" % number])
    received = {worker: [] for worker in workers}
    while sum(map(len, received.values())) < 1000:
        ready = zmq.select(workers, [], [], PATIENCE)[0]
        assert ready
        for worker in ready:
            received[worker].append(int(worker.recv_multipart()[1]))
    assert all(own == sorted(own) for own in received.values())
    assert sorted(number for own in received.values() for number in own) == list(range(1000))


def test_a_sender_waits_while_no_worker_receives_and_loses_nothing(context, proxy):
    front, back = proxy(zmq.PULL, zmq.PUSH)
    sender, sent = connected(context, zmq.PUSH, front, sndhwm=10, sndtimeo=1000), 0
    with pytest.raises(zmq.Again):
        while sent < 5000:
            sender.send(b"%d " % sent + bytes(100_000))
            sent += 1
    worker = connected(context, zmq.PULL, back)
    assert [int(worker.recv().split()[0]) for _ in range(sent)] == list(range(sent))


def test_requests_get_their_replies(context, proxy):
    front, back = proxy(zmq.ROUTER, zmq.DEALER)
    worker = connected(context, zmq.REP, back)
    plain, correlated = (connected(context, zmq.REQ, front), connected(context, zmq.REQ, front, req_correlate=1))
    dealer = connected(context, zmq.DEALER, front)
    plain.send_multipart([b"a", b"1"])
    correlated.send(b"b")
    dealer.send_multipart([b"id", b"", b"c"])
    for _ in range(3):
        worker.send_multipart([b"re", *worker.recv_multipart()])
    assert plain.recv_multipart() == [b"re", b"a", b"1"]
    assert correlated.recv_multipart() == [b"re", b"b"]
    assert dealer.recv_multipart() == [b"id", b"", b"re", b"c"]


@pytest.mark.differs("zmq_proxy loses the request")
def test_the_request_of_a_lost_worker_goes_to_another(context, zmtp_topic):
    _, address = zmtp_topic
    lost, requester = (connected(context, zmq.REP, address), connected(context, zmq.REQ, address))
    requester.send(b"job")
    assert lost.recv() == b"job"
    lost.close()
    worker = connected(context, zmq.REP, address)
    worker.send(worker.recv().upper())
    assert requester.recv() == b"JOB"


@pytest.mark.differs("only Weir has other protocols")
def test_other_protocols_publish_and_request(broker_of_zmtp, context, zmtp_topic):
    topic, address = zmtp_topic
    worker = connected(context, zmq.REP, address)
    command = [WEIR, "--server", broker_of_zmtp["client"], "request", topic, "question"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as requester:
        worker.send(worker.recv().upper())
        assert requester.communicate()[0].strip() == b"QUESTION"


@pytest.mark.differs("a proxy has sockets of fixed types")
@pytest.mark.parametrize("kind", [zmq.ROUTER, zmq.PAIR])
def test_sockets_that_address_peers_are_refused(context, zmtp_topic, kind):
    assert first_event(context.socket(kind), zmtp_topic[1]) == zmq.EVENT_DISCONNECTED


@pytest.mark.differs("it checks Weir's own bytes")
def test_zmtp_3_0_with_plain_and_a_ping_and_a_false_size(zmtp_topic):
    def command(name, data=b""):
        return bytes([4, 1 + len(name) + len(data), len(name)]) + name + data

    greeting = b"\xff" + bytes(8) + b"\x7f\x03\x00" + b"PLAIN".ljust(52, b"\0")
    login = command(b"HELLO", b"\x01u\x01p") + command(b"INITIATE", b"\x0bSocket-Type\0\0\0\x03PUB")
    with socket.create_connection(("127.0.0.1", port_of(zmtp_topic[1])), PATIENCE) as connection:
        connection.sendall(greeting + login + command(b"PING", b"\0\0context") + b"\x02" + b"\x7f" * 8)
        connection.sendall(bytes(17_000_000))
        answer = connection.makefile("rb").read()
    ready = command(b"READY", b"\x0bSocket-Type\0\0\0\x03SUB")
    assert answer[64:] == command(b"WELCOME") + ready + b"\0\x01\x01" + command(b"PONG", b"context")


@pytest.mark.differs("only Weir has other protocols")
def test_a_request_whose_reply_has_no_destination_is_handled_once(broker_of_zmtp, context, zmtp_topic):
    topic, address = zmtp_topic
    worker = connected(context, zmq.REP, address)
    cli(broker_of_zmtp, f"publish {topic} --header weir-reply-to=/queue/none", input="first\nsecond\n")
    for request in (b"first", b"second"):
        assert worker.recv() == request
        worker.send(b"reply")


@pytest.mark.differs("it restarts Weir")
def test_a_subscriber_connects_again_after_a_restart(context, tmp_path):
    with weir(tmp_path, "--zmtp=prices=0") as (first,):
        address = first["zmtp"]["prices"]
        publisher, subscriber = (
            connected(context, kind, f"tcp://{address}", reconnect_ivl=10) for kind in (zmq.PUB, zmq.SUB)
        )
        subscriber.subscribe(b"")
        join(publisher, subscriber, b"before")
    with weir(tmp_path, f"--zmtp=prices={port_of(address)}"):
        join(publisher, subscriber, b"after")


class Relay:
    """Passes connections on to an address, and can cut them."""

    def __init__(self, address):
        self.server, self.sockets, self.port = socket.create_server(("127.0.0.1", 0)), [], port_of(address)
        self.address = f"tcp://127.0.0.1:{self.server.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                pair = [self.server.accept()[0], socket.create_connection(("127.0.0.1", self.port))]
                self.sockets += pair
                for ends in (pair, pair[::-1]):
                    threading.Thread(target=self.copy, args=ends, daemon=True).start()

    def copy(self, source, target):
        with contextlib.suppress(OSError):
            while part := source.recv(65536):
                target.sendall(part)

    def cut(self):
        for each in list(self.sockets):
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def close(self):
        self.server.close()
        self.cut()


def test_replies_reach_their_requesters_after_a_worker_has_connected_again(context, proxy):
    front, back = proxy(zmq.ROUTER, zmq.DEALER)
    with contextlib.closing(Relay(back)) as relay:
        worker = connected(context, zmq.REP, relay.address)
        requesters = {name: connected(context, zmq.REQ, front) for name in (b"a", b"b", b"c")}
        requesters[b"a"].send(b"a")
        held = worker.recv()
        with worker.get_monitor_socket(zmq.EVENT_HANDSHAKE_SUCCEEDED) as monitor:
            relay.cut()
            recv_monitor_message(monitor)
            worker.disable_monitor()
        for name in (b"b", b"c"):
            requesters[name].send(name)
        worker.send(held)

        def all_are_answered():
            while worker.poll(0):
                worker.send(worker.recv())
            return all(requester.poll(0) for requester in requesters.values())

        until(all_are_answered)
        assert [requester.recv() for requester in requesters.values()] == list(requesters)


@pytest.mark.differs("only Weir has subscriptions")
def test_a_second_worker_of_an_exclusive_subscription_takes_over(broker_of_zmtp, context, zmtp_topic):
    topic, address = zmtp_topic
    cli(broker_of_zmtp, f"topic create {topic} --partitions=1")
    cli(broker_of_zmtp, f"subscription create {topic} --topic {topic}")
    first, second = connected(context, zmq.REP, address), context.socket(zmq.REP)
    assert first_event(second, address) == zmq.EVENT_DISCONNECTED
    first.close()
    sender = connected(context, zmq.PUSH, address)
    sender.send(b"job")
    assert second.recv() == b"job"


@pytest.mark.differs("only Weir has other protocols")
def test_a_second_reply_does_not_answer_the_next_request(context, tmp_path):
    with weir(tmp_path, "--zmtp=work=0", "--stomp=0") as (broker,):
        requester = connected(context, zmq.REQ, f"tcp://{broker['zmtp']['work']}")
        worker, requests = Client(port_of(broker["stomp"])), []
        worker.subscribe("/amq/queue/work")
        for body in (b"first", b"second"):
            requester.send(body)
            requests.append(worker.next())
            for request in requests:
                worker.send(request.headers["reply-to"], request.body, correlation_id=request.headers["correlation-id"])
            assert requester.recv() == body
        worker.do("DISCONNECT")


def test_a_worker_that_stops_reading_stops_no_other(context: zmq.Context, proxy: Callable) -> None:
    front, back = proxy(zmq.PULL, zmq.PUSH)
    stalled = connected(context, zmq.PULL, back, rcvhwm=1)
    healthy, sender = connected(context, zmq.PULL, back), connected(context, zmq.PUSH, front, sndhwm=0)
    count = 15_000
    for number in range(count):
        sender.send(b"%5000d" % number)

    received = [-1]
    while received[-1] < count - 1:
        received.append(int(healthy.recv()))
    while len(received) <= count:
        ready, *_ = zmq.select([stalled, healthy], [], [], PATIENCE)
        received.append(int(ready[0].recv()))
    assert sorted(received[1:]) == list(range(count))


def test_a_single_worker_that_pauses_receives_all_in_order(context: zmq.Context, proxy: Callable) -> None:
    front, back = proxy(zmq.PULL, zmq.PUSH)
    worker, sender = connected(context, zmq.PULL, back, rcvhwm=1), connected(context, zmq.PUSH, front, sndhwm=0)
    for number in range(3_000):
        sender.send(b"%20000d" % number)
    for number in range(3_000):
        if number % 1_000 == 1:
            time.sleep(2)  # long enough for its messages to be offered to others
        assert int(worker.recv()) == number


@pytest.mark.differs("libzmq has no limit by default")
def test_an_oversized_frame_ends_its_connection_before_its_body_is_sent(zmtp_topic: tuple[str, str]) -> None:
    greeting = b"\xff" + bytes(8) + b"\x7f\3\1" + b"NULL".ljust(52, b"\0")
    ready = b"\5READY\x0bSocket-Type\0\0\0\4PUSH"
    with socket.create_connection(("127.0.0.1", port_of(zmtp_topic[1])), PATIENCE) as peer, peer.makefile("rb") as answers:
        peer.sendall(greeting + bytes([4, len(ready)]) + ready + b"\2" + (17 << 20).to_bytes(8, "big"))
        assert answers.read().endswith(b"PULL")
