"""Delayed messages in transactions. `jms/Features.java` has those of JMS."""

from contextlib import closing

import pika
import pytest
from peers import Amqp, Stomp
from weir_harness import unique

pytestmark = [
    pytest.mark.differs("RabbitMQ needs a plugin for delays"),
    pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated"),
]
HOUR_MS = 3_600_000


@pytest.mark.parametrize("kind", ["queue", "topic"])
def test_only_a_commit_of_stomp_schedules_messages(broker: dict, kind: str) -> None:
    address = f"/{kind}/{unique()}"
    with closing(Stomp(broker)) as publisher, closing(Stomp(broker)) as consumer:
        consumer.subscribe(address)
        publisher.begin()
        publisher.send(address, "aborted", AMQ_SCHEDULED_DELAY=100)
        publisher.call("ABORT", **publisher.transaction)

        publisher.begin()
        for body, delay_ms in [("late", HOUR_MS), ("soon", 500), ("now", 0)]:
            publisher.send(address, body, AMQ_SCHEDULED_DELAY=delay_ms)
        publisher.commit()
        assert {consumer.take(), consumer.take()} == {"now", "soon"}


def test_copies_that_follow_a_large_commit_keep_their_delay(broker: dict) -> None:
    topic = f"/topic/{unique()}"
    with closing(Stomp(broker)) as publisher, closing(Stomp(broker)) as consumer:
        for _ in range(12):
            consumer.subscribe(topic)

        publisher.begin()
        publisher.send(topic, "x" * 800_000, AMQ_SCHEDULED_DELAY=HOUR_MS)
        publisher.send(topic, "soon", AMQ_SCHEDULED_DELAY=500)
        publisher.commit()
        assert [consumer.take()[:10] for _ in range(12)] == ["soon"] * 12


def test_a_transaction_has_the_copies_before_and_behind_a_delayed_exchange(
    broker: dict,
) -> None:
    now, later = unique(), unique()
    with closing(Amqp(broker)) as peer:
        peer.channel.exchange_declare(now, "fanout")
        peer.channel.exchange_declare(
            later, "x-delayed-message", arguments={"x-delayed-type": "fanout"}
        )
        peer.channel.exchange_bind(later, now)
        for name in (now, later):
            peer.channel.queue_declare(name)
            peer.channel.queue_bind(name, name)

        peer.begin()
        for body, delay_ms, end in [
            ("rolled back", 1, peer.channel.tx_rollback),
            ("late", HOUR_MS, peer.commit),
            ("soon", 100, peer.commit),
        ]:
            peer.channel.basic_publish(
                now, "", body, pika.BasicProperties(headers={"x-delay": delay_ms})
            )
            end()

        assert [peer.channel.basic_get(now)[2] for _ in range(3)] == [
            b"late",
            b"soon",
            None,
        ]
        peer.subscribe(f"/queue/{later}")
        assert peer.take() == "soon"
