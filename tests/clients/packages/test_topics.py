"""Reading without a subscription, and creating topics and subscriptions."""

import time

import grpc
import pytest
from cluster import Cluster, Drive
from lines import finish
from spy import Spy
from weir import v1
from weir_harness import unique, until


def test_a_reader_starts_at_an_offset_or_a_time_and_finds_headers_by_name(cluster: Cluster, drive: Drive) -> None:
    cluster.topic("orders", 2)
    cluster.publish("a", "b", partition=0)
    cluster.publish("c", partition=1, headers=[v1.Header(name="g", value=b"other"), v1.Header(name="h", value=b"v")])
    time.sleep(0.05)  # the last message gets a time of its own
    cluster.publish("d", partition=0)
    last_ms = max(got.append_time_ms for got in cluster.log())

    def read(*flags: str) -> list[str]:
        return finish(drive(cluster.variables, "--read=orders", *flags))

    assert sorted(read()) == ["read a 0 0 -", "read b 0 1 -", "read c 1 0 v", "read d 0 2 -"]
    assert read("--partition=0", "--offset=1") == ["read b 0 1 -", "read d 0 2 -"]
    assert read(f"--time-ms={last_ms}") == ["read d 0 2 -"]
    assert "NO_TOPIC" in drive(cluster.variables, "--read=absent").read()


@pytest.mark.parametrize("fault", ["cut", pytest.param("freeze", marks=pytest.mark.long)])
def test_a_follower_continues_at_its_position_on_a_new_connection(cluster: Cluster, drive: Drive, fault: str) -> None:
    cluster.publish("a", "b")
    reader = drive(cluster.variables, "--read=orders", "--offset=1", "--follow")
    assert reader.read() == "read b 0 1 -"
    getattr(cluster.proxy, fault)()
    cluster.publish("c")
    assert reader.read() == "read c 0 2 -"


@pytest.mark.without("go", "rust", reason="their readers have no option for the timeout")
def test_a_read_times_out_although_each_stream_has_a_first_response(cluster: Cluster, spy: Spy, drive: Drive) -> None:
    def fail_at_messages(_: object, response: v1.ReadResponse) -> None:
        if response.messages:
            spy.calls["Read"][-1].abort(grpc.StatusCode.UNAVAILABLE, "the partition has no leader")

    spy.on_response["Read"] = fail_at_messages
    cluster.publish("a")
    assert drive(spy.variables, "--read=orders", "--timeout=3").read().startswith("error")
    assert spy.answered["Read"]


@pytest.mark.without("rust", reason="its caller chooses the replicas")
def test_a_topic_gets_three_replicas_while_one_of_three_brokers_is_not_active(spy: Spy, drive: Drive) -> None:
    def add_brokers(_: object, metadata: v1.GetMetadataResponse) -> None:
        for phase in ("active", "joining"):
            metadata.brokers.add(phase=phase)

    spy.on_response["Get"] = add_brokers
    drive(spy.variables, f"--create={unique()}")
    assert until(lambda: spy.requests["ChangeTopic"])[0].spec.replicas == 3


def test_creating_leaves_an_existing_topic_and_subscription_unchanged(cluster: Cluster, drive: Drive) -> None:
    name = unique()
    administrator = {**cluster.variables, "WEIR_TOKEN_FILE": cluster.security / "admin.token"}

    def create() -> tuple[int, int]:
        assert drive(administrator, f"--create={name}").read() == "created"
        metadata = cluster.metadata()
        [topic] = (topic for topic in metadata.topics if topic.name == f"default/{name}")
        [subscription] = metadata.subscriptions
        return len(topic.partitions), subscription.spec.mode

    assert "DENIED" in drive(cluster.variables, f"--create={name}").read()
    assert create() == (3, v1.SHARED)

    cluster.topic(name, 4)
    cluster.delete_subscription(name)
    cluster.subscription(name, name, mode=v1.KEY_SHARED)
    assert create() == (4, v1.KEY_SHARED)
