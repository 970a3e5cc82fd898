"""AMQP 1.0 beyond JMS, with Qpid Proton. The oracle is ActiveMQ."""

import socket
import uuid

import pytest
from proton import Delivery, Message, Timeout, symbol, ulong
from proton.handlers import MessagingHandler
from proton.reactor import AtMostOnce, Copy, DurableSubscription, LinkOption, Selector
from proton.utils import (
    BlockingConnection,
    LinkDetached,
    SendException,
    SyncRequestResponse,
)
from weir_harness import IS_WEIR, PATIENCE, cli, port_of, unique, weir


@pytest.fixture
def connect(amqp_port):
    connections = []

    def connect(**options):
        connections.append(BlockingConnection(f"amqp://127.0.0.1:{amqp_port}", timeout=PATIENCE, **options))
        return connections[-1]

    yield connect
    for connection in connections:
        connection.close()


def fill(connection, address, *bodies):
    sender = connection.create_sender(address)
    for body in bodies:
        sender.send(Message(body, durable=True, properties={"body": body}))
    sender.close()


@pytest.mark.parametrize("body", ["text", b"\0\xff", {"a": [1, None, 2.5]}, b"x" * 3_000_000], ids=type)
def test_a_message_keeps_its_body_and_its_properties(connect, body):
    connection, queue = connect(max_frame_size=4096), unique()
    fields = {"id": uuid.uuid4(), "correlation_id": ulong(7), "subject": "s", "reply_to": "r", "group_id": "g"}
    fields |= {"priority": 7, "durable": True, "properties": {"n": 1, "t": "1", "f": 0.5, "b": True}}
    connection.create_sender(queue).send(Message(body, **fields, annotations={symbol("x-own"): 1}))
    receiver = connection.create_receiver(queue)
    received = receiver.receive()
    receiver.accept()
    assert received.body == body
    assert {name: getattr(received, name) for name in fields} == fields
    assert received.annotations["x-own"] == 1


@pytest.mark.parametrize(
    "options",
    [
        pytest.param({"sasl_enabled": False}, marks=pytest.mark.differs("ActiveMQ demands SASL")),
        {"user": "a", "password": "b", "allow_insecure_mechs": True},
    ],
)
def test_a_client_connects_without_sasl_or_with_a_password(connect, options):
    connection, queue = connect(**options), unique()
    connection.create_sender(queue, options=AtMostOnce()).send(Message("settled"))
    assert connection.create_receiver(queue, options=AtMostOnce()).receive().body == "settled"


def test_a_modified_delivery_counts_as_failed_and_a_released_one_does_not(connect):
    connection, queue = connect(), unique()
    fill(connection, queue, "job")
    receiver = connection.create_receiver(queue)
    assert receiver.receive().delivery_count == 0
    receiver.release(delivered=False)
    assert receiver.receive().delivery_count == 0
    receiver.fetcher.unsettled[0].local.failed = True
    receiver.settle(Delivery.MODIFIED)
    assert receiver.receive().delivery_count == 1


@pytest.mark.differs("ActiveMQ also counts what a closed connection has only prefetched")
def test_a_message_counts_as_redelivered_after_a_stop_but_not_after_its_consumer_has_closed(tmp_path):
    def receive(broker):
        connection = BlockingConnection(f"amqp://127.0.0.1:{port_of(broker['amqp'])}", timeout=PATIENCE)
        return connection, connection.create_receiver("jobs")

    with weir(tmp_path, "--amqp=0") as [broker]:
        connection, receiver = receive(broker)
        fill(connection, "jobs", "job")
        for _ in range(2):
            assert receiver.receive().delivery_count == 0
            connection.close()
            connection, receiver = receive(broker)
        assert receiver.receive().delivery_count == 0

    with weir(tmp_path, "--amqp=0") as [broker]:
        connection, receiver = receive(broker)
        assert receiver.receive().delivery_count == 1
        connection.close()


def test_a_selector_and_a_browser_leave_messages_in_their_queue(connect):
    connection, queue = connect(), unique()
    fill(connection, queue, "a", "b", "c")
    selective = connection.create_receiver(queue, name="selective", options=Selector("body = 'b'"))
    assert selective.receive().body == "b"
    selective.accept()
    selective.close()
    for name, options in (("browser", Copy()), ("consumer", None)):
        receiver = connection.create_receiver(queue, name=name, credit=5, options=options)
        assert [receiver.receive().body for _ in range(2)] == ["a", "c"]


def test_a_link_receives_no_more_than_its_credit(connect):
    connection, queue = connect(), unique()
    fill(connection, queue, "1", "2", "3")
    first = connection.create_receiver(queue, name="first", credit=0)
    assert first.receive().body == "1"
    first.accept()
    second = connection.create_receiver(queue, name="second", credit=5)
    assert [second.receive().body for _ in range(2)] == ["2", "3"]
    first.link.drain(5)
    connection.wait(lambda: not first.link.draining())
    with pytest.raises(Timeout):
        first.receive(timeout=0.1)


def test_a_dynamic_node_receives_replies(connect):
    class Responder(MessagingHandler):
        def on_message(self, event):
            reply = Message(event.message.body.upper(), address=event.message.reply_to)
            reply.correlation_id = event.message.correlation_id
            relay.link.send(reply)

    connection, queue = connect(), unique()
    relay = connection.create_sender(None)
    _responder = connection.create_receiver(queue, handler=Responder())
    assert SyncRequestResponse(connection, queue).call(Message("question")).body == "QUESTION"


def test_messages_wait_for_the_window_of_a_session(connect):
    class Small(LinkOption):
        def apply(self, link):
            link.session.incoming_capacity = 64 * 1024

    connection, queue = connect(max_frame_size=1024), unique()
    bodies = [f"{number:3}" * 3000 for number in range(100)]
    sender = connect().create_sender(queue)
    for body in bodies:
        sender.send(Message(body))
    receiver = connection.create_receiver(queue, credit=100, options=Small())
    assert [receiver.receive().body for _ in bodies] == bodies


@pytest.mark.differs("ActiveMQ creates or offers all of these")
@pytest.mark.parametrize(
    ("address", "condition"),
    [
        ("/exchanges/none/k", "amqp:not-found"),
        ("amq.gen-gone", "amqp:not-found"),
        ("$management", "amqp:not-implemented"),
        ("jobs?consumer.exclusive=true", "amqp:not-implemented"),
        ("topic://ActiveMQ.Advisory.Queue", "amqp:not-implemented"),
    ],
)
def test_a_refused_link_leaves_its_connection_open(connect, address, condition):
    connection = connect()
    for create in (connection.create_sender, connection.create_receiver):
        with pytest.raises(LinkDetached) as refusal:
            create(address)
        assert refusal.value.condition == condition
    with pytest.raises(SendException):
        connection.create_sender(unique()).send(Message("m", properties={"weir-mine": 1}))


@pytest.mark.parametrize(
    "frame", [b"\xff\xff\xff\xff\x02\0\0\0", b"\0\0\x03\xf0\x02\0\0\0" + bytes(1000)], ids=["size", "nesting"]
)
def test_a_bad_frame_gets_a_decode_error(amqp_port, frame):
    with socket.create_connection(("127.0.0.1", amqp_port), PATIENCE) as connection:
        connection.sendall(b"AMQP\0\x01\0\0" + frame)
        assert b"amqp:decode-error" in connection.makefile("rb").read()


def test_the_property_of_activemq_delays_a_message(connect):
    connection, queue = connect(), unique()
    sender = connection.create_sender(queue)
    sender.send(Message("later", durable=True, properties={"AMQ_SCHEDULED_DELAY": 1500}))
    sender.send(Message("now", durable=True))
    receiver = connection.create_receiver(queue, credit=10)
    now, later = receiver.receive(), receiver.receive()
    assert (now.body, later.body) == ("now", "later")
    assert not (IS_WEIR and later.properties), "a message that is sent on must not be delayed again"


@pytest.mark.differs("ActiveMQ repeats messages")
@pytest.mark.parametrize(
    "fields",
    [
        {"properties": {"AMQ_SCHEDULED_REPEAT": 2}},
        {"properties": {"AMQ_SCHEDULED_DELAY": "soon"}},
        {"annotations": {symbol("x-opt-delivery-period"): 1000}},
    ],
)
def test_a_schedule_that_is_not_offered_is_refused(connect, fields):
    with pytest.raises(SendException):
        connect().create_sender(unique()).send(Message("m", **fields))


def test_a_dead_letter_has_its_cause(connect):
    connection, queue = connect(), unique()
    fill(connection, queue, queue)
    receiver = connection.create_receiver(queue)
    receiver.receive()
    receiver.reject()
    letter = connection.create_receiver("ActiveMQ.DLQ", options=Selector(f"body = '{queue}'")).receive()
    assert letter.body == queue and (
        not IS_WEIR or f"{queue}: rejected" in letter.properties["dlqDeliveryFailureCause"]
    )


def test_durable_links_whose_names_differ_after_a_bar_are_two_subscriptions(connect):
    connection, topic = connect(), f"topic://{unique()}"

    def subscribe(region):
        return connection.create_receiver(f"{topic}.{region}", name=f"orders|{region}", options=DurableSubscription())

    receivers = {region: subscribe(region) for region in ("eu", "us")}
    for region, receiver in receivers.items():
        fill(connection, f"{topic}.{region}", region)
        assert receiver.receive().body == region


@pytest.mark.differs("only Weir has partitions")
def test_a_drain_gets_a_message_while_any_partition_has_one(tmp_path):
    with weir(tmp_path, "--amqp=0", "--brokers", "3") as [broker, *_]:
        jobs = "".join(f"{number}:job\n" for number in range(100))
        for command in (
            "topic create jobs --partitions=6",
            "subscription create jobs --topic jobs --mode shared",
            "publish jobs --key-separator :",
        ):
            cli(broker, command, input=jobs)
        connection = BlockingConnection(f"amqp://127.0.0.1:{port_of(broker['amqp'])}", timeout=PATIENCE)
        receiver = connection.create_receiver("jobs", credit=0)

        for left in range(100, 0, -1):
            receiver.link.drain(1)
            connection.wait(lambda: receiver.fetcher.has_message or not receiver.link.draining())
            assert receiver.fetcher.has_message, f"{left} are waiting"
            receiver.fetcher.pop()
            receiver.accept()
        connection.close()
