"""AMQP 1.0 frame by frame, for the sequences that no library sends on request."""

import socket
import struct

import pytest
from proton import Data, Described, symbol, ubyte, uint, ulong
from weir_harness import PATIENCE, unique

pytestmark = pytest.mark.differs("it expects Weir's choice of frames")

OPEN, BEGIN, ATTACH, FLOW, TRANSFER, DISPOSITION, DETACH, END, CLOSE = range(0x10, 0x19)
ACCEPTED, REJECTED, SOURCE, TARGET, VALUE = 0x24, 0x25, 0x28, 0x29, 0x77
COORDINATOR, DECLARE, DISCHARGE, TRANSACTIONAL = 0x30, 0x31, 0x32, 0x34
WIDE, PART_BYTES, CONTROL = 1_000_000, 60_000, 99


def of(code, *fields):
    return Described(ulong(code), list(fields))


def encode(value):
    data = Data()
    data.put_object(value)
    return data.encode()


def decode(encoded, data):
    """Returns the first value, and the bytes after it. Binary values are views into `data`."""
    data.clear()
    size = data.decode(encoded)
    data.rewind()
    data.next()
    return data.get_object(), encoded[size:]


class Peer:
    """A connection with one session. It settles nothing unless it is told to."""

    def __init__(self, port, window=WIDE, container="peer"):
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self.input, self.window, self.sent, self.received = self.socket.makefile("rb"), window, 0, 0
        self.data = Data()
        self.socket.sendall(b"AMQP\0\x01\0\0")
        self.input.read(8)
        self.write(OPEN, container)
        self.write(BEGIN, None, uint(0), uint(window), uint(WIDE))
        self.expect(BEGIN)

    def write(self, code, *fields, payload=b""):
        body = encode(of(code, *fields)) + payload
        self.socket.sendall(struct.pack(">IBBH", 8 + len(body), 2, 0, 0) + body)

    def read(self):
        """Returns the code, the fields and the payload of the next frame."""
        while (size := struct.unpack(">I4x", self.input.read(8))[0]) == 8:
            pass
        frame, payload = decode(self.input.read(size - 8), self.data)
        self.received += frame.descriptor == TRANSFER
        return frame.descriptor, frame.value, payload

    def expect(self, wanted):
        while (frame := self.read())[0] != wanted:
            assert frame[0] not in (END, CLOSE), frame
        return frame[1]

    def sender(self, handle, address, name=None):
        target = of(TARGET, address) if address else of(COORDINATOR)
        self.write(ATTACH, name or unique(), uint(handle), False, None, None, of(SOURCE), target, None, None, uint(0))

    def receiver(self, handle, *source, credit=10, name=None, presettled=False, drains=False):
        self.write(
            ATTACH, name or unique(), uint(handle), True, ubyte(presettled), None, of(SOURCE, *source), of(TARGET)
        )
        session = uint(self.received), uint(self.window), uint(0), uint(WIDE)
        self.write(FLOW, *session, uint(handle), uint(0), uint(credit), None, drains)

    def settle_down(self):
        """Returns once the broker has handled all earlier frames."""
        self.write(
            FLOW, uint(self.received), uint(self.window), uint(0), uint(WIDE), None, None, None, None, None, True
        )
        while len(fields := self.expect(FLOW)) > 4 and fields[4] is not None:
            pass

    def send(self, handle, value, state=None, properties=b""):
        message = properties + encode(Described(ulong(VALUE), value))
        for at in range(0, len(message), PART_BYTES):
            has_more, part = at + PART_BYTES < len(message), message[at : at + PART_BYTES]
            self.write(
                TRANSFER, uint(handle), uint(self.sent), b"t", uint(0), False, has_more, None, state, payload=part
            )
        self.sent += 1

    def outcome(self):
        """The outcome of the last message."""
        while (fields := self.expect(DISPOSITION))[2] != self.sent - 1:
            pass
        return fields[4]

    def declare(self):
        self.sender(CONTROL, None)
        self.send(CONTROL, of(DECLARE))
        return bytes(self.outcome().value[0])

    def commit(self, transaction):
        self.send(CONTROL, of(DISCHARGE, transaction, False))
        return self.outcome()

    def close(self):
        self.write(CLOSE)
        self.expect(CLOSE)


@pytest.fixture
def peer(amqp_port):
    peers = []
    yield lambda **options: peers.append(Peer(amqp_port, **options)) or peers[-1]
    for each in peers:
        each.input.close()
        each.socket.close()


def fill(peer, *values, address=None):
    address, sender = address or unique(), peer()
    sender.sender(0, address)
    for value in values:
        sender.send(0, value)
        assert sender.outcome().descriptor == ACCEPTED
    return address


def left(peer, queue):
    """The unacknowledged messages of a queue."""
    browser, values = peer(), []
    browser.receiver(0, queue, *[None] * 5, symbol("copy"), credit=100, drains=True)
    while (frame := browser.read())[0] != FLOW:
        assert frame[0] in (ATTACH, TRANSFER), frame
        section, rest = None, frame[2]
        while rest:
            section, rest = decode(rest, Data())
        values += [section.value] if section else []
    return values


def is_rollback(outcome):
    return outcome.descriptor == REJECTED and outcome.value[0].value[0] == "amqp:transaction:rollback"


@pytest.mark.parametrize("target", ["too large", "refused"])
def test_a_transaction_does_not_commit_without_a_message_whose_link_has_ended(peer, target):
    jobs, worker = fill(peer, "job"), peer()
    transaction = worker.declare()
    worker.receiver(0, jobs)
    worker.expect(TRANSFER)
    worker.write(DISPOSITION, True, uint(0), uint(0), True, of(TRANSACTIONAL, transaction, of(ACCEPTED)))
    worker.sender(1, "/exchange/none/k" if target == "refused" else unique())
    worker.send(1, "x" * (1 if target == "refused" else 17 << 20), of(TRANSACTIONAL, transaction))
    assert is_rollback(worker.commit(transaction))
    worker.close()
    assert left(peer, jobs) == ["job"]


def test_a_transaction_does_not_commit_with_a_message_that_has_returned(peer):
    jobs, results, worker = fill(peer, "job"), fill(peer), peer()
    transaction = worker.declare()
    worker.receiver(0, jobs)
    worker.expect(TRANSFER)
    worker.write(DETACH, uint(0), True)
    worker.write(DISPOSITION, True, uint(0), uint(0), True, of(TRANSACTIONAL, transaction, of(ACCEPTED)))
    worker.sender(1, results)
    worker.send(1, "result", of(TRANSACTIONAL, transaction))
    assert is_rollback(worker.commit(transaction))
    assert (left(peer, jobs), left(peer, results)) == (["job"], [])


@pytest.mark.parametrize("other", ["/exchange/none/k", "topic://{}"])
def test_a_durable_subscription_keeps_its_messages_unless_its_topic_changes(peer, other):
    topic, container = unique(), unique()
    subscriber = peer(container=container)

    def visit(handle, address):
        subscriber.receiver(handle, address, uint(2), symbol("never"), credit=0, name="s")
        subscriber.write(DETACH, uint(handle), False)
        subscriber.expect(DETACH)

    visit(0, f"/topic/{topic}")
    fill(peer, "kept", address=f"/topic/{topic}")
    visit(1, other.format(topic))
    assert left(peer, f"jms.{container}.s") == ["kept"]


def test_a_range_that_ends_before_its_beginning_settles_nothing(peer):
    queue, consumer = fill(peer, *"abc"), peer()
    consumer.receiver(0, queue)
    for _ in "abc":
        consumer.expect(TRANSFER)
    consumer.write(DISPOSITION, True, uint(1), uint(0), True, of(ACCEPTED))
    consumer.write(CLOSE)
    assert b"amqp:invalid-field" in consumer.input.read()
    assert left(peer, queue) == [*"abc"]


def test_a_presettled_message_stays_until_the_window_lets_it_pass(peer):
    queue, consumer = fill(peer, *"abc"), peer(window=1)
    consumer.receiver(0, queue, presettled=True, drains=True)
    consumer.expect(TRANSFER)
    consumer.settle_down()
    consumer.close()
    assert left(peer, queue) == [*"c"]


def behind_a_closed_window(peer):
    consumer = peer(window=0)
    consumer.receiver(0, fill(peer, "a"), drains=True)
    consumer.settle_down()
    return consumer


def test_a_closed_window_does_not_delay_another_link(peer):
    client = behind_a_closed_window(peer)
    client.sender(1, unique())
    assert [client.read()[0] for _ in range(2)] == [ATTACH, FLOW]


def test_few_bytes_wait_behind_a_closed_window(peer):
    client, queue = behind_a_closed_window(peer), unique()
    for _ in range(11):
        client.write(DETACH, uint(0), True)
        client.sender(0, queue, name="n" * 100_000)
    assert client.expect(CLOSE)[0].value[0] == "amqp:resource-limit-exceeded"


def test_idle_browsers_leave_memory_for_further_ones(peer):
    queue, client = fill(peer, *["x" * (4 << 20)] * 2), peer()
    for handle in range(20):
        client.receiver(handle, queue, *[None] * 5, symbol("copy"), credit=1)
        while client.expect(TRANSFER)[5]:
            pass


@pytest.mark.parametrize("user", [b"admin", "admin", symbol("admin")], ids=repr)
def test_no_type_of_user_id_names_another_user(peer, user):
    client = peer()
    client.sender(0, unique())
    client.send(0, "forged", properties=encode(of(0x73, None, user)))
    assert client.outcome().value[0].value[0] == "amqp:unauthorized-access"
