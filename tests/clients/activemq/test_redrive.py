"""`weir subscription redrive` for queues, whose dead letters wait in another queue."""

import json
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from peers import Amqp, Amqp10
from proton import Message
from weir_harness import cli, unique, until, weir

pytestmark = [
    pytest.mark.differs("the command is that of Weir"),
    pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated"),
]


def redrive(broker: dict, arguments: str) -> int:
    return int(
        json.loads(cli(broker, f"subscription redrive {arguments} -o json"))["putBack"]
    )


def refusal(broker: dict, queue: str) -> str:
    with pytest.raises(subprocess.CalledProcessError) as failure:
        cli(broker, f"subscription redrive {queue}", stderr=subprocess.STDOUT)
    return str(failure.value.output)


def length(peer: Amqp, queue: str) -> int:
    return int(peer.channel.queue_declare(queue, passive=True).method.message_count)


def reject_one(peer: Amqp, queue: str, dead_letter_queue: str) -> None:
    before = length(peer, dead_letter_queue)
    peer.channel.basic_reject(
        peer.channel.basic_get(queue)[0].delivery_tag, requeue=False
    )
    until(lambda: length(peer, dead_letter_queue) > before)


def test_a_redrive_takes_only_the_dead_letters_of_its_queue_out_of_dlq(
    tmp_path: Path,
) -> None:
    with (
        weir(tmp_path, "--amqp=0") as [broker],
        closing(Amqp10(broker)) as jms,
        closing(Amqp(broker)) as peer,
    ):
        for number, queue in enumerate(
            ["mail", "orders", "orders", "orders", "orders"]
        ):
            jms.send(f"/queue/{queue}", str(number))
            reject_one(peer, queue, "DLQ")
        assert cli(broker, "subscription dead-letters orders").count("rejected") == 4
        assert "name the queue from which they came" in refusal(broker, "DLQ")

        assert redrive(broker, "orders --offset 2") == 1
        assert redrive(broker, "orders --max 1") == 1
        cli(broker, "subscription skip-dead-letters orders --offset 3 --yes")
        reject_one(peer, "orders", "DLQ")
        assert redrive(broker, "orders") == 2
        assert redrive(broker, "orders") == 0

        assert [length(peer, queue) for queue in ("orders", "mail", "DLQ")] == [3, 0, 1]
        assert peer.channel.basic_get("DLQ")[2] == b"0"
        jms.subscribe("/queue/orders")
        assert [jms.take() for _ in range(3)] == ["1", "4", "2"]


def test_a_redrive_takes_dead_letters_out_of_a_group_that_a_consumer_owns(tmp_path: Path) -> None:
    with weir(tmp_path, "--amqp=0") as [broker], closing(Amqp10(broker)) as jms, closing(Amqp(broker)) as peer:
        for number, queue in enumerate(["mail", "orders", "orders", "mail"]):
            jms.relay.send(Message(str(number).encode(), address=f"/queue/{queue}", inferred=True, group_id="a"))
            reject_one(peer, queue, "DLQ")
        owner = jms.connection.create_receiver("/queue/DLQ", credit=0)
        assert bytes(owner.receive().body) == b"0"

        assert redrive(broker, "orders") == 2
        owner.accept()
        assert bytes(owner.receive().body) == b"3"
        assert [peer.channel.basic_get("orders")[2] for _ in range(3)] == [b"1", b"2", None]


def test_a_redrive_follows_a_dead_letter_exchange_to_one_queue(broker: dict) -> None:
    queue, dead, second = unique(), unique(), unique()
    with closing(Amqp(broker)) as peer:
        channel = peer.channel
        channel.exchange_declare(dead, "fanout")
        channel.queue_declare(
            queue,
            arguments={
                "x-dead-letter-exchange": dead,
                "x-dead-letter-routing-key": "dead",
            },
        )
        channel.queue_bind(queue, "amq.topic", f"{queue}.*")
        assert "has no matching binding" in refusal(broker, queue)

        channel.queue_declare(dead)
        channel.queue_bind(dead, dead)
        peer.send(f"/topic/{queue}.eu", "job")
        reject_one(peer, queue, dead)
        assert redrive(broker, queue) == 1
        delivery, properties, body = channel.basic_get(queue)
        assert (delivery.exchange, delivery.routing_key, body) == (
            "amq.topic",
            f"{queue}.eu",
            b"job",
        )
        assert "x-death" not in (properties.headers or {})
        assert length(peer, dead) == 0

        channel.queue_declare(second)
        channel.queue_bind(second, dead)
        assert "leads to several queues" in refusal(broker, queue)


def test_a_redrive_stops_at_a_full_queue(broker: dict) -> None:
    queue, dead = unique(), unique()
    limit = {"x-max-length": 3, "x-overflow": "reject-publish"}
    with closing(Amqp(broker)) as peer:
        peer.channel.queue_declare(dead)
        peer.channel.queue_declare(queue, arguments={**limit, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead})
        for _ in range(6):
            peer.channel.basic_publish("", queue, b"job")
            until(lambda: length(peer, queue) == 1)
            reject_one(peer, queue, dead)

        assert f"1 dead letter of {queue} could not be redriven, and later ones were not tried" in refusal(broker, queue)
        assert (length(peer, queue), length(peer, dead)) == (3, 3)
