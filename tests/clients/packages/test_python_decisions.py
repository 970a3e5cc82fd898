"""The parts of the Python package that need no broker."""

import asyncio
import random
from unittest.mock import Mock

import grpc
import pytest
import weir
from google.rpc import error_details_pb2, status_pb2
from weir import _scram, v1
from weir._consumer import Consumer
from weir._errors import timed_out
from weir._handling.delivery import Delivery
from weir._handling.reports import Call, Kind, Nack, nack_of
from weir._handling.scheduler import Scheduler
from weir._outbox import Outbox


def deliver(scheduler: Scheduler, *ids: str, mode: v1.SubscriptionMode | None = v1.EXCLUSIVE, now: float = 0) -> None:
    """The first letter of an ack id is the key."""
    messages = [v1.ReceivedMessage(ack_id=id, message=v1.Message(key=id[:1].encode())) for id in ids]
    terms = None if mode is None else v1.DeliveryTerms(mode=mode)
    scheduler.receive(v1.ReceiveResponse(messages=messages, ack_deadline_ms=30_000, terms=terms), now)


def calls(scheduler: Scheduler, now: float = 0) -> list[Call]:
    return list(iter(lambda: scheduler.next_call(now), None))


def start(scheduler: Scheduler, *expired: str, now: float = 0) -> Delivery | None:
    """Answers calls until a message starts, or until there are none."""
    while not (delivery := scheduler.start_next(now)) and (due := calls(scheduler, now)):
        for call in due:
            scheduler.note_answer(call, [each for each in call.deliveries if each.ack_id in expired])
    return delivery


@pytest.mark.parametrize("seed", range(5))
def test_the_oldest_message_whose_key_is_free_starts(seed: int) -> None:
    chance = random.Random(seed)
    waiting = [f"{chance.choice('aaabbcdef')}{number}" for number in range(300)]
    scheduler = Scheduler(4)
    deliver(scheduler, *waiting)

    running: list[Delivery] = []
    while waiting:
        free = [id for id in waiting if all(id[0] != each.ack_id[0] for each in running)]
        if free and len(running) < 4 and chance.random() < 0.6:
            running.append(scheduler.start_next(0))
            assert running[-1].ack_id == free[0]
            waiting.remove(free[0])
        elif running:
            assert free or scheduler.start_next(0) is None
            scheduler.finish(running.pop(chance.randrange(len(running))), None)


def test_an_earlier_message_does_not_end_the_doubt_about_later_ones() -> None:
    scheduler = Scheduler(2)
    deliver(scheduler, "a1", "a2", "b1")
    first, failing = start(scheduler), start(scheduler)
    scheduler.finish(failing, Nack())
    scheduler.finish(first, None)
    assert start(scheduler).ack_id == "a2"

    deliver(scheduler, "b2 stale", "b1 again")
    assert start(scheduler, "b2 stale").ack_id == "b1 again"


def test_a_stale_copy_that_waits_for_its_key_is_skipped_after_the_doubt() -> None:
    scheduler = Scheduler(2)
    deliver(scheduler, "a1", "b1")
    slow, failing = start(scheduler), start(scheduler)
    scheduler.finish(failing, Nack())
    assert start(scheduler) is None

    deliver(scheduler, "a2 stale", "b1 again", "a2 again")
    assert start(scheduler, "a2 stale").ack_id == "b1 again"
    scheduler.finish(slow, None)
    assert start(scheduler, "a2 stale").ack_id == "a2 again"


def test_a_failure_waits_for_the_answers_to_earlier_acknowledgements() -> None:
    scheduler = Scheduler(1)
    deliver(scheduler, "a", "b")
    scheduler.finish(start(scheduler), None)
    scheduler.finish(start(scheduler), Nack())

    [ack] = calls(scheduler)
    scheduler.note_answer(ack, [])
    assert [call.kind for call in (ack, *calls(scheduler))] == [Kind.ACK, Kind.NACK]


def test_copies_that_an_older_broker_has_expired_cost_no_call() -> None:
    scheduler = Scheduler(1)
    deliver(scheduler, "a", "b", mode=None)
    deliver(scheduler, "a again", mode=None, now=30)
    scheduler.renew_leases(31)
    assert calls(scheduler) == []
    assert start(scheduler, now=31).ack_id == "a again"


def test_a_response_that_has_waited_through_a_pause_is_not_trusted() -> None:
    scheduler = Scheduler(1)
    scheduler.renew_leases(0)
    scheduler.renew_leases(40)
    deliver(scheduler, "a stale", "b", now=40.1)
    assert start(scheduler, "a stale", now=40.1).ack_id == "b"


def test_a_failure_has_a_bounded_delay_and_text() -> None:
    scheduler = Scheduler(1)
    deliver(scheduler, "a")
    delivery = start(scheduler)
    for attempt, delay_ms in [(1, 100), (2, 200), (8, 10_000), (2**31, 10_000)]:
        delivery.got.delivery_attempt = attempt
        assert nack_of(delivery, KeyError("total")) == Nack("KeyError: 'total'", delay_ms)

    assert nack_of(delivery, weir.Retry("busy", 60)) == Nack("busy", 60_000)
    assert nack_of(delivery, weir.Reject("ö" * 300)).reject == "ö" * 127


def test_an_exception_without_a_text_still_fails_its_message() -> None:
    class Faulty(Exception):
        def __str__(self) -> str:
            raise AttributeError

    scheduler = Scheduler(1)
    deliver(scheduler, "a")
    assert nack_of(start(scheduler), Faulty()) == Nack("Faulty: (no text)", 100)


def test_an_asyncio_subscription_raises_a_base_exception_of_its_handler(monkeypatch: pytest.MonkeyPatch) -> None:
    class Fatal(BaseException):
        pass

    async def subscribe() -> None:
        async with weir.aio.Client() as client:
            await client.subscribe("mailer", Mock(side_effect=Fatal))

    monkeypatch.setattr(Consumer, "open", lambda consumer: deliver(consumer._scheduler, "a", now=float("inf")))
    monkeypatch.setattr(Consumer, "has_settlements", lambda _: False)
    with pytest.raises(Fatal):
        asyncio.run(subscribe())


def call_failure(code: grpc.StatusCode, reason: str = "") -> grpc.RpcError:
    status = status_pb2.Status()
    status.details.add().Pack(error_details_pb2.ErrorInfo(reason=reason))

    failure = grpc.RpcError()
    failure.code, failure.details = lambda: code, lambda: ""
    failure.trailing_metadata = lambda: [("grpc-status-details-bin", status.SerializeToString())]
    return failure


def test_a_reply_is_discarded_only_if_a_broker_misses_its_inbox(monkeypatch: pytest.MonkeyPatch) -> None:
    headers = [v1.Header(name=name, value=b"1") for name in ("weir-reply-to", "weir-correlation-id")]
    request = v1.ReceivedMessage(message=v1.Message(headers=headers))
    timeouts = [call_failure(grpc.StatusCode.DEADLINE_EXCEEDED)] * 20
    stub = Mock()
    monkeypatch.setattr(v1, "RequesterStub", lambda _: stub)

    with weir.Client() as client:
        for code in (grpc.StatusCode.NOT_FOUND, grpc.StatusCode.UNAVAILABLE):
            stub.Reply.side_effect = [call_failure(code, "NO_INBOX"), *timeouts]
            client.reply(request, "tea", timeout=0.5)

        stub.Reply.side_effect = timeouts
        with pytest.raises(weir.Error, match="DEADLINE_EXCEEDED"):
            client.reply(request, "tea", timeout=0.5)


def test_a_signal_handler_can_close_the_client_during_a_publish(monkeypatch: pytest.MonkeyPatch) -> None:
    client = weir.Client()
    publisher = client.publisher("orders")
    add = Outbox.add
    monkeypatch.setattr(Outbox, "add", lambda *arguments: client.close() or add(*arguments))
    monkeypatch.setattr("weir._pipeline._JOIN_WITHIN", 0.01)

    with pytest.raises(ValueError, match="closed"):
        publisher.publish("tea")
    with pytest.raises(weir.Error, match="closed"):
        publisher.flush(timeout=0)


def routed_outbox() -> Outbox:
    outbox = Outbox(8 << 20, 60, lambda _: None)
    outbox.note_response(v1.PublishMessagesResponse(route=v1.PublishRoute(request_bytes=4 << 20)))
    return outbox


def test_a_request_has_the_encoding_of_protobuf() -> None:
    sizes = [*range(120, 130), *range(16_375, 16_385), 1 << 21]
    messages = [v1.Message(), *(v1.Message(value=bytes(size)) for size in sizes)]
    outbox = routed_outbox()
    for message in messages:
        outbox.add(message.SerializeToString(), 0)
    assert list(v1.PublishMessagesRequest.FromString(outbox.next_request()).messages) == messages


def test_a_young_message_does_not_time_out_with_an_old_one() -> None:
    outbox = routed_outbox()
    old, young = outbox.add(b"", 0), outbox.add(b"", 59)
    _, second = iter(outbox.next_request, None)
    assert outbox.fail_until(0, timed_out("late"))
    assert (old.is_done, young.is_done) == (True, False)

    outbox.begin_stream()
    assert outbox.next_request() == second


@pytest.mark.parametrize("challenge", ["r=other,s=c2FsdA==,i=4096", "r=mine2,s=c2FsdA==,i=1", "r=mine2,s=c2FsdA==,i=99999", ""])
def test_a_weak_scram_challenge_gets_no_proof(challenge: str) -> None:
    with pytest.raises(ValueError):
        _scram.respond("sha256", "secret", "n=erp,r=mine", challenge)
