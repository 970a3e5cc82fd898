"""STOMP, with stomp.py and with plain sockets. The oracle is RabbitMQ's plugin."""

import contextlib
import queue
import socket
from collections.abc import Callable

import pika
import pytest
import stomp
from proton import Message, byte, symbol
from proton.utils import BlockingConnection
from weir_harness import IS_WEIR, PATIENCE, port_of, unique


class Client(stomp.ConnectionListener):
    def __init__(self, port, version="1.2", client_id=None, **options):
        kind = {"1.0": stomp.Connection10, "1.1": stomp.Connection11, "1.2": stomp.Connection12}[version]
        options |= {} if version == "1.0" else {"vhost": "/"}
        self.messages, self.answers = queue.Queue(), queue.Queue()
        self.connection = kind([("127.0.0.1", port)], auto_decode=False, **options)
        self.connection.set_listener("", self)
        self.connection.connect("guest", "guest", wait=True, headers={"client-id": client_id} if client_id else {})

    def on_message(self, frame):
        self.messages.put(frame)

    def on_receipt(self, frame):
        self.answers.put(frame)

    on_error = on_receipt

    def call(self, command, body="", **headers):
        """Sends a frame, and returns its RECEIPT or ERROR. `_` in the name of a header stands for `-`."""
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        if body:
            headers["content-length"] = len(body if isinstance(body, bytes) else body.encode())
        self.connection.send_frame(command, headers | {"receipt": unique()}, body)
        return self.answers.get(timeout=PATIENCE)

    def do(self, command, body="", **headers):
        answer = self.call(command, body, **headers)
        assert answer.cmd == "RECEIPT", (answer.headers, answer.body)

    def send(self, destination, *bodies, **headers):
        for body in bodies:
            self.do("SEND", body, destination=destination, **headers)

    def subscribe(self, destination, **headers):
        self.do("SUBSCRIBE", destination=destination, **{"id": destination} | headers)

    def next(self):
        return self.messages.get(timeout=PATIENCE)

    def bodies(self, count):
        return [self.next().body.decode() for _ in range(count)]


@pytest.fixture
def connect(stomp_port):
    clients = []

    def connect(*arguments, **options):
        clients.append(Client(stomp_port, *arguments, **options))
        return clients[-1]

    yield connect
    for client in clients:
        client.connection.transport.disconnect_socket()


@pytest.fixture
def jobs():
    return f"/queue/{unique()}"


@pytest.mark.parametrize("version", ["1.0", "1.1", "1.2"])
def test_a_queue_keeps_bodies_and_headers_until_they_are_acknowledged(connect, jobs, version):
    sender, first = connect(), connect(version)
    headers = {"content_type": "a/b", "correlation_id": "c", "priority": "7", "persistent": "true", "own": "ü"}
    sender.send(jobs, b"\0\xff", **headers)
    sender.send(jobs, "second")
    first.subscribe(jobs, ack="client")
    message = first.next()
    assert (message.body, message.headers["destination"], message.headers["redelivered"]) == (b"\0\xff", jobs, "false")
    assert {name: message.headers[name.replace("_", "-")] for name in headers} == headers
    assert first.next().body == b"second"
    named = {"id": message.headers.get("ack")} if version == "1.2" else {"message_id": message.headers["message-id"]}
    first.do("ACK", **named, subscription=jobs)
    first.do("DISCONNECT")
    sender.subscribe(jobs)
    again = sender.next()
    assert (again.body, again.headers["redelivered"]) == (b"second", "true")


def test_headers_are_escaped_and_large_bodies_pass(connect, jobs):
    client = connect()
    client.subscribe(jobs)
    # stomp.py escapes only values
    client.connection.send(jobs, b"x" * 3_000_000, headers={r"a\cb": "line\nend\\"})
    message = client.next()
    assert (message.headers["a:b"], message.body) == ("line\nend\\", b"x" * 3_000_000)


@pytest.mark.parametrize(("mode", "left"), [("client", ["3"]), ("client-individual", ["1", "3"])])
def test_an_acknowledgement_is_cumulative_or_individual(connect, jobs, mode, left):
    client = connect()
    client.send(jobs, "1", "2", "3")
    client.subscribe(jobs, ack=mode)
    client.do("ACK", id=[client.next() for _ in range(3)][1].headers["ack"])
    client.do("DISCONNECT")
    other = connect()
    other.send(jobs, "end")
    other.subscribe(jobs)
    assert other.bodies(len(left) + 1) == [*left, "end"]


def test_nack_requeues_or_makes_a_dead_letter_within_the_prefetch(connect, jobs):
    client, dead = connect(), unique()
    arguments = {"x_dead_letter_exchange": "", "x_dead_letter_routing_key": dead}
    client.subscribe(f"/queue/{dead}")
    client.subscribe(jobs, ack="client-individual", prefetch_count=1, **arguments)
    client.send(jobs, "1", "2", **arguments)
    client.do("NACK", id=client.next().headers["ack"])
    again = client.next()
    assert again.body == b"1"
    client.do("NACK", id=again.headers["ack"], requeue="false")
    found = {(message.headers["subscription"], message.body) for message in (client.next(), client.next())}
    assert found == {(f"/queue/{dead}", b"1"), (jobs, b"2")}


def test_each_subscriber_of_a_topic_receives_what_matches_its_pattern(connect):
    name, one, every = unique(), connect(), connect()
    one.subscribe(f"/topic/{name}.a")
    every.subscribe(f"/exchange/amq.topic/{name}.*")
    one.send(f"/topic/{name}.b", "b")
    one.send(f"/topic/{name}.a", "a")
    assert one.bodies(1) == ["a"]
    assert [every.next().headers["destination"] for _ in range(2)] == [f"/topic/{name}.b", f"/topic/{name}.a"]


def test_a_durable_subscriber_receives_what_it_has_missed_until_it_unsubscribes(connect):
    topic, terms = (f"/topic/{unique()}", {"id": "mine", "durable": "true", "auto_delete": "false"})
    first, second = connect(), connect()
    first.subscribe(topic, **terms)
    first.do("DISCONNECT")
    second.send(topic, "missed")
    second.subscribe(topic, **terms)
    assert second.bodies(1) == ["missed"]
    second.do("UNSUBSCRIBE", **terms)
    second.send(topic, "dropped")
    second.subscribe(topic, **terms)
    second.send(topic, "new")
    assert second.bodies(1) == ["new"]


def test_replies_arrive_at_a_temporary_queue(connect, jobs):
    requester, responder = connect(), connect()
    responder.subscribe(jobs)
    requester.send(jobs, "question", reply_to="/temp-queue/mine")
    reply_to = responder.next().headers["reply-to"]
    assert reply_to.startswith("/reply-queue/")
    responder.send(reply_to, "answer")
    reply = requester.next()
    assert (reply.body, reply.headers["subscription"]) == (b"answer", "/temp-queue/mine")


def test_a_transaction_has_its_effects_only_with_its_commit(connect, jobs):
    client, results = connect(), f"/queue/{unique()}"
    client.send(jobs, "job")
    client.subscribe(jobs, ack="client")
    job = client.next().headers["ack"]
    for end in ("ABORT", "COMMIT"):
        client.connection.begin(end)
        client.connection.ack(job, transaction=end)
        client.connection.send(results, end, transaction=end)
        client.do(end, transaction=end)
    client.do("DISCONNECT")
    other = connect()
    other.send(jobs, "end")
    other.subscribe(results)
    assert other.bodies(1) == ["COMMIT"]
    other.subscribe(jobs)
    assert other.bodies(1) == ["end"]


@pytest.mark.differs("RabbitMQ has no `activemq.prefetchSize`")
@pytest.mark.parametrize("mode", ["client", "client-individual"])
def test_a_transaction_can_acknowledge_more_than_the_prefetch_of_activemq(connect, jobs, mode):
    client, other = connect(), connect()
    client.send(jobs, *"12345")
    client.subscribe(jobs, ack=mode, **{"activemq.prefetchSize": 1})
    client.do("BEGIN", transaction="t")
    for body in (b"1", b"2", b"3"):
        job = client.next()
        assert job.body == body
        unknown = f"{job.headers['ack'].rpartition('-')[0]}-{2**64 - 1}"
        for ack in (unknown, job.headers["ack"], job.headers["ack"]):
            client.do("ACK", id=ack, transaction="t")
    assert client.bodies(1) == ["4"]
    client.do("COMMIT", transaction="t")
    other.subscribe(jobs)
    assert other.bodies(1) == ["5"]


@pytest.mark.differs("RabbitMQ has no selectors and no `expires`")
def test_a_selector_leaves_other_messages_in_their_queue_and_expired_ones_are_not_delivered(connect, jobs):
    client, topic = connect(), f"/topic/{unique()}"
    client.send(jobs, "expired", n=2, expires=1_700_000_000_000)
    for n in "123":
        client.send(jobs, n, n=n)
    client.subscribe(jobs, id="even", selector="n = 2")
    assert client.bodies(1) == ["2"]
    client.subscribe(jobs, id="all")
    assert client.bodies(2) == ["1", "3"]
    client.subscribe(topic, selector="n > 1")
    for n in "12":
        client.send(topic, n, n=n)
    assert client.bodies(1) == ["2"]
    assert client.call("SUBSCRIBE", destination=jobs, id="bad", selector="n =").cmd == "ERROR"


@pytest.mark.parametrize(
    ("command", "headers", "summary"),
    [
        ("SEND", {"destination": "/nowhere/x"}, "Unknown destination"),
        ("SEND", {"destination": "/queue/q", "transaction": "none"}, "Bad transaction"),
        ("COMMIT", {"transaction": "none"}, "Bad transaction"),
        ("SEND", {"destination": "/exchange/none/k"}, "not_found"),
        ("SUBSCRIBE", {"destination": "/amq/queue/none", "id": "1"}, "not_found"),
        ("ACK", {"id": "nothing"}, "Invalid header"),
        ("UNSUBSCRIBE", {"id": "none"}, "No subscription found"),
    ],
)
def test_refusals(connect, command, headers, summary):
    answer = connect().call(command, **headers)
    assert (answer.cmd, answer.headers["message"]) == ("ERROR", summary)


def exchange(port, sent, until):
    with socket.create_connection(("127.0.0.1", port), PATIENCE) as connection:
        connection.sendall(sent)
        received = b""
        while until not in received and (part := connection.recv(4096)):
            received += part
        return received


CONNECT = b"CONNECT\naccept-version:1.2\nhost:/\nlogin:guest\npasscode:guest\n"


def test_heart_beats_are_sent_and_expected(stomp_port):
    assert exchange(stomp_port, CONNECT + b"heart-beat:0,500\n\n\0", b"\0\n\n\n").endswith(b"\0\n\n\n")
    assert b"heart-beat:0,1000" in exchange(stomp_port, CONNECT + b"heart-beat:500,0\n\n\0", b"the end")


@pytest.mark.differs("RabbitMQ closes the connection without an ERROR for some of these")
@pytest.mark.parametrize(
    "sent",
    [
        b"SEND\ndestination:/queue/q\n\n\0",
        b"CONNECT\naccept-version:9\n\n\0",
        CONNECT + b"\n\0SEND\nno colon\n\n\0",
        CONNECT + b"\n\0SEND\na:" + b"x" * 70_000,
        CONNECT + b"\n\0SEND\ndestination:/queue/q\n\n" + b"x" * 17_000_000,
        CONNECT + b"\n\0SEND\ndestination:/queue/q\ncontent-length:99999999999\n\n",
    ],
    ids=["no login", "version", "header", "long head", "long body", "long announced body"],
)
def test_a_bad_frame_gets_an_error_and_ends_its_connection(stomp_port, sent):
    assert b"ERROR\nmessage:" in exchange(stomp_port, sent, b"the end")


@pytest.mark.differs("it needs the port for AMQP 0-9-1")
def test_a_client_of_rabbitmq_declares_the_same_queue_and_gets_a_direct_reply(broker, connect):
    name, responder = unique(), connect()
    responder.subscribe(f"/queue/{name}")
    with pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port_of(broker["amqp"]))) as connection:
        channel = connection.channel()
        channel.queue_declare(name, durable=True)
        replies = channel.consume("amq.rabbitmq.reply-to", auto_ack=True, inactivity_timeout=0.05)
        next(replies)
        channel.basic_publish("", name, b"question", pika.BasicProperties(reply_to="amq.rabbitmq.reply-to"))
        responder.send(responder.next().headers["reply-to"], "answer")
        assert next(body for _, _, body in replies if body) == b"answer"


@pytest.mark.differs("RabbitMQ keeps unacknowledged messages with their connection after UNSUBSCRIBE")
@pytest.mark.parametrize("is_topic", [False, True])
def test_unsubscribe_deletes_only_a_durable_subscription_that_it_names(connect, is_topic):
    client, name = connect(), f"stomp.{unique()}"
    destination = f"/topic/{name}" if is_topic else f"/queue/{name}"
    headers = {"x_queue_name": name, "auto_delete": "false"} if is_topic else {"durable": "true"}
    client.subscribe(destination, ack="client", **headers)
    client.send(destination, "kept")
    client.next()
    client.do("UNSUBSCRIBE", id=destination, **headers)
    client.subscribe(f"/amq/queue/{name}")
    assert client.next().body == b"kept"


OF_ACTIVEMQ = pytest.mark.differs("RabbitMQ ignores ActiveMQ's headers and names")


@pytest.mark.differs("RabbitMQ offers or ignores these")
@pytest.mark.parametrize(
    ("command", "name", "value"),
    [
        ("SUBSCRIBE", "browser", "true"),
        ("SUBSCRIBE", "activemq.browser", "true"),
        ("SUBSCRIBE", "activemq.exclusive", "true"),
        ("SUBSCRIBE", "activemq.noLocal", "true"),
        ("SUBSCRIBE", "activemq.retroactive", "true"),
        ("SUBSCRIBE", "activemq.unknown", "1"),
        ("SUBSCRIBE", "exclusive", "true"),
        ("SUBSCRIBE", "x-stream-offset", "first"),
        ("SUBSCRIBE", "transformation", "jms-map-json"),
        ("SEND", "transformation", "jms-object-xml"),
        ("SEND", "AMQ_SCHEDULED_CRON", "* * * * *"),
        ("SEND", "ActiveMQ.Retain", "true"),
    ],
)
def test_a_header_that_is_not_offered_is_refused_by_name(connect, jobs, command, name, value):
    client = connect()
    client.connection.send_frame(command, {"destination": jobs, "id": "1", "receipt": "1", name: value})
    assert f"{name} is not offered".encode() in client.answers.get(timeout=PATIENCE).body


@OF_ACTIVEMQ
def test_a_destination_that_is_not_offered_is_refused_by_name(connect):
    answer = connect().call("SUBSCRIBE", destination="/queue/Consumer.a.VirtualTopic.b", id="1")
    assert b"virtual topics are not offered" in answer.body


@OF_ACTIVEMQ
def test_headers_that_tune_activemq_or_ask_for_nothing_are_accepted(connect, jobs):
    client = connect()
    headers = {"activemq.dispatchAsync": "true", "activemq.exclusive": "false", "activemq.selector": "wanted = 'yes'"}
    client.subscribe(jobs, **headers)
    client.send(jobs, "other")
    client.send(jobs, "text", wanted="yes", amq_msg_type="text", JMSXUserID="root")
    message = client.next()
    assert (message.body, message.headers["content-type"]) == (b"text", "text/plain")
    assert "JMSXUserID" not in message.headers


@OF_ACTIVEMQ
def test_a_named_subscription_belongs_to_its_client_id_and_ends_by_its_name(connect):
    topic, named, ids = f"/topic/{unique()}", {"activemq.subscriptionName": "news"}, [unique(), unique()]
    for client_id in ids:
        client = connect(client_id=client_id)
        client.subscribe(topic, **named)
        assert connect(client_id=client_id).call("SUBSCRIBE", destination=topic, id="1", **named).cmd == "ERROR"
        client.do("DISCONNECT")
    connect().send(topic, "missed")
    kept, ended = (connect(client_id=client_id) for client_id in ids)
    ended.do("UNSUBSCRIBE", id="any", **named)
    for client in (kept, ended):
        client.subscribe(topic, **named)
    kept.send(topic, "new")
    assert (kept.bodies(2), ended.bodies(1)) == (["missed", "new"], ["new"])
    assert connect().call("UNSUBSCRIBE", id="any", **named).headers["message"] == "No subscription found"


def test_the_consumer_with_the_higher_priority_receives_all(connect, jobs):
    standby, preferred = connect(), connect()
    standby.subscribe(jobs, x_priority="-1")
    preferred.subscribe(jobs)
    preferred.send(jobs, *"abcd")
    assert preferred.bodies(4) == list("abcd")


def test_a_user_id_names_only_its_publisher(connect, jobs):
    assert connect().call("SEND", "forged", destination=jobs, user_id="root").cmd == "ERROR"
    client = connect()
    client.send(jobs, "true", user_id="guest")
    client.subscribe(jobs)
    message = client.next()
    assert (message.body, message.headers["user-id"]) == (b"true", "guest")


@pytest.mark.differs("the port for AMQP is that of ActiveMQ")
def test_an_escaped_slash_stands_for_a_slash(broker, connect, jobs):
    client = connect()
    client.send(f"{jobs}%2Fa", "found")
    client.subscribe(f"/amq{jobs}%2Fa")
    assert client.bodies(1) == ["found"]
    with pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port_of(broker["amqp"]))) as other:
        other.channel().queue_declare(jobs.removeprefix("/queue/") + "/a", passive=True)


@pytest.mark.differs("the port for AMQP is that of ActiveMQ")
def test_an_exchange_behind_a_topic_routes_by_headers(broker, connect):
    client = connect()
    name = unique()
    queues = {f"/queue/{name}-{suffix}" for suffix in "ab"}
    for address in queues:
        client.subscribe(address)
    client.send(f"/topic/{name}", "before the binding")

    with pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port_of(broker["amqp"]))) as other:
        channel = other.channel()
        channel.exchange_declare(name, "x-consistent-hash", arguments={"hash-header": "customer"})
        channel.exchange_bind(name, "amq.topic", name)
        for address in queues:
            channel.queue_bind(address.removeprefix("/queue/"), name, "1")

        for customer in range(40):
            client.send(f"/topic/{name}", "order", customer=str(customer))
        assert {client.next().headers["subscription"] for _ in range(40)} == queues
        channel.exchange_delete(name)


def test_the_queue_of_a_subscriber_takes_arguments(connect, jobs):
    client, topic = connect(), f"/topic/{unique()}"
    client.subscribe(jobs)
    dead = {"x_dead_letter_exchange": "", "x_dead_letter_routing_key": jobs.removeprefix("/queue/")}
    client.subscribe(topic, ack="client-individual", **dead)
    client.send(topic, "bad")
    client.do("NACK", id=client.next().headers["ack"], requeue="false")
    letter = client.next()
    assert (letter.body, letter.headers["subscription"]) == (b"bad", jobs)
    assert not IS_WEIR or letter.headers["dlqDeliveryFailureCause"].endswith(": rejected")


@OF_ACTIVEMQ
@pytest.mark.parametrize(("before", "after"), [("a%2Fb", "a%2Fb"), ("a%2Fb", "a/b"), (">", "#")])
def test_a_named_subscription_keeps_its_messages_for_each_spelling_of_its_topic(connect, before, after):
    topic, named = f"/topic/{unique()}", {"activemq.subscriptionName": unique()}
    first, second = connect(), connect()
    first.subscribe(f"{topic}.{before}", **named)
    first.do("DISCONNECT")
    second.send(f"{topic}.a/b", "missed")
    second.subscribe(f"{topic}.{after}", **named)
    second.send(f"{topic}.a/b", "new")
    assert second.bodies(1) == ["missed"]


@pytest.mark.differs("the port for AMQP is that of ActiveMQ")
def test_a_refused_subscriber_deletes_no_queue_that_it_has_not_created(broker, connect):
    with pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port_of(broker["amqp"]))) as other:
        name = other.channel().queue_declare("", durable=True).method.queue
        answer = connect().call("SUBSCRIBE", destination="/exchange/none/k", id="1", x_queue_name=name)
        assert answer.headers["message"] == "not_found"
        other.channel().queue_declare(name, passive=True)


@pytest.mark.differs("RabbitMQ deletes the queue, whoever else consumes it")
def test_unsubscribe_deletes_no_queue_that_others_consume(connect):
    topic, terms = f"/topic/{unique()}", {"x_queue_name": unique(), "durable": "true"}
    leaving, staying = connect(), connect()
    for client in (leaving, staying):
        client.subscribe(topic, **terms)
    assert leaving.call("UNSUBSCRIBE", id=topic, **terms).headers.get("message") == "resource_locked"
    staying.send(topic, "kept")
    assert staying.bodies(1) == ["kept"]


@pytest.mark.differs("RabbitMQ refuses the frame")
@pytest.mark.parametrize("transaction", [{}, {"transaction": "t"}])
def test_an_acknowledgement_from_a_former_connection_settles_nothing(connect, jobs, transaction):
    clients, ids = [connect(), connect()], []
    clients[0].send(jobs, "kept")
    for client in clients:
        client.subscribe(jobs, ack="client")
        ids.append(client.next().headers["ack"])
        if client is clients[0]:
            client.do("DISCONNECT")
    client.do("BEGIN", transaction="t")
    client.do("ACK", id=ids[0], **transaction)
    assert client.call("COMMIT", transaction="t").cmd == ("ERROR" if transaction else "RECEIPT")
    client.connection.transport.disconnect_socket()
    last = connect()
    last.subscribe(jobs)
    assert last.bodies(1) == ["kept"]


def test_a_subscriber_is_refused_if_its_arguments_would_have_no_effect(connect, jobs):
    connect().send(jobs, "creates the queue")
    answer = connect().call("SUBSCRIBE", destination=jobs, id="1", x_dead_letter_exchange="amq.direct")
    assert answer.cmd == "ERROR" and b"x-dead-letter-exchange" in answer.body


@OF_ACTIVEMQ
@pytest.mark.parametrize("headers", [{"durable": "true"}, {"durable-subscription-name": "news"}])
def test_durable_subscribers_with_other_client_ids_each_receive_all(connect, headers):
    topic, clients = f"/topic/{unique()}", [connect(client_id=unique()) for _ in range(2)]
    for client in clients:
        client.subscribe(topic, id="1", **headers)
        client.do("UNSUBSCRIBE", id="1")
    clients[0].send(topic, "a", "b")
    for client in clients:
        client.subscribe(topic, id="1", **headers)
        client.send(topic, "new")
        assert client.bodies(2) == ["a", "b"]


@pytest.mark.differs("the port for AMQP is that of ActiveMQ")
def test_a_topic_for_replies_of_jms_is_a_topic(amqp_port, connect, jobs):
    with contextlib.closing(BlockingConnection(f"amqp://127.0.0.1:{amqp_port}", timeout=PATIENCE)) as jms:
        sender = jms.create_sender(jobs)
        for _ in range(2):
            sender.send(Message("request", reply_to="answers", annotations={symbol("x-opt-jms-reply-to"): byte(1)}))
        assert jms.create_receiver(jobs, credit=0).receive().reply_to == "answers"
        client = connect()
        client.subscribe(jobs)
        assert client.next().headers["reply-to"] == "/topic/answers"


@pytest.mark.differs("the port for AMQP is that of ActiveMQ")
def test_queues_for_replies_are_queues_for_jms_and_need_not_exist_yet(amqp_port, connect, jobs):
    with contextlib.closing(BlockingConnection(f"amqp://127.0.0.1:{amqp_port}", timeout=PATIENCE)) as jms:
        client, topic, answers = connect(), f"/topic/{unique()}", unique()
        subscriber = jms.create_receiver(topic)
        client.send(topic, "request", reply_to="/temp-queue/a")
        assert subscriber.receive().annotations == {"x-opt-jms-reply-to": 0}
        jms.create_sender(jobs).send(Message("request", reply_to=answers))
        client.subscribe(jobs)
        client.send(client.next().headers["reply-to"], "reply", content_type="text/plain")
        assert bytes(jms.create_receiver(answers).receive().body) == b"reply"


@pytest.mark.differs("RabbitMQ refuses to bind a queue with other flags")
def test_unsubscribe_deletes_no_queue_of_a_subscription_that_is_not_durable(connect, jobs):
    client, topic = connect(), f"/topic/{unique()}"
    client.send(jobs, "kept")
    client.subscribe(topic, ack="client", x_queue_name=jobs.removeprefix("/queue/"))
    client.next()
    client.do("UNSUBSCRIBE", id=topic, durable="true")
    client.subscribe(f"/amq{jobs}")
    assert client.bodies(1) == ["kept"]


@OF_ACTIVEMQ
def test_the_default_priority_is_that_of_jms_only_in_its_queues(connect: Callable) -> None:
    topic, of_jms, classic, sender = f"/topic/{unique()}", connect(), connect(), connect()
    of_jms.subscribe(topic, durable_subscription_name=unique())
    classic.subscribe(topic, x_max_priority="9")
    sender.send(topic, "own", priority="7")
    sender.send(topic, "plain")
    sender.do("BEGIN", transaction="t")
    sender.send(topic, "committed", transaction="t")
    sender.do("COMMIT", transaction="t")
    sender.send(topic, "delayed", x_delay="200")
    assert [of_jms.next().headers["priority"] for _ in range(4)] == ["7", "4", "4", "4"]
    assert [classic.next().headers.get("priority") for _ in range(4)] == ["7", None, None, None]


@OF_ACTIVEMQ
@pytest.mark.parametrize("version", ["1.0", "1.1", "1.2"])
def test_a_message_keeps_its_id_and_is_settled_by_it(connect: Callable, jobs: str, version: str) -> None:
    client, ids = connect(version), []
    connect().send(jobs, "a", "b", "c", amqp_message_id="ID:repeated")
    for _ in range(2):
        client.subscribe(jobs, ack="client-individual")
        ids.append([client.next().headers["message-id"] for _ in range(3)])
        if len(ids) == 2:
            client.do("ACK", message_id=ids[1][1])
        client.do("UNSUBSCRIBE", id=jobs)
    assert ids[0] == ids[1]
    client.subscribe(jobs)
    assert client.bodies(2) == ["a", "c"]


@OF_ACTIVEMQ
def test_stomp_and_jms_see_the_same_message_id(amqp_port: int, connect: Callable) -> None:
    client, topic = connect(), f"/topic/{unique()}"
    client.subscribe(topic)
    worker = connect()
    worker.subscribe(topic, ack="client")
    with contextlib.closing(BlockingConnection(f"127.0.0.1:{amqp_port}", PATIENCE)) as jms:
        receiver = jms.create_receiver(topic)
        client.send(topic, "a", "b", message_id="copied from a received message")
        jms.create_sender(topic).send(Message("c", id="ID:of-jms"))
        ids = [receiver.receive().id for _ in range(3)]
    headers = [client.next().headers for _ in range(3)]
    assert [each["message-id"] for each in headers] == ids and len(set(ids)) == 3
    assert [worker.next().headers["message-id"].partition("@")[0] for _ in range(3)] == ids
    assert [each.get("amqp-message-id") for each in headers] == [None, None, "ID:of-jms"]


@OF_ACTIVEMQ
def test_a_late_acknowledgement_by_message_id_settles_only_its_message(connect: Callable, jobs: str) -> None:
    other, former, present = connect(), connect(), connect()
    other.send(jobs, "unprocessed", "processed", "last")
    for client in (other, former):
        client.subscribe(jobs, ack="client", prefetch_count="1")
        message_id = client.next().headers["message-id"]
    for client in (former, other):
        client.do("DISCONNECT")

    present.subscribe(jobs, ack="client")
    assert present.bodies(3) == ["unprocessed", "processed", "last"]
    present.do("ACK", message_id=message_id)
    present.do("UNSUBSCRIBE", id=jobs)
    present.subscribe(jobs)
    assert present.bodies(2) == ["unprocessed", "last"]
