"""Concurrent handlers: keys, kept messages, failures, and the end."""

import contextlib
import queue
import random
import time

import pytest
from cluster import Cluster, Drive
from lines import read, send
from spy import Spy
from weir import v1
from weir_harness import until


def test_handlers_run_together_up_to_the_concurrency_but_not_for_one_key(cluster: Cluster, drive: Drive) -> None:
    cluster.subscription("mailer", mode=v1.SHARED)
    cluster.publish("a:1", "a:2", "x", "y", "z")
    worker = drive(cluster.variables, "--work=mailer", "--concurrency=3")
    assert sorted(read(worker, 3)) == ["got a:1 1", "got x 1", "got y 1"]
    assert worker.ask("ack a:1") == "got a:2 1"
    assert worker.ask("ack y") == "got z 1"
    send(worker, ["ack a:2", "ack x", "ack z"])
    until(lambda: cluster.position() == 5)


@pytest.mark.parametrize("mode", [pytest.param("KEY_SHARED", marks=pytest.mark.essential), "EXCLUSIVE"])
def test_no_message_overtakes_a_failed_one_of_its_key(cluster: Cluster, drive: Drive, mode: str) -> None:
    cluster.topic("orders", 2)
    cluster.subscription("mailer", mode=mode, backoff_min_ms=1)
    expected = dict.fromkeys("abcdef", 0)
    values = [f"{key}:{number}" for number in range(20) for key in expected]
    failing = set(random.Random(0).sample(values, 20))
    cluster.publish(*values)

    worker = drive(cluster.variables, "--work=mailer", "--concurrency=4")

    def answer(line: str) -> None:
        _, value, _ = line.split()
        key, number = value.split(":")
        if int(number) != expected[key]:
            # A failure also returns the running messages of an exclusive partition, which may so be repeated.
            assert mode == "EXCLUSIVE" and int(number) < expected[key], f"{value} instead of {expected[key]}"
        elif value not in failing:
            expected[key] += 1
        worker.write(f"fail {value}" if value in failing else f"ack {value}")
        failing.discard(value)

    def is_settled() -> bool:
        with contextlib.suppress(queue.Empty):
            answer(worker.read(patience=0))  # a repetition may follow the last new message
        return cluster.position() == cluster.stored()

    while min(expected.values()) < 20:
        answer(worker.read())
    until(is_settled)


def test_a_kept_message_frees_its_worker_but_not_its_key(cluster: Cluster, drive: Drive) -> None:
    cluster.subscription("mailer", mode=v1.KEY_SHARED)
    cluster.publish("a:1", "a:2", "b:1")
    worker = drive(cluster.variables, "--work=mailer")
    assert worker.read() == "got a:1 1"
    assert worker.ask("keep a:1") == "got b:1 1"
    worker.write("ack b:1")
    assert worker.ask("fail a:1") == "got a:1 2"

    cluster.publish("b:2")
    assert worker.ask("keep a:1") == "got b:2 1"
    assert cluster.position() == 0
    worker.write("ack b:2")
    assert worker.ask("ack a:1") == "got a:2 1"
    until(lambda: cluster.position() == 1)


@pytest.mark.parametrize(("backoff_min_ms", "delays"), [(0, [100, 200, 400]), (1, [None] * 3)])
def test_a_failing_handler_backs_off_and_its_error_is_in_the_dead_letter(
    cluster: Cluster, spy: Spy, drive: Drive, backoff_min_ms: int, delays: list[int | None]
) -> None:
    cluster.subscription("mailer", backoff_min_ms=backoff_min_ms, deliveries_max=3, dead_letter_topic=cluster.dead_letters())
    cluster.publish("a")
    worker = drive(spy.variables, "--work=mailer")
    for attempt in (1, 2, 3):
        assert worker.read() == f"got a {attempt}"
        worker.write("fail a")

    [letter] = cluster.pull("dead")
    assert b"the handler fails" in {header.name: header.value for header in letter.message.headers}["weir-dead-detail"]
    assert [nack.delay_ms if nack.HasField("delay_ms") else None for nack in spy.requests["NackIds"]] == delays


def test_a_message_that_crashes_its_consumers_becomes_a_dead_letter(cluster: Cluster, spy: Spy, drive: Drive) -> None:
    cluster.subscription("mailer", mode=v1.FAILOVER, deliveries_max=2, dead_letter_topic=cluster.dead_letters())
    cluster.publish("poison", "harmless")
    spy.hold("ExtendIds")  # the first consumer ends before it has reported the start

    for variables, attempt in [(spy.variables, 1), (cluster.variables, 1), (cluster.variables, 2)]:
        worker = drive(variables, "--work=mailer")
        assert worker.read() == f"got poison {attempt}"
        worker.kill()
    assert drive(cluster.variables, "--work=mailer").read() == "got harmless 1"
    assert [letter.message.value for letter in cluster.pull("dead")] == [b"poison"]


@pytest.mark.essential
def test_sigterm_waits_for_running_and_kept_messages_and_starts_no_others(cluster: Cluster, drive: Drive) -> None:
    cluster.subscription("mailer", mode=v1.SHARED)
    cluster.publish(*"abcde")
    worker = drive(cluster.variables, "--work=mailer", "--concurrency=2")
    assert sorted(read(worker, 2)) == ["got a 1", "got b 1"]
    assert worker.ask("keep a") == "got c 1"

    worker.process.terminate()
    assert worker.read() == "stopping"
    send(worker, ["ack b", "ack c"])
    time.sleep(0.3)  # only the kept message remains
    assert worker.ask("ack a") == "ended"
    assert cluster.position() == 3
    assert [(got.message.value, got.delivery_attempt) for got in cluster.pull("mailer")] == [(b"d", 1), (b"e", 1)]


@pytest.mark.long
def test_a_kept_message_that_is_never_settled_does_not_prevent_the_end(cluster: Cluster, drive: Drive) -> None:
    cluster.subscription("mailer", mode=v1.SHARED)
    cluster.publish("a")
    worker = drive(cluster.variables, "--work=mailer")
    assert worker.read() == "got a 1"
    worker.write("keep a")
    worker.process.terminate()
    assert read(worker, 2) == ["stopping", "ended"]
    assert [got.message.value for got in cluster.pull("mailer")] == [b"a"]


def test_a_running_handler_keeps_its_key_when_its_stream_ends(cluster: Cluster, drive: Drive) -> None:
    cluster.subscription("mailer", mode=v1.KEY_SHARED)
    cluster.publish("a:1", "a:2")
    worker = drive(cluster.variables, "--work=mailer", "--concurrency=2")
    assert worker.read() == "got a:1 1"
    cluster.proxy.cut()
    cluster.publish("b:1")
    assert worker.read() == "got b:1 1"

    worker.write("ack b:1")
    assert worker.ask("fail a:1").startswith("got a:1 ")
    assert worker.ask("ack a:1") == "got a:2 1"
    worker.write("ack a:2")
    until(lambda: cluster.position() == 3)


def test_a_deleted_subscription_ends_its_consumer_with_the_reason(cluster: Cluster, drive: Drive) -> None:
    cluster.subscription("mailer")
    cluster.publish("a")
    worker = drive(cluster.variables, "--work=mailer", "--auto")
    assert worker.read() == "got a 1"
    cluster.delete_subscription("mailer")
    assert "NO_SUBSCRIPTION" in worker.read()
