"""The publisher: futures, batches, its buffer, and repetitions."""

import time

import grpc
import pytest
from cluster import Cluster, Drive, Serve
from google.rpc import code_pb2, error_details_pb2, status_pb2
from lines import assert_key_order, finish, keyed, places, read, send
from spy import Spy
from weir import v1
from weir_harness import Program, until

through_gateway = pytest.mark.without("rust", reason="its producer sends record batches to the leaders")


def connected(drive: Drive, variables: dict[str, str], *flags: str) -> Program:
    """Returns a publisher that has stored the value 0 of `keyed`."""
    publisher = drive(variables, "--publisher=orders", *flags)
    assert publisher.ask("key-0 0").startswith("stored 0 ")
    return publisher


def sent(spy: Spy) -> list[v1.PublishMessagesRequest]:
    return [request for request in spy.requests["PublishMessages"] if request.messages]


@pytest.mark.essential
def test_messages_whose_answers_are_lost_are_stored_once_and_in_key_order(cluster: Cluster, drive: Drive) -> None:
    cluster.topic("orders", 3)
    publisher = drive(cluster.variables, "--publisher=orders")
    send(publisher, keyed(range(20), 20))
    outcomes = read(publisher, 20)

    cluster.proxy.loses_answers = True
    send(publisher, keyed(range(20, 3_000), 20))
    until(lambda: len(cluster.log()) > 20)
    cluster.proxy.cut()

    stored = places(outcomes + finish(publisher))
    assert len(stored) == 3_000
    assert stored == cluster.places()
    assert_key_order(stored, 20)
    assert {partition for partition, _ in stored.values()} == {0, 1, 2}


def test_a_repetition_is_stored_once_although_the_topic_has_grown(cluster: Cluster, drive: Drive) -> None:
    publisher = connected(drive, cluster.variables)
    cluster.proxy.loses_answers = True
    send(publisher, keyed(range(1, 100), 100))
    until(lambda: cluster.stored() > 1)
    cluster.topic("orders", 7)
    cluster.proxy.cut()
    assert {"0": (0, 0), **places(read(publisher, 99))} == cluster.places()

    keys = iter(range(10_000))
    until(lambda: places([publisher.ask(f"{next(keys)} later")])["later"][0] > 0, "a new partition is used")


def test_a_publisher_leaves_a_frozen_connection(cluster: Cluster, drive: Drive) -> None:
    publisher = connected(drive, cluster.variables)
    cluster.proxy.freeze()
    send(publisher, keyed(range(1, 50), 5))
    assert places(finish(publisher)) == {str(number): (0, number) for number in range(1, 50)}
    assert cluster.stored() == 50


def test_flush_waits_for_all_earlier_messages(cluster: Cluster, drive: Drive) -> None:
    publisher = drive(cluster.variables, "--publisher=orders")
    assert publisher.ask("flush") == "flushed"
    send(publisher, [*keyed(range(5_000), 7), "flush"])
    while publisher.read() != "flushed":
        pass
    publisher.kill()
    assert cluster.stored() == 5_000


@pytest.mark.parametrize(
    ("limit", "size"),
    [pytest.param(1_000, 2_000, marks=pytest.mark.essential), (None, 2_000_000), (None, 34_000_000)],
)
def test_a_message_that_is_too_large_fails_alone(cluster: Cluster, drive: Drive, limit: int | None, size: int) -> None:
    cluster.topic("orders", message_bytes_max=limit)
    publisher = drive(cluster.variables, "--publisher=orders")
    send(publisher, [*keyed(range(300), 1), f"key-0 *{size}", *keyed(range(300, 600), 1)])

    outcomes = read(publisher, 601)
    outcomes.remove(f"failed *{size} TOO_LARGE")
    assert places(outcomes) == cluster.places() == {str(number): (0, number) for number in range(600)}


def test_repetitions_are_stored_once_under_a_small_message_limit(cluster: Cluster, drive: Drive) -> None:
    cluster.topic("orders", message_bytes_max=500)
    publisher = connected(drive, cluster.variables)
    cluster.proxy.loses_answers = True
    send(publisher, [*keyed(range(1, 2_000), 1), "echo"])
    assert publisher.read() == "echo"
    until(lambda: cluster.stored() > 1)
    cluster.proxy.cut()

    assert places(finish(publisher)) == {str(number): (0, number) for number in range(1, 2_000)}
    assert cluster.stored() == 2_000


def test_a_full_buffer_makes_the_caller_wait(cluster: Cluster, drive: Drive) -> None:
    publisher = connected(drive, cluster.variables, "--buffer-bytes=10000")
    cluster.proxy.loses_answers = True
    send(publisher, ["- *6000", "echo", *["- *6000"] * 20, "echo"])
    assert publisher.read() == "echo"
    until(lambda: cluster.stored() > 1)
    time.sleep(0.5)  # a caller that does not wait reaches the second echo
    assert cluster.stored() == 2

    cluster.proxy.cut()
    lines = read(publisher, 22)
    assert lines.index("echo") > 0
    assert publisher.ask("- *50000") == "stored *50000 0 22", "an empty buffer takes any size"


def test_a_full_backlog_refuses_messages_until_it_has_room(cluster: Cluster, drive: Drive) -> None:
    cluster.subscription("mailer", backlog_quota=v1.BacklogQuota(messages=3, refuse_publish=True))
    publisher = drive(cluster.variables, "--publisher=orders")
    outcomes = []

    def publish() -> str:
        outcomes.append(publisher.ask(f"- {len(outcomes)}"))
        return outcomes[-1]

    until(lambda: publish().startswith("failed"))
    assert outcomes[-1].endswith(" BACKLOG_FULL")
    drive(cluster.variables, "--work=mailer", "--auto")
    until(lambda: publish().startswith("stored"))
    assert places([line for line in outcomes if not line.endswith(" BACKLOG_FULL")]) == cluster.places()


def test_a_permanent_error_fails_the_buffered_messages_but_no_later_ones(cluster: Cluster, drive: Drive) -> None:
    publisher = drive(cluster.variables, "--publisher=absent")
    send(publisher, ["- a", "- b"])
    assert sorted(read(publisher, 2)) == ["failed a NO_TOPIC", "failed b NO_TOPIC"]
    cluster.topic("absent")
    assert publisher.ask("- c") == "stored c 0 0"
    assert drive(cluster.variables, "--publisher=other/orders").ask("- a") == "failed a DENIED"


@pytest.mark.long
def test_a_message_fails_at_its_timeout_and_the_publisher_continues(cluster: Cluster, drive: Drive) -> None:
    publisher = connected(drive, cluster.variables, "--timeout=15")
    cluster.proxy.loses_answers = True
    assert publisher.ask("- unknown").startswith("failed unknown")
    cluster.proxy.cut()
    assert publisher.ask("- later") == "stored later 0 2"
    assert list(cluster.places()) == ["0", "unknown", "later"]


@pytest.mark.long
def test_a_publisher_outlasts_its_tokens(serve: Serve, drive: Drive) -> None:
    cluster = serve("--token-lifetime=2s")
    publisher = connected(drive, cluster.variables)
    for number in range(1, 80):
        time.sleep(0.2)  # a stream ends 10 s after its token
        assert publisher.ask(f"- {number}") == f"stored {number} 0 {number}"


def test_a_delayed_message_is_published_at_its_time(cluster: Cluster, drive: Drive) -> None:
    publisher = drive(cluster.variables, "--publisher=orders")
    send(publisher, ["k tomorrow 86400000", "k now", "k soon 200"])
    assert len(places(finish(publisher))) == 3
    until(lambda: cluster.stored() >= 2)
    assert set(cluster.places()) == {"now", "soon"}


@through_gateway
def test_two_requests_go_at_once_and_further_ones_when_they_are_full(spy: Spy, drive: Drive) -> None:
    publisher = connected(drive, spy.variables)
    gate = spy.hold("PublishMessages")
    publisher.write("- 1")
    until(lambda: len(sent(spy)) >= 2)
    publisher.write("- 2")
    until(lambda: len(sent(spy)) >= 3)
    for number in range(3, 20):
        assert publisher.ask(f"- {number}\necho") == "echo"

    gate.set()
    finish(publisher)
    assert {request.first_number: len(request.messages) for request in sent(spy)} == {0: 1, 1: 1, 2: 1, 3: 17}


@through_gateway
def test_at_most_eight_requests_are_unanswered_and_they_are_repeated_unchanged(
    cluster: Cluster, spy: Spy, drive: Drive
) -> None:
    cluster.topic("orders", message_bytes_max=1_000)
    publisher = connected(drive, spy.variables)
    gate = spy.hold("PublishMessages")
    send(publisher, [*keyed(range(1, 2_000), 1), "echo"])
    assert publisher.read() == "echo"
    until(lambda: len({request.first_number for request in sent(spy)}) >= 9)
    unanswered = {request.SerializeToString() for request in sent(spy)[1:]}
    assert len(unanswered) == 8

    count = len(sent(spy))
    spy.calls["PublishMessages"][-1].cancel()
    gate.set()
    assert len(places(finish(publisher))) == 1_999
    assert {request.SerializeToString() for request in sent(spy)[count : count + 8]} == unanswered
    assert cluster.stored() == 2_000


@through_gateway
@pytest.mark.long
def test_an_idle_stream_is_closed_and_the_next_message_opens_another(spy: Spy, drive: Drive) -> None:
    publisher = connected(drive, spy.variables)
    until(lambda: not any(call.is_active() for call in spy.calls["PublishMessages"]))
    assert publisher.ask("- later") == "stored later 0 1"


@through_gateway
def test_an_older_broker_fails_publishers_and_readers(spy: Spy, drive: Drive) -> None:
    def refuse_as_version_0_2(call: grpc.ServicerContext) -> None:
        status = status_pb2.Status(code=code_pb2.PERMISSION_DENIED, message="this port does not have the method")
        status.details.add().Pack(error_details_pb2.ErrorInfo(reason="DENIED", domain="weir.dev"))
        call.set_trailing_metadata([("grpc-status-details-bin", status.SerializeToString())])
        call.abort(grpc.StatusCode.PERMISSION_DENIED, status.message)

    spy.on_call.update(PublishMessages=refuse_as_version_0_2, Read=refuse_as_version_0_2)
    assert drive(spy.variables, "--publisher=orders").ask("- a").startswith("failed a")
    assert "0.3.0" in drive(spy.variables, "--read=orders").read()
