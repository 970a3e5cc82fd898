"""Request and reply."""

import pytest
from cluster import Cluster, Drive
from weir import v1
from weir_harness import until


@pytest.mark.essential
def test_a_requester_that_has_left_does_not_block_the_responder(cluster: Cluster, drive: Drive) -> None:
    cluster.subscription("mailer")
    departed = drive(cluster.variables, "--request=orders")
    departed.write("forgotten")
    until(lambda: cluster.stored() == 1)
    departed.kill()

    drive(cluster.variables, "--respond=mailer")
    requester = drive(cluster.variables, "--request=orders")
    assert requester.ask("tea") == "reply TEA"
    assert requester.ask("cake") == "reply CAKE"
    until(lambda: cluster.position() == 3)

    headers = [header for got in cluster.log()[1:] for header in got.message.headers]
    assert len({header.value for header in headers if header.name == "weir-reply-to"}) == 1, "a client has one inbox"


@pytest.mark.long
def test_a_late_reply_answers_no_other_request_and_a_lost_inbox_is_replaced(cluster: Cluster, drive: Drive) -> None:
    cluster.subscription("mailer")
    requester = drive(cluster.variables, "--request=orders", "--timeout=5")
    assert requester.ask("late").startswith("failed")

    def reply_to(value: str) -> str:
        return until(lambda: (line := requester.ask(value)).startswith("reply") and line)

    drive(cluster.variables, "--respond=mailer")
    assert reply_to("tea") == "reply TEA"
    cluster.proxy.cut()
    assert reply_to("cake") == "reply CAKE"


def test_a_request_to_a_missing_topic_fails(cluster: Cluster, drive: Drive) -> None:
    assert drive(cluster.variables, "--request=absent").ask("tea") == "failed NO_TOPIC"


@pytest.mark.long
def test_each_library_answers_the_requests_of_all_others(cluster: Cluster, drivers: dict[str, Drive]) -> None:
    cluster.subscription("mailer", mode=v1.SHARED)
    requesters = [drive(cluster.variables, "--request=orders") for drive in drivers.values()]
    for language, drive in drivers.items():
        responder = drive(cluster.variables, "--respond=mailer")
        assert {requester.ask(language) for requester in requesters} == {f"reply {language.upper()}"}
        responder.kill()
