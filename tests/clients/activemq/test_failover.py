"""Producers of STOMP and AMQP 1.0 at each of three brokers, while the leaders of their queue are killed."""

import collections
import contextlib
import itertools
import json
import os
import queue
import re
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
import stomp
from proton import Delivery, Message, ProtonException
from proton.reactor import Copy
from proton.utils import BlockingConnection
from stomp.exception import StompException
from weir_harness import PATIENCE, WEIR, port_of, until, weir

KILLS = int(os.environ.get("KILLS", "3"))
QUEUE = "jobs"
ROUND = 200  # messages of a producer for each kill
WINDOW = 10  # those of them that are unconfirmed at a time

pytestmark = [
    pytest.mark.failover,
    pytest.mark.differs("it kills brokers of Weir"),
    pytest.mark.timeout((KILLS + 5) * PATIENCE),
]


class Stomp(stomp.ConnectionListener):
    protocol = "stomp"

    def __init__(self, broker):
        self.frames = queue.Queue()
        self.connection = stomp.Connection12([("127.0.0.1", port_of(broker["stomp"]))], reconnect_attempts_max=1)
        self.connection.set_listener("", self)
        self.connection.connect()
        self.expect("CONNECTED")

    def on_message(self, frame):
        self.frames.put(frame)

    on_connected = on_receipt = on_error = on_message

    def on_disconnected(self):
        self.frames.put(None)

    def expect(self, command):
        frame = self.frames.get(timeout=PATIENCE)
        if frame is None or frame.cmd == "ERROR":
            raise ConnectionError(f"ERROR {frame.body}" if frame else "lost")
        assert frame.cmd == command
        return frame.headers

    def publish(self, messages):
        """Yields once for each confirmation."""
        for fields in messages:
            self.connection.send(f"/queue/{QUEUE}", "job", headers=fields, receipt=fields["number"])
        for fields in messages:
            assert self.expect("RECEIPT")["receipt-id"] == fields["number"]
            yield

    def consume(self, **headers):
        headers["prefetch-count"] = 100
        self.connection.subscribe(f"/queue/{QUEUE}", "1", "client-individual", headers)
        while True:
            fields = self.expect("MESSAGE")
            self.connection.ack(fields["ack"])
            yield fields

    def close(self):
        self.connection.transport.disconnect_socket()


class Amqp:
    protocol = "amqp"

    def __init__(self, broker):
        self.connection = BlockingConnection(f"amqp://{broker['amqp']}", timeout=PATIENCE)
        self.sender = None

    def publish(self, messages):
        """Yields once for each confirmation."""
        self.sender = self.sender or self.connection.create_sender(QUEUE)
        for sent in [self.sender.link.send(Message("job", durable=True, properties=fields)) for fields in messages]:
            self.connection.wait(lambda sent=sent: sent.settled)
            if sent.remote_state != Delivery.ACCEPTED:
                raise ConnectionError(f"{sent.remote_state} {sent.remote.condition}")
            sent.settle()
            yield

    def consume_unevenly(self):
        """Reads with two consumers. The slow one handles a message only while the fast one has none."""
        slow, fast = (self.connection.create_receiver(QUEUE, name=name, credit=0) for name in ("slow", "fast"))
        for receiver in (slow, fast):
            receiver.link.flow(WINDOW)

        while True:
            self.connection.wait(lambda: slow.fetcher.has_message or fast.fetcher.has_message)
            receiver = fast if fast.fetcher.has_message else slow
            yield receiver.fetcher.pop().properties
            receiver.accept()
            receiver.link.flow(1)

    def browse(self):
        browser = self.connection.create_receiver(QUEUE, credit=100, options=Copy())
        while True:
            yield browser.receive().properties
            if browser.fetcher.unsettled:
                browser.accept()

    def close(self):
        with contextlib.suppress(ProtonException):
            self.connection.close()


class Producer:
    """Stays with one broker. After a failure it connects again, and repeats all that is unconfirmed."""

    def __init__(self, kind, broker):
        self.kind, self.broker, self.name = (kind, broker, f"{kind.protocol}@{broker['name']}")
        self.allowed = self.confirmed = 0
        self.failures = collections.Counter()

    def run(self, stop):
        while not stop.is_set():
            before = self.confirmed
            try:
                with contextlib.closing(self.kind(self.broker)) as client:
                    self.publish(client, stop)
            except (OSError, ProtonException, StompException) as error:
                if self.confirmed > before:
                    self.failures[str(error) or type(error).__name__] += 1
                time.sleep(0.2)

    def publish(self, client, stop):
        fields = {"protocol": self.kind.protocol, "producer": self.name}
        while not stop.wait(0.01):
            numbers = range(self.confirmed, min(self.confirmed + WINDOW, self.allowed))
            for _ in client.publish([fields | {"number": str(number)} for number in numbers]):
                self.confirmed += 1


def healthy_partition(brokers):
    """Waits until the partition of the queue has a leader and three replicas in sync."""
    command = [WEIR, "--server", ",".join(broker["client"] for broker in brokers), "-o", "json", "topic", "describe"]
    found = {}

    def is_healthy():
        time.sleep(0.2)
        answer = subprocess.run([*command, QUEUE], capture_output=True, timeout=PATIENCE, check=False)
        if answer.returncode:
            return False
        found.update(json.loads(answer.stdout)["assignment"][0])
        return found["leader"] and found["settled"] and len(found["inSync"] or ()) == 3

    until(is_healthy)
    return found


def kill(broker, log):
    """Returns once `weir serve` has started the broker again."""

    def pid():
        return int([broker["pid"], *re.findall(rf"broker {broker['name']} has pid (\d+)\n", log.read_text())][-1])

    killed = pid()
    os.kill(killed, signal.SIGKILL)
    until(lambda: pid() != killed)


def kill_leaders(brokers, producers, log):
    def wait_for(holds):
        until(lambda: holds() or any(run.done() for run in runs))
        for run in runs:
            assert not run.done(), run.result()

    stop = threading.Event()
    with ThreadPoolExecutor(len(producers)) as pool:
        runs = [pool.submit(producer.run, stop) for producer in producers]
        try:
            for _ in range(KILLS):
                leader = healthy_partition(brokers)["leader"]
                for producer in producers:
                    producer.allowed += ROUND
                wait_for(lambda: any(each.allowed - each.confirmed < ROUND * 3 // 4 for each in producers))
                kill(next(broker for broker in brokers if broker["id"] == leader), log)
                wait_for(lambda: all(each.confirmed == each.allowed for each in producers))
        finally:
            stop.set()


def check(title, messages, producers):
    """Reads until all confirmed messages have come, each for the first time after its predecessor."""
    following = {producer.name: 0 for producer in producers}
    confirmed, duplicates = sum(producer.confirmed for producer in producers), 0
    while sum(following.values()) < confirmed:
        fields = next(messages)
        name, number = fields["producer"], int(fields["number"])
        assert name in following, f"{title}: {fields} is not selected"
        assert number <= following[name], f"{title}: {number} of {name} has come before {following[name]}"
        if number == following[name]:
            following[name] += 1
        else:
            duplicates += 1
    print(f"{title}: {confirmed} messages, {duplicates} duplicates")


def test_killed_leaders_lose_no_confirmed_message_and_any_broker_selects_and_browses(tmp_path, capsys):
    with weir(tmp_path, "--brokers=3", "--amqp=0", "--stomp=0") as brokers, capsys.disabled():
        with contextlib.closing(Amqp(brokers[0])) as client:
            client.connection.create_sender(QUEUE)
        producers = [Producer(kind, broker) for kind in (Stomp, Amqp) for broker in brokers]
        kill_leaders(brokers, producers, tmp_path / "weir.log")
        print(f"\n{KILLS} leaders killed")
        for producer in producers:
            print(f"{producer.name}: {producer.confirmed} confirmed, failures: {dict(producer.failures)}")

        # leadership returns to the first replica at some time
        partition = healthy_partition(brokers)
        follower = next(each for each in brokers if each["id"] not in (partition["leader"], partition["replicas"][0]))
        of_stomp, of_amqp = producers[:3], producers[3:]
        with contextlib.closing(Amqp(follower)) as client:
            check("browsed", client.browse(), producers)
        with contextlib.closing(Stomp(follower)) as client:
            check("consumed with a selector", client.consume(selector="protocol = 'amqp'"), of_amqp)
        with contextlib.closing(Stomp(follower)) as client:
            # the last acknowledgements of the first consumer may be lost
            rest = (fields for fields in client.consume() if fields["protocol"] == "stomp")
            check("left by the selector, and consumed", rest, of_stomp)
        assert healthy_partition(brokers)["leader"] != follower["id"]


def test_message_groups_keep_their_order_when_the_leader_is_killed(tmp_path):
    groups = [SimpleNamespace(name=name, confirmed=5 * WINDOW) for name in "abcd"]
    with weir(tmp_path, "--brokers=3", "--amqp=0") as brokers:
        with contextlib.closing(Amqp(brokers[0])) as client:
            sender = client.connection.create_sender(QUEUE)
            for group in groups:
                for number in range(group.confirmed):
                    fields = {"producer": group.name, "number": number}
                    sender.send(Message("job", durable=True, group_id=group.name, properties=fields))

        leader = healthy_partition(brokers)["leader"]
        with contextlib.closing(Amqp(next(each for each in brokers if each["id"] != leader))) as client:
            messages = client.consume_unevenly()
            before = list(itertools.islice(messages, 3 * WINDOW))
            kill(next(each for each in brokers if each["id"] == leader), tmp_path / "weir.log")
            check("grouped", itertools.chain(before, messages), groups)
