"""The calls that the programs of RabbitMQ's six tutorials make with pika. Each program has its own connection."""

import contextlib
import queue
import threading
import uuid

import pika
import pytest
from probe import PATIENCE, QUORUM, connect, eventually


class Listener:
    """A program that sets up a channel, and then stays in `start_consuming`. Its callback passes values to `report`."""

    def __init__(self, set_up):
        self._reports = queue.Queue()
        self._connection = connect()
        self._channel = self._connection.channel()
        set_up(self._channel, self._reports.put)
        self._thread = threading.Thread(target=self._channel.start_consuming, daemon=True)
        self._thread.start()

    def take(self, count):
        return [self._reports.get(timeout=PATIENCE) for _ in range(count)]

    def stop(self):
        if self._thread.is_alive():
            self._connection.add_callback_threadsafe(self._channel.stop_consuming)
            self._thread.join(PATIENCE)
            self._connection.close()


@pytest.fixture
def listen():
    with contextlib.ExitStack() as stack:

        def start(set_up):
            listener = Listener(set_up)
            stack.callback(listener.stop)
            return listener

        yield start


def send_to_queue(name, body, properties=None):
    with connect() as connection:
        channel = connection.channel()
        channel.queue_declare(queue=name, durable=True, arguments=QUORUM)
        channel.basic_publish(exchange="", routing_key=name, body=body, properties=properties)


def emit(exchange, kind, *keys):
    """Publishes each key as its own body, and closes without awaiting a confirmation."""
    with connect() as connection:
        channel = connection.channel()
        channel.exchange_declare(exchange=exchange, exchange_type=kind)
        for key in keys:
            channel.basic_publish(exchange=exchange, routing_key=key, body=key)


def subscriber(exchange, kind, *keys):
    def set_up(channel, report):
        channel.exchange_declare(exchange=exchange, exchange_type=kind)
        name = channel.queue_declare(queue="", exclusive=True).method.queue
        for key in keys:
            channel.queue_bind(exchange=exchange, queue=name, routing_key=key)
        channel.basic_consume(name, lambda _channel, _method, _properties, body: report(body.decode()), auto_ack=True)

    return set_up


def test_a_message_waits_for_its_receiver(broker, listen):
    def receiver(channel, report):
        channel.queue_declare(queue=name, durable=True, arguments=QUORUM)
        channel.basic_consume(name, lambda _channel, _method, _properties, body: report(body), auto_ack=True)

    name = broker.name("greetings")
    send_to_queue(name, "early")
    listener = listen(receiver)
    assert listener.take(1) == [b"early"]
    send_to_queue(name, "late")
    assert listener.take(1) == [b"late"]


def test_a_busy_worker_gets_no_task_and_its_own_outlives_it(broker, listen):
    def worker(finishes):
        def set_up(channel, report):
            def work(channel, method, _properties, body):
                if finishes:
                    channel.basic_ack(delivery_tag=method.delivery_tag)
                report((body, method.redelivered))

            channel.queue_declare(queue=name, durable=True, arguments=QUORUM)
            channel.basic_qos(prefetch_count=1)
            channel.basic_consume(queue=name, on_message_callback=work)

        return set_up

    name, persistent = broker.name("tasks"), pika.BasicProperties(delivery_mode=pika.DeliveryMode.Persistent)
    stuck = listen(worker(finishes=False))
    send_to_queue(name, "long", persistent)
    assert stuck.take(1) == [(b"long", False)]
    other = listen(worker(finishes=True))
    for task in ("a", "b", "c"):
        send_to_queue(name, task, persistent)
    assert sorted(other.take(3)) == [(b"a", False), (b"b", False), (b"c", False)]
    stuck.stop()
    assert other.take(1) == [(b"long", True)]


def test_each_subscriber_gets_every_message(broker, listen):
    exchange = broker.name("events")
    listeners = [listen(subscriber(exchange, "fanout", None)) for _ in range(2)]
    emit(exchange, "fanout", "", "a", "b")
    assert [listener.take(3) for listener in listeners] == [["", "a", "b"]] * 2
    for listener in listeners:
        listener.stop()
    assert eventually(lambda: broker.publish(exchange, ""), "returned") == "returned"


def test_a_subscriber_gets_the_keys_that_it_has_bound(broker, listen):
    exchange = broker.name("alerts")
    pager, screen = (
        listen(subscriber(exchange, "direct", "high")),
        listen(subscriber(exchange, "direct", "low", "high")),
    )
    emit(exchange, "direct", "low", "other", "high")
    assert pager.take(1) == ["high"]
    assert screen.take(2) == ["low", "high"]


def test_a_subscriber_gets_the_keys_that_match_its_patterns_once(broker, listen):
    exchange, keys = broker.name("readings"), ["roof", "cellar.heat", "roof.wind.gust", "roof.heat", "roof.wind"]
    everything = listen(subscriber(exchange, "topic", "#"))
    some = listen(subscriber(exchange, "topic", "roof.*", "*.heat"))
    emit(exchange, "topic", *keys)
    assert everything.take(5) == keys
    assert some.take(3) == ["cellar.heat", "roof.heat", "roof.wind"]


def test_each_caller_gets_the_reply_to_its_request(broker, listen):
    def server(channel, _report):
        def answer(channel, method, request, body):
            properties = pika.BasicProperties(correlation_id=request.correlation_id)
            channel.basic_publish("", request.reply_to, str(int(body) ** 2), properties)
            channel.basic_ack(delivery_tag=method.delivery_tag)

        channel.queue_declare(queue=name, durable=True, arguments=QUORUM)
        channel.basic_qos(prefetch_count=1)
        channel.basic_consume(queue=name, on_message_callback=answer)

    def caller():
        def call(number):
            request = pika.BasicProperties(reply_to=inbox, correlation_id=str(uuid.uuid4()))
            channel.basic_publish(exchange="", routing_key=name, properties=request, body=str(number))
            while request.correlation_id not in replies:
                channel.connection.process_data_events(time_limit=None)
            return int(replies[request.correlation_id])

        channel, replies = broker.connect().channel(), {}
        inbox = channel.queue_declare(queue="", exclusive=True).method.queue
        channel.basic_consume(inbox, lambda _c, _m, reply, body: replies.update({reply.correlation_id: body}), True)
        return call

    name = broker.name("squares")
    listen(server)
    first, second = caller(), caller()
    assert [first(3), second(4), first(5)] == [9, 16, 25]
