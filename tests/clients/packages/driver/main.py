"""Lets a test control the Python client through lines of text. conftest.py describes them."""

import argparse
import contextlib
import os
import queue
import select
import signal
import sys
import threading
from collections.abc import Callable
from datetime import UTC, datetime

import weir
from through_aio import ThroughAio

parser = argparse.ArgumentParser()
for mode in ("publish", "trace", "subscribe", "transact", "group", "publisher", "work", "respond", "request", "read", "create"):
    parser.add_argument(f"--{mode}")
for number in ("prefetch", "partition", "offset", "time-ms"):
    parser.add_argument(f"--{number}", type=int)
for switch in ("aio", "auto", "catch", "follow"):
    parser.add_argument(f"--{switch}", action="store_true")
parser.add_argument("--concurrency", type=int, default=1)
parser.add_argument("--buffer-bytes", type=int, default=8 << 20)
parser.add_argument("--timeout", type=float, default=60)
parser.add_argument("--lease-max", type=float, default=3600)
flags = parser.parse_args()
stop = threading.Event()


def say(*words: object) -> None:
    """Writes a line in one piece, also from several threads or a signal handler."""
    os.write(1, f"{' '.join(map(str, words))}\n".encode())


def publish(client: weir.Client) -> None:
    for line in sys.stdin:
        stored = client.publish(flags.publish, line.strip(), key="k", headers={"h": "v"}, timeout=flags.timeout)
        say("stored", stored.base_offset)


def publish_traced(client: weir.Client) -> None:
    from opentelemetry.propagate import extract
    from opentelemetry.sdk.trace import TracerProvider

    parent = extract({"traceparent": f"00-{'a' * 32}-{'b' * 16}-01", "tracestate": "a=1"})
    tracer = TracerProvider().get_tracer("driver")
    message = weir.v1.Message()
    own = weir.v1.Message(headers=[weir.v1.Header(name="traceparent", value=b"own")])
    with tracer.start_as_current_span("publish", parent) as span:
        client.publish_all(flags.trace, [message, own])
    client.publish_all(flags.trace, [message])
    ids = span.get_span_context()
    say(f"{ids.trace_id:032x}-{ids.span_id:016x}")


def read_answer() -> str:
    """Waits in short turns: Python handles a signal that arrives just before a blocking read only after that read."""
    with open(0, "rb", buffering=0, closefd=False) as answers:
        while not select.select([answers], [], [], 0.05)[0]:
            pass
        return answers.readline().decode().strip()


def announce(got: weir.v1.ReceivedMessage) -> None:
    say("got", got.message.value.decode(), got.delivery_attempt)


def handle(got: weir.v1.ReceivedMessage) -> None:
    announce(got)
    answer = read_answer()
    if answer == "reject":
        raise weir.Reject("unreadable")
    if answer != "ack":
        raise RuntimeError("the handler fails")


def commit(transaction: weir.Transaction, topics: str) -> None:
    for topic in topics.split():
        transaction.publish(topic, "x")
    try:
        transaction.commit(wait_applied=True)
    except weir.Error as error:
        outcomes = {weir.Aborted: "aborted", weir.OutcomeUnknown: "unknown", weir.Fenced: "fenced"}
        say(outcomes[type(error)], error.reason)
        raise
    say("committed")


def transact(client: weir.Client) -> None:
    producer = client.transactional(flags.transact, timeout=flags.timeout)

    def process(got: weir.v1.ReceivedMessage) -> None:
        announce(got)
        transaction = producer.begin()
        transaction.ack(flags.subscribe, got)
        with contextlib.suppress(weir.Error) if flags.catch else contextlib.nullcontext():
            commit(transaction, read_answer())

    if flags.subscribe:
        client.subscribe(flags.subscribe, process)
    for line in sys.stdin:
        with contextlib.suppress(weir.Error):  # it has printed the outcome
            commit(producer.begin(), line)


def answer_check(question: weir.v1.CheckQuestion) -> bool | None:
    say("asked", question.id, question.topic, question.message.value.decode())
    return {"commit": True, "rollback": False}.get(question.id)


def decide(group: weir.ProducerGroup) -> None:
    for line in sys.stdin:
        verb, id = line.split()
        if verb == "prepare":
            half = weir.HalfMessage(id, check_after=0.001, check_interval=1, checks_max=1)
            half.publish("orders", id)
            half.publish("payments", id)
            group.prepare(half)
        elif verb == "commit":
            group.commit(id)
        elif verb == "rollback":
            group.rollback(id)
        else:
            group.answer_checks(answer_check)
        say("done")


def publish_pipelined(client: weir.Client) -> None:
    def report(value: str, future: weir.PublishFuture) -> None:
        if error := future.exception():
            say("failed", value, error.reason or error.code.name)
        else:
            say("stored", value, *future.result())

    publisher = client.publisher(flags.publisher, buffer_bytes=flags.buffer_bytes, timeout=flags.timeout)
    for line in sys.stdin:
        match line.split():
            case ["echo"]:
                say("echo")
            case ["flush"]:
                with contextlib.suppress(weir.Error):
                    publisher.flush()
                say("flushed")
            case [key, value, *delay_ms]:
                future = publisher.publish(
                    "x" * int(value[1:]) if value.startswith("*") else value,
                    key=None if key == "-" else key,
                    delay=int(delay_ms[0]) / 1000 if delay_ms else None,
                )
                future.add_done_callback(lambda future, value=value: report(value, future))
    publisher.close()


def work(client: weir.Client) -> None:
    running: dict[str, queue.SimpleQueue[str]] = {}
    messages: dict[str, weir.v1.ReceivedMessage] = {}
    kept: dict[str, weir.Kept] = {}
    errors = {"fail": RuntimeError("the handler fails"), "reject": weir.Reject("unreadable")}

    def handle(got: weir.v1.ReceivedMessage) -> None:
        value = got.message.value.decode()
        messages[value] = got
        verbs = running[value] = queue.SimpleQueue()
        announce(got)

        verb = None
        while verb is None:
            with contextlib.suppress(queue.Empty):  # short turns, as in `read_answer`
                verb = verbs.get(timeout=0.1)
        if verb in errors:
            raise errors[verb].with_traceback(None)

    def dispatch() -> None:
        while line := read_answer():
            verb, value = line.split()
            if verb == "keep":
                kept[value] = client.keep(messages[value])
            if value in running:
                running.pop(value).put(verb)
            elif verb == "ack":
                kept.pop(value).ack()
            else:
                kept.pop(value).fail(errors[verb])

    threading.Thread(target=dispatch, daemon=True).start()
    subscribe(client, flags.work, announce if flags.auto else handle)


def subscribe(client: weir.Client, name: str, handler: Callable[[weir.v1.ReceivedMessage], object]) -> None:
    def terminate(*_: object) -> None:
        stop.set()
        say("stopping")

    signal.signal(signal.SIGTERM, terminate)
    client.subscribe(name, handler, stop=stop, concurrency=flags.concurrency, prefetch=flags.prefetch, lease_max=flags.lease_max)


def request(client: weir.Client) -> None:
    for line in sys.stdin:
        try:
            say("reply", client.request(flags.request, line.strip(), timeout=flags.timeout).value.decode())
        except weir.Error as error:
            say("failed", error.reason or error.code.name)


def read(client: weir.Client) -> None:
    since = None if flags.time_ms is None else datetime.fromtimestamp(flags.time_ms / 1000, UTC)
    start = {"partition": flags.partition, "offset": flags.offset, "since": since}
    for got in client.read(flags.read, **start, follow=flags.follow, timeout=flags.timeout):
        say("read", got.message.value.decode(), got.partition, got.offset, (weir.header(got, "h") or b"-").decode())


def create(client: weir.Client) -> None:
    client.create_topic(flags.create, partitions=3)
    client.create_subscription(flags.create, flags.create, mode=weir.v1.SHARED)
    say("created")


MODES = {
    "publish": publish,
    "transact": transact,
    "group": lambda client: decide(client.producer_group(flags.group)),
    "trace": publish_traced,
    "publisher": publish_pipelined,
    "work": work,
    "respond": lambda client: subscribe(client, flags.respond, lambda got: client.reply(got, got.message.value.upper())),
    "request": request,
    "read": read,
    "create": create,
    "subscribe": lambda client: subscribe(client, flags.subscribe, handle),
}

try:
    with contextlib.closing(ThroughAio.client() if flags.aio else weir.Client()) as client:
        next(run for mode, run in MODES.items() if getattr(flags, mode))(client)
except (weir.Error, ValueError) as error:
    say("error", repr(str(error)))
else:
    say("ended")
