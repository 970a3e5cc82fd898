"""Lets a test control the Python client through lines of text. conftest.py describes them."""

import argparse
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


def terminate(*_: object) -> None:
    stop.set()
    os.write(1, b"stopping\n")


try:
    with weir.Client() as client:
        if flags.publish:
            publish(client)
        elif flags.trace:
            publish_traced(client)
        else:
            signal.signal(signal.SIGTERM, terminate)
            client.subscribe(flags.subscribe, handle, stop=stop, lease_max=flags.lease_max)
except (weir.Error, ValueError) as error:
    print("error", repr(str(error)))
else:
    print("ended")
