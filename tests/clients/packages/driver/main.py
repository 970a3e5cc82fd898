"""Lets a test control the Python client through lines of text. conftest.py describes them."""

import argparse
import contextlib
import os
import select
import signal
import sys
import threading

import weir

parser = argparse.ArgumentParser()
parser.add_argument("--publish")
parser.add_argument("--trace")
parser.add_argument("--subscribe")
parser.add_argument("--transact")
parser.add_argument("--group")
parser.add_argument("--timeout", type=float, default=60)
parser.add_argument("--lease-max", type=float, default=3600)
flags = parser.parse_args()
stop = threading.Event()


def publish(client: weir.Client) -> None:
    for line in sys.stdin:
        stored = client.publish(flags.publish, line.strip(), key="k", headers={"h": "v"}, timeout=flags.timeout)
        print("stored", stored.base_offset, flush=True)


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
    print(f"{ids.trace_id:032x}-{ids.span_id:016x}", flush=True)


def read_answer() -> str:
    """Waits in short turns: Python handles a signal that arrives just before a blocking read only after that read."""
    with open(0, "rb", buffering=0, closefd=False) as answers:
        while not select.select([answers], [], [], 0.05)[0]:
            pass
        return answers.readline().decode().strip()


def handle(got: weir.v1.ReceivedMessage) -> None:
    print("got", got.message.value.decode(), got.delivery_attempt, flush=True)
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
        print(outcomes[type(error)], error.reason, flush=True)
        raise
    print("committed", flush=True)


def transact(client: weir.Client) -> None:
    producer = client.transactional(flags.transact, timeout=flags.timeout)

    def process(got: weir.v1.ReceivedMessage) -> None:
        print("got", got.message.value.decode(), got.delivery_attempt, flush=True)
        transaction = producer.begin()
        transaction.ack(flags.subscribe, got)
        commit(transaction, read_answer())

    if flags.subscribe:
        client.subscribe(flags.subscribe, process)
    for line in sys.stdin:
        with contextlib.suppress(weir.Error):  # it has printed the outcome
            commit(producer.begin(), line)


def answer_check(question: weir.v1.CheckQuestion) -> bool | None:
    print("asked", question.id, question.topic, question.message.value.decode(), flush=True)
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
        print("done", flush=True)


def terminate(*_: object) -> None:
    stop.set()
    os.write(1, b"stopping\n")


try:
    with weir.Client() as client:
        if flags.publish:
            publish(client)
        elif flags.transact:
            transact(client)
        elif flags.group:
            decide(client.producer_group(flags.group))
        elif flags.trace:
            publish_traced(client)
        else:
            signal.signal(signal.SIGTERM, terminate)
            client.subscribe(flags.subscribe, handle, stop=stop, lease_max=flags.lease_max)
except (weir.Error, ValueError) as error:
    print("error", repr(str(error)))
else:
    print("ended")
