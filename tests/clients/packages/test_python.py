"""What only the Python package has."""

import asyncio
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import weir
from cluster import Serve
from weir import _settings, v1
from weir_harness import PATIENCE


def test_a_channel_for_stubs_follows_a_new_ca(serve: Serve) -> None:
    cluster = serve()
    request = v1.PublishRequest(topic="orders", messages=[v1.Message(value=b"x")])
    with weir.channel(*cluster.variables.values()) as channel:
        publisher = v1.PublisherStub(channel)
        assert publisher.Publish(request).base_offset == 0
        cluster.restart_with_another_ca()
        assert publisher.Publish(request).base_offset == 1
        assert publisher.Publish.future(request=request, timeout=60).result().base_offset == 2
        assert publisher.Publish.with_call(request)[0].base_offset == 3


def test_receive_continues_through_a_restart_with_another_ca(serve: Serve) -> None:
    cluster = serve()
    cluster.subscription("mailer")
    with ThreadPoolExecutor() as pool, weir.channel(*cluster.variables.values()) as channel:
        v1.SessionStub(channel).WhoAmI(v1.WhoAmIRequest())
        cluster.kill()
        first = pool.submit(next, weir.receive(v1.SubscriberStub(channel), "mailer"))
        cluster.restart_with_another_ca()
        cluster.publish("a")
        assert first.result(timeout=PATIENCE).message.value == b"a"


def test_an_open_stream_outlasts_a_change_of_the_ca_file(serve: Serve) -> None:
    cluster = serve()
    cluster.subscription("mailer")
    cluster.publish("a")
    subscriber = v1.SubscriberStub(weir.channel(*cluster.variables.values()))
    stream = subscriber.Receive(v1.ReceiveRequest(subscription="mailer"), timeout=60)
    [got] = next(stream).messages
    with (cluster.security / "ca.crt").open("a") as bundle:
        bundle.write((cluster.security / "internal-ca.crt").read_text())
    ack = v1.AcknowledgeIdsRequest(subscription="mailer", ack_ids=[got.ack_id])
    assert not subscriber.AcknowledgeIds(ack).failures
    cluster.publish("b")
    assert next(stream).messages[0].message.value == b"b"


def test_code_precedes_variables_and_variables_precede_the_volume_of_the_pod(
    serve: Serve, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = serve()
    monkeypatch.setattr(_settings, "POD_VOLUME", cluster.security)
    monkeypatch.setenv("WEIR_SERVER", cluster.proxy.address)

    def account(client: weir.Client) -> str:
        with client:
            return v1.SessionStub(client.channel).WhoAmI(v1.WhoAmIRequest()).principal.rpartition(":")[2]

    assert account(weir.Client()) == "application"
    monkeypatch.setenv("WEIR_TOKEN_FILE", str(cluster.security / "admin.token"))
    assert account(weir.Client()) == "admin"
    assert account(weir.Client(token_file=shutil.copy(cluster.security / "token", tmp_path))) == "application"


def test_the_message_of_an_asynchronous_handler_is_not_acknowledged(serve: Serve) -> None:
    cluster = serve()
    cluster.subscription("mailer")
    cluster.publish("a")

    async def handle(_: v1.ReceivedMessage) -> None:
        pass

    server, ca, token = cluster.variables.values()
    with weir.Client(server, ca_file=ca, token_file=token) as client, pytest.raises(TypeError, match="asynchronous"):
        client.subscribe("mailer", handle)
    assert cluster.position() == 0


@pytest.mark.parametrize("failure", [ConnectionError, asyncio.CancelledError])
def test_the_future_that_a_handler_returns_decides_about_its_message(serve: Serve, failure: type[BaseException]) -> None:
    cluster = serve()
    cluster.subscription("mailer")
    cluster.publish("a")
    stop = threading.Event()
    attempts = []

    def work(got: v1.ReceivedMessage) -> None:
        attempts.append(got.offset)
        if len(attempts) == 1:
            raise failure
        stop.set()

    server, ca, token = cluster.variables.values()
    with ThreadPoolExecutor(2) as pool, weir.Client(server, ca_file=ca, token_file=token) as client:
        consumer = pool.submit(client.subscribe, "mailer", lambda got: pool.submit(work, got), stop=stop)
        consumer.result(PATIENCE)
    assert attempts == [0, 0]
    assert cluster.position() == 1


def test_a_message_that_its_handler_returns_through_the_stubs_is_redelivered(serve: Serve) -> None:
    cluster = serve()
    cluster.subscription("mailer")
    cluster.publish("a", "b")
    stop = threading.Event()
    offsets = []

    def work(got: v1.ReceivedMessage) -> None:
        offsets.append(got.offset)
        if len(offsets) == 1:
            v1.SubscriberStub(channel).NackIds(v1.NackIdsRequest(subscription="mailer", ack_ids=[got.ack_id], delay_ms=1_000))
        if got.offset == 1:
            stop.set()

    server, ca, token = cluster.variables.values()
    with weir.channel(server, ca, token) as channel, weir.Client(server, ca_file=ca, token_file=token) as client:
        client.subscribe("mailer", work, stop=stop, prefetch=1)
    assert offsets == [0, 0, 1]
