"""Message groups, with Qpid Proton. The oracle is ActiveMQ."""

from contextlib import closing

import pytest
from peers import Stomp
from proton import Message
from proton.reactor import Copy, Selector
from proton.utils import BlockingConnection
from weir_harness import PATIENCE, unique


@pytest.fixture
def connection(amqp_port):
    with closing(BlockingConnection(f"amqp://127.0.0.1:{amqp_port}", timeout=PATIENCE)) as connection:
        yield connection


def send(connection, queue, group, *bodies):
    sender = connection.create_sender(queue, name=unique())
    for body in bodies:
        sender.send(Message(body, durable=True, group_id=group, properties={"body": body}))
    sender.close()


def take(receiver, count):
    bodies = []
    for _ in range(count):
        bodies.append(receiver.receive().body)
        receiver.accept()
    return bodies


def test_a_group_stays_with_its_consumer_until_that_closes(connection):
    queue = unique()
    send(connection, queue, "a", "a1")
    first = connection.create_receiver(queue, name="first", credit=0)
    assert take(first, 1) == ["a1"]

    second = connection.create_receiver(queue, name="second", credit=10)
    send(connection, queue, "a", "a2", "a3", "a4")
    send(connection, queue, "b", "b1")
    send(connection, queue, None, "ungrouped")
    assert take(second, 2) == ["b1", "ungrouped"]
    assert take(first, 1) == ["a2"]

    first.close()
    assert take(second, 2) == ["a3", "a4"]


def test_a_browser_owns_no_group_and_a_selector_skips_within_one(connection):
    queue = unique()
    send(connection, queue, "a", "a1", "a2", "a3")
    browser = connection.create_receiver(queue, name="browser", credit=5, options=Copy())
    assert [browser.receive().body for _ in range(3)] == ["a1", "a2", "a3"]

    selective = connection.create_receiver(queue, name="selective", options=Selector("body = 'a2'"))
    assert take(selective, 1) == ["a2"]
    selective.close()
    assert take(connection.create_receiver(queue, name="rest", credit=5), 2) == ["a1", "a3"]


@pytest.mark.differs("the oracles of STOMP and AMQP 1.0 are different brokers")
def test_stomp_shares_the_groups_of_jms(connection, broker):
    queue = unique()
    send(connection, queue, "a", "a1")
    owner = connection.create_receiver(queue, credit=0)
    assert take(owner, 1) == ["a1"]

    with closing(Stomp(broker)) as stomp:
        stomp.send(f"/queue/{queue}", "a2", JMSXGroupID="a")
        stomp.send(f"/queue/{queue}", "b1", JMSXGroupID="b")
        stomp.subscribe(f"/queue/{queue}")
        assert stomp.take() == "b1"
        owner.close()
        assert stomp.take() == "a2"
