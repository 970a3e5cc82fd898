"""Transactions and half messages."""


import pytest
import weir
from cluster import Cluster, Drive
from weir import v1
from weir_harness import unique, until


def states(cluster: Cluster, group: str) -> dict[str, str]:
    """Returns the half messages that have not ended."""
    with weir.channel(*cluster.variables.values()) as channel:
        listed = v1.TransactionsStub(channel).ListTransactions(v1.ListTransactionsRequest())
    return {each.id: each.state for each in listed.transactions if each.name.endswith(group)}


def test_a_commit_whose_answer_is_lost_takes_effect_once(cluster: Cluster, drive: Drive) -> None:
    cluster.topic("payments")
    producer = drive(cluster.variables, "--transact=till")
    assert producer.ask("orders payments") == "committed"
    assert producer.ask("orders absent") == "aborted NO_TOPIC"
    cluster.proxy.loses_answers = True
    producer.write("orders payments")
    until(lambda: cluster.stored() == 2)
    cluster.proxy.cut()
    assert producer.read() == "committed"
    assert producer.ask("payments payments") == "committed"
    assert (cluster.stored(), cluster.stored("payments")) == (2, 4)


def test_a_refusal_after_a_lost_answer_is_not_reported_as_an_abort(cluster: Cluster, drive: Drive) -> None:
    cluster.topic("payments")
    producer = drive(cluster.variables, "--transact=till")
    assert producer.ask("orders") == "committed"
    cluster.proxy.loses_answers = True
    producer.write("orders payments")
    until(lambda: cluster.stored() == 2)
    cluster.delete_topic("payments")
    cluster.proxy.cut()
    assert producer.read() == "unknown NO_TOPIC"
    assert producer.ask("orders") == "committed"
    assert cluster.stored() == 3


def test_a_newer_producer_fences_the_older_one(cluster: Cluster, drive: Drive) -> None:
    older = drive(cluster.variables, "--transact=till")
    assert older.ask("orders") == "committed"
    newer = drive(cluster.variables, "--transact=till")
    assert newer.ask("orders") == "committed"
    assert older.ask("orders") == "fenced FENCED"
    assert newer.ask("orders") == "committed"
    assert cluster.stored() == 3


@pytest.mark.essential
def test_a_handler_acknowledges_its_message_with_its_results(
    cluster: Cluster, drive: Drive, capfd: pytest.CaptureFixture[str]
) -> None:
    cluster.topic("payments")
    cluster.subscription("mailer")
    cluster.publish("a", "b")
    worker = drive(cluster.variables, "--transact=worker", "--subscribe=mailer")
    assert worker.read() == "got a 1"
    assert worker.ask("payments absent") == "aborted NO_TOPIC"
    assert worker.read() == "got a 2"
    assert (cluster.position(), cluster.stored("payments")) == (0, 0)
    assert worker.ask("payments") == "committed"
    capfd.readouterr()
    assert worker.read() == "got b 1"
    assert worker.ask("payments") == "committed"
    until(lambda: cluster.position() == 2)
    cluster.publish("c")
    assert worker.read() == "got c 1"
    assert cluster.stored("payments") == 2
    assert "lease" not in capfd.readouterr().err


def test_a_fenced_handler_ends_its_subscription_and_costs_no_attempt(cluster: Cluster, drive: Drive) -> None:
    cluster.topic("payments")
    cluster.subscription("mailer")
    cluster.publish("a", "b")
    older = drive(cluster.variables, "--transact=worker", "--subscribe=mailer")
    assert older.read() == "got a 1"
    assert drive(cluster.variables, "--transact=worker").ask("payments") == "committed"
    assert older.ask("payments") == "fenced FENCED"
    assert "FENCED" in older.read()
    assert drive(cluster.variables, "--transact=worker", "--subscribe=mailer").read() == "got a 1"


def test_a_handler_that_catches_the_error_of_its_commit_still_fails(cluster: Cluster, drive: Drive) -> None:
    cluster.topic("payments")
    cluster.subscription("mailer")
    cluster.publish("a", "b")
    worker = drive(cluster.variables, "--transact=worker", "--subscribe=mailer", "--catch")
    assert worker.read() == "got a 1"
    assert worker.ask("absent") == "aborted NO_TOPIC"
    assert worker.read() == "got a 2"
    assert worker.ask("payments") == "committed"
    assert worker.read() == "got b 1"

    assert drive(cluster.variables, "--transact=worker").ask("payments") == "committed"
    assert worker.ask("payments") == "fenced FENCED"
    assert "FENCED" in worker.read()
    assert cluster.position() == 1


@pytest.mark.without("python", "aio", "go")  # their programs for 0.2.0 may discard a transaction, and acknowledge
def test_a_handler_that_forgets_its_commit_fails(cluster: Cluster, drive: Drive) -> None:
    cluster.subscription("mailer")
    cluster.publish("a")
    worker = drive(cluster.variables, "--transact=worker", "--subscribe=mailer")
    assert worker.read() == "got a 1"
    assert worker.ask("forget") == "got a 2"


def test_half_messages_are_decided_by_their_producer_or_by_checks(cluster: Cluster, drive: Drive) -> None:
    cluster.topic("payments")
    group = unique()
    producer = drive(cluster.variables, f"--group={group}")
    for id in ("kept", "dropped", "commit", "rollback", "unknown"):
        assert producer.ask(f"prepare {id}") == "done"
    assert cluster.stored() == 0
    assert producer.ask("commit kept") == "done"
    assert producer.ask("rollback dropped") == "done"
    assert "DECIDED" in producer.ask("commit dropped")

    member = drive(cluster.variables, f"--group={group}")
    member.write("check all")
    asked = {member.read() for _ in range(3)}
    assert asked == {f"asked {id} default/orders {id}" for id in ("commit", "rollback", "unknown")}
    until(lambda: states(cluster, group) == {"unknown": "parked"})
    assert (cluster.stored(), cluster.stored("payments")) == (2, 2)
    cluster.subscription("mailer")
    got: list[v1.ReceivedMessage] = []
    until(lambda: got.extend(cluster.pull("mailer")) or len(got) == 2)
    assert [each.message.value for each in got] == [b"kept", b"commit"]


def test_a_with_block_commits_unless_it_raises(cluster: Cluster) -> None:
    server, ca_file, token_file = cluster.variables.values()
    with weir.Client(server, ca_file=ca_file, token_file=token_file) as client:
        producer = client.transactional("till")
        with pytest.raises(KeyError), producer.begin() as transaction:
            transaction.publish("orders", "discarded")
            raise KeyError
        with producer.begin() as transaction:
            transaction.publish("orders", "kept")
        with pytest.raises(RuntimeError, match="has ended"):
            transaction.commit()
        with pytest.raises(RuntimeError, match="has ended"):
            transaction.publish("orders", "late")
    cluster.subscription("mailer")
    assert [got.message.value for got in cluster.pull("mailer")] == [b"kept"]
