"""Handlers, leases and delivery attempts."""

import os
import shutil
import signal
import time
from pathlib import Path

import pytest
from cluster import Cluster, Drive, Serve
from spy import Spy
from weir import v1
from weir_harness import until


def test_a_failed_message_is_redelivered_in_order_and_a_rejected_one_is_a_dead_letter(cluster: Cluster, drive: Drive) -> None:
    cluster.subscription("mailer", deliveries_max=5, dead_letter_topic=cluster.dead_letters())
    cluster.publish("a", "b", "c")
    consumer = drive(cluster.variables, "--subscribe=mailer")
    assert consumer.read() == "got a 1"
    assert consumer.ask("fail") == "got a 2"
    assert consumer.ask("ack") == "got b 1"
    assert consumer.ask("reject") == "got c 1"
    consumer.write("ack")
    until(lambda: cluster.position() == 3)
    [letter] = cluster.pull("dead")
    assert letter.message.value == b"b"
    assert v1.Header(name="weir-dead-detail", value=b"unreadable") in letter.message.headers


def test_a_handler_outlasts_the_deadline_and_clients_outlast_their_tokens(serve: Serve, drive: Drive, tmp_path: Path) -> None:
    cluster = serve("--token-lifetime=2s")
    cluster.subscription("mailer", ack_deadline_ms=4_000)
    publisher = drive(cluster.variables, "--publish=orders")
    assert publisher.ask("slow") == "stored 0"
    assert publisher.ask("prefetched") == "stored 1"
    consumer = drive({**cluster.variables, "SHORT_TOKENS": "1"}, "--subscribe=mailer")  # Rust needs an option for them
    assert consumer.read() == "got slow 1"

    # The handler works until a stream whose token is not replaced has ended, 10 s after that token.
    cluster.subscription("idle", filter="size > 100")
    copied = shutil.copy(cluster.security / "token", tmp_path)
    outdated = drive({**cluster.variables, "WEIR_TOKEN_FILE": copied}, "--subscribe=idle")
    assert "UNAUTHENTICATED" in outdated.read()
    assert publisher.ask("later") == "stored 2"
    assert consumer.ask("ack") == "got prefetched 1"
    until(lambda: cluster.position() == 1)


def test_a_handler_outlasts_the_deadline_while_prefetched_messages_back_up(cluster: Cluster, drive: Drive) -> None:
    cluster.subscription("mailer", mode=v1.SHARED, ack_deadline_ms=3_000)
    cluster.publish("slow")
    consumer = drive(cluster.variables, "--subscribe=mailer")
    assert consumer.read() == "got slow 1"
    for _ in range(31):
        cluster.publish("x" * 900_000)
    time.sleep(10)  # the handler works for several deadlines
    consumer.write("ack")
    until(lambda: cluster.position() == 1)


def test_a_stuck_handler_loses_its_message(cluster: Cluster, drive: Drive) -> None:
    cluster.subscription("mailer", mode=v1.SHARED, ack_deadline_ms=300_000)
    cluster.publish("a")
    consumer = drive(cluster.variables, "--subscribe=mailer", "--lease-max=1")
    assert consumer.read() == "got a 1"
    [got] = cluster.pull("mailer")
    assert got.delivery_attempt == 2
    cluster.publish("b")
    assert consumer.ask("ack") == "got b 1"


@pytest.mark.long
def test_a_handler_that_is_stuck_since_an_earlier_stream_ends_the_current_one(cluster: Cluster, spy: Spy, drive: Drive) -> None:
    cluster.subscription("mailer", mode=v1.SHARED, ack_deadline_ms=300_000)
    cluster.publish("a")
    consumer = drive(spy.variables, "--subscribe=mailer", "--lease-max=10")
    assert consumer.read() == "got a 1"

    spy.calls["Receive"][-1].cancel()
    until(lambda: sum(len(response.messages) for _, response in spy.answered["Receive"]) == 2)
    assert [got.message.value for got in cluster.pull("mailer")] == [b"a"]


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_message_that_no_handler_saw_costs_no_attempt(cluster: Cluster, spy: Spy, drive: Drive, is_killed: bool) -> None:
    cluster.subscription("mailer", mode=v1.SHARED)
    cluster.publish(*"abcde")
    leaving = drive(spy.variables, "--subscribe=mailer")
    assert leaving.read() == "got a 1"
    expected = {f"got {value} 1" for value in "bcde"}
    if is_killed:
        until(lambda: spy.has_start_of("a"))
        leaving.kill()
        expected.add("got a 2")
    else:
        leaving.process.terminate()
        assert leaving.read() == "stopping"
        assert leaving.ask("ack") == "ended"
        assert cluster.position() == 1

    following = drive(cluster.variables, "--subscribe=mailer")
    seen = set()
    for _ in expected:
        seen.add(following.read())
        following.write("ack")
    assert seen == expected
    until(lambda: cluster.position() == 5)
    following.process.terminate()
    assert following.process.wait(timeout=60) == 0


@pytest.mark.parametrize("fault", [signal.SIGKILL, pytest.param(signal.SIGSTOP, marks=pytest.mark.long)], ids=["killed", "frozen"])
def test_clients_continue_at_another_address_when_their_broker_fails(serve: Serve, drive: Drive, fault: signal.Signals) -> None:
    cluster = serve("--brokers=3", "--no-restart")
    cluster.subscription("mailer")
    variables = cluster.direct_variables()
    publisher = drive(variables, "--publish=orders")
    consumer = drive(variables, "--subscribe=mailer")
    pipelined = drive(variables, "--publisher=orders")
    assert pipelined.ask("- before") == "stored before 0 0"
    assert consumer.read() == "got before 1"
    assert publisher.ask("during") == "stored 1"
    assert consumer.ask("ack") == "got during 1"

    os.kill(cluster.brokers[0]["pid"], fault)
    assert publisher.ask("after") == "stored 2"
    # Messages are redelivered if the failure precedes their acknowledgements.
    while (line := consumer.ask("ack")).startswith(("got before", "got during")):
        pass
    assert line == "got after 1"
    assert pipelined.ask("- last") == "stored last 0 3"
