"""What a library tells the broker about its messages, and how it avoids stale copies."""

import signal
import time

import grpc
import pytest
from cluster import Cluster, Drive
from lines import read, send
from spy import Spy
from weir import v1
from weir_harness import until

EXPIRED = v1.Error(code=grpc.StatusCode.FAILED_PRECONDITION.value[0], reason="ACK_ID_EXPIRED")
UNAVAILABLE = v1.Error(code=grpc.StatusCode.UNAVAILABLE.value[0], message="the partition has no leader")


@pytest.mark.parametrize(
    ("flag", "first", "most"), [("--concurrency=1", 32, 10_000), ("--concurrency=50", 100, 10_000), ("--prefetch=5", 5, 5)]
)
def test_the_prefetch_follows_the_options(cluster: Cluster, spy: Spy, drive: Drive, flag: str, first: int, most: int) -> None:
    cluster.subscription("mailer")
    drive(spy.variables, "--work=mailer", flag)
    request = until(lambda: spy.requests["Receive"])[0]
    assert (request.max_outstanding_messages, request.outstanding_grows_to or first) == (first, most)


def test_handlers_do_not_wait_for_the_broker_and_are_acknowledged_in_batches(cluster: Cluster, spy: Spy, drive: Drive) -> None:
    cluster.subscription("mailer", mode=v1.SHARED, ack_deadline_ms=300_000)
    cluster.publish(*map(str, range(2_500)))
    gates = [spy.hold("ExtendIds"), spy.hold("AcknowledgeIds")]
    worker = drive(spy.variables, "--work=mailer", "--auto", "--prefetch=2500")
    assert read(worker, 2_500) == [f"got {number} 1" for number in range(2_500)]

    for gate in gates:
        gate.set()
    until(lambda: cluster.position() == 2_500)
    assert len(spy.calls["AcknowledgeIds"]) + len(spy.calls["ExtendIds"]) < 100


def test_running_kept_and_prefetched_messages_outlast_the_deadline(cluster: Cluster, spy: Spy, drive: Drive) -> None:
    cluster.subscription("mailer", mode=v1.SHARED, ack_deadline_ms=4_000)
    cluster.publish("kept", "running", *map(str, range(200)))
    worker = drive(spy.variables, "--work=mailer", "--prefetch=1000")
    assert worker.read() == "got kept 1"
    assert worker.ask("keep kept") == "got running 1"
    assert cluster.pull("mailer", wait_ms=6_000) == []
    assert not spy.has_start_of("0")

    send(worker, ["ack kept", "ack running"])
    for number in range(200):
        assert worker.read() == f"got {number} 1"
        worker.write(f"ack {number}")
    until(lambda: cluster.position() == 202)
    assert sum(len(response.messages) for _, response in spy.answered["Receive"]) == 202


@pytest.mark.parametrize("has_terms", [True, False])
def test_a_start_that_must_be_confirmed_is_skipped_if_its_lease_has_ended(
    cluster: Cluster, spy: Spy, drive: Drive, has_terms: bool
) -> None:
    def demand_confirmation(_: object, response: v1.ReceiveResponse) -> None:
        response.terms.confirm_starts = True
        if not has_terms:
            response.ClearField("terms")

    def expire(request: v1.ExtendIdsRequest, response: v1.SettleIdsResponse) -> None:
        if spy.ack_id("stale") in request.ack_ids:
            response.failures.add(index=list(request.ack_ids).index(spy.ack_id("stale")), error=EXPIRED)

    spy.on_response.update(Receive=demand_confirmation, ExtendIds=expire)
    cluster.subscription("mailer", mode=v1.SHARED)
    cluster.publish("stale", "fresh")
    assert drive(spy.variables, "--work=mailer").read() == "got fresh 1"
    assert spy.has_start_of("fresh")
    assert has_terms or not any(request.unstarted for request in spy.requests["ExtendIds"])


def test_a_lane_waits_for_its_failure_and_its_stale_copies_cost_few_calls(cluster: Cluster, spy: Spy, drive: Drive) -> None:
    cluster.subscription("mailer")
    cluster.publish(*map(str, range(500)))
    worker = drive(spy.variables, "--work=mailer", "--prefetch=500")
    assert worker.read() == "got 0 1"

    gate = spy.hold("NackIds")
    worker.write("fail 0")
    until(lambda: spy.requests["NackIds"])
    time.sleep(0.3)  # the next message still has its lease
    gate.set()
    assert worker.read() == "got 0 2"
    assert len(spy.calls["ExtendIds"]) < 20

    spy.hold("ExtendIds")
    assert worker.ask("ack 0") == "got 1 1", "the doubt has ended"


@pytest.mark.parametrize("suffixes", [[":first"], [":first", ":second"]], ids=["single", "pairs"])
def test_a_failure_costs_no_extensions_of_other_keys(cluster: Cluster, spy: Spy, drive: Drive, suffixes: list[str]) -> None:
    keys = 30
    cluster.subscription("mailer", mode=v1.KEY_SHARED, ack_deadline_ms=300_000)
    cluster.publish(*(f"{key}{suffix}" for key in range(keys) for suffix in suffixes))
    worker = drive(spy.variables, "--work=mailer", "--prefetch=100")
    until(lambda: sum(len(response.messages) for _, response in spy.answered["Receive"]) == keys * len(suffixes))

    for key in range(keys):
        assert worker.read() == f"got {key}{suffixes[0]} 1"
        worker.write(f"fail {key}{suffixes[0]}")
        until(lambda key=key: len(spy.answered["NackIds"]) > key)
    assert sum(len(request.ack_ids) for request in spy.requests["ExtendIds"] if request.unstarted) <= 5 * keys


def test_an_id_that_fails_with_a_transient_error_is_repeated(cluster: Cluster, spy: Spy, drive: Drive) -> None:
    def fail_twice(_: object, response: v1.SettleIdsResponse) -> None:
        if len(spy.answered["AcknowledgeIds"]) < 2:
            del response.failures[:]
            response.failures.add(index=0, error=UNAVAILABLE)

    spy.on_response["AcknowledgeIds"] = fail_twice
    cluster.subscription("mailer")
    cluster.publish("a")
    drive(spy.variables, "--work=mailer", "--auto")
    until(lambda: len(spy.requests["AcknowledgeIds"]) >= 3)
    assert all(ack.ack_ids == [spy.ack_id("a")] for ack in spy.requests["AcknowledgeIds"])


@pytest.mark.long
def test_a_stream_ends_if_its_messages_cannot_be_settled(cluster: Cluster, spy: Spy, drive: Drive) -> None:
    spy.on_call["AcknowledgeIds"] = lambda call: call.abort(grpc.StatusCode.UNAVAILABLE, UNAVAILABLE.message)
    cluster.subscription("mailer", ack_deadline_ms=300_000)
    cluster.publish("a")
    worker = drive(spy.variables, "--work=mailer")
    assert worker.read() == "got a 1"
    assert worker.ask("ack a").startswith("got a ")

    spy.on_call.clear()
    worker.write("ack a")
    until(lambda: cluster.position() == 1)


@pytest.mark.long
def test_a_consumer_leaves_a_frozen_connection(cluster: Cluster, drive: Drive) -> None:
    cluster.subscription("mailer", ack_deadline_ms=300_000)
    cluster.publish("before")
    worker = drive(cluster.variables, "--work=mailer", "--auto")
    assert worker.read() == "got before 1"
    until(lambda: cluster.position() == 1)

    cluster.proxy.freeze()
    cluster.publish("after")
    assert worker.read() == "got after 1"
    until(lambda: cluster.position() == 2)


@pytest.mark.long
def test_a_paused_process_keeps_its_stream_and_skips_its_old_copies(cluster: Cluster, spy: Spy, drive: Drive) -> None:
    cluster.subscription("mailer", mode=v1.SHARED, ack_deadline_ms=6_000)
    cluster.publish("running", "stale")
    worker = drive(spy.variables, "--work=mailer")
    assert worker.read() == "got running 1"
    until(lambda: spy.has_start_of("running"))
    streams = len(spy.calls["Receive"])

    worker.process.send_signal(signal.SIGSTOP)
    cluster.publish("unread")
    until(lambda: sum(len(response.messages) for _, response in spy.answered["Receive"]) >= 3)
    cluster.acknowledge(0, 3)  # as another consumer would, after the deadline
    time.sleep(7)
    worker.write("ack running")
    worker.process.send_signal(signal.SIGCONT)

    cluster.publish("fresh")
    assert worker.read() == "got fresh 1"
    assert len(spy.calls["Receive"]) == streams
