"""Adapter for google-cloud-pubsub; see ../README.md. With a file as its argument, it compares the
descriptors in that file with those of the library."""

import functools
import importlib.metadata
import itertools
import json
import os
import sys
import threading

from google.api_core.exceptions import ClientError
from google.cloud import pubsub_v1 as pubsub
from google.protobuf import descriptor_pb2, descriptor_pool

TOPICS, SUBSCRIPTIONS = "projects/default/topics/", "projects/default/subscriptions/"
output, numbers, consumers = threading.Lock(), itertools.count(), {}


def write(**line):
    with output:
        print(json.dumps(line))


@functools.cache
def publisher(_name, address):
    os.environ["PUBSUB_EMULATOR_HOST"] = address
    options = pubsub.types.PublisherOptions(enable_message_ordering=True)
    return pubsub.PublisherClient(publisher_options=options)


def subscriber(address):
    os.environ["PUBSUB_EMULATOR_HOST"] = address
    return pubsub.SubscriberClient()


def answer(request, result):
    try:
        write(id=request["id"], ok=result() or {})
    except Exception as error:
        is_refused = isinstance(error, ClientError) and error.code in (400, 404)
        kind = "refused" if is_refused else "unknown"
        write(id=request["id"], error={"kind": kind, "reason": repr(error)})


def hello(r):
    library = "google-cloud-pubsub " + importlib.metadata.version("google-cloud-pubsub")
    answer(r, lambda: {"library": library, "can": [], "deadline_ms_min": 10_000})


def publish(r):
    client, topic = publisher(r["client"], r["address"]), TOPICS + r["topic"]
    key = r.get("key") or ""
    future = client.publish(topic, r["value"].encode(), ordering_key=key)
    if key and future.done() and future.exception():  # an earlier error has paused the key
        client.resume_publish(topic, key)
        future = client.publish(topic, r["value"].encode(), ordering_key=key)

    def position():
        return dict(zip(["partition", "offset"], map(int, future.result().split("-"))))

    future.add_done_callback(lambda _: answer(r, position))


def receive(r):
    held, seconds = {}, r["deadline_ms"] // 1000

    def on_message(m):
        ack = str(next(numbers))
        held[ack] = m
        fields = {"key": m.ordering_key or None, "attempt": m.delivery_attempt}
        write(client=r["client"], message={"ack": ack, "value": m.data.decode(), **fields})

    flow = pubsub.types.FlowControl(
        max_messages=r["outstanding"],
        min_duration_per_lease_extension=seconds,
        max_duration_per_lease_extension=seconds,
    )
    name = SUBSCRIPTIONS + r["subscription"]
    consumers[r["client"]] = (subscriber(r["address"]).subscribe(name, on_message, flow), held)
    answer(r, dict)


def settle(r):
    message = consumers[r["client"]][1].pop(r["ack"])
    future = message.ack_with_response() if r["as"] == "ack" else message.nack_with_response()
    future.add_done_callback(lambda _: answer(r, lambda: future.result() and None))


def close(r):
    stream, held = consumers.pop(r["client"])
    for message in list(held.values()):
        message.nack()
    stream.cancel()
    stream.add_done_callback(lambda _: answer(r, dict))


def subscribe(r):
    request = {
        "name": SUBSCRIPTIONS + r["subscription"],
        "topic": TOPICS + r["topic"],
        "enable_message_ordering": True,
        "dead_letter_policy": {"dead_letter_topic": TOPICS + r["dead"]},
    }
    subscriber(r["address"]).create_subscription(request)
    answer(r, dict)


def rewind(r):
    request = {"subscription": SUBSCRIPTIONS + r["subscription"], "time": {"seconds": 1}}
    subscriber(r["address"]).seek(request)
    answer(r, dict)


def compare_messages(ours, theirs):
    def facts(f):
        return f.number, f.is_repeated, f.TYPE_INT32 if f.enum_type else f.type

    for field in ours.fields:
        other = theirs.fields_by_name[field.name]
        assert facts(field) == facts(other), f"{field.full_name} differs from {other.full_name}"
        if field.message_type:
            compare_messages(field.message_type, other.message_type)


def compare(path):
    """The library has no descriptors of services, so its transports reveal their methods."""
    from unittest import mock

    import grpc
    from google.pubsub_v1.services import publisher, subscriber

    channel = mock.MagicMock(spec=grpc.Channel)
    with mock.patch("grpc.intercept_channel", return_value=channel):
        publisher.transports.PublisherGrpcTransport(channel=channel)
        subscriber.transports.SubscriberGrpcTransport(channel=channel)
    theirs = {args[0]: (kind, codecs) for kind, args, codecs in channel.method_calls}
    with open(path, "rb") as file:
        encoded = descriptor_pb2.FileDescriptorSet.FromString(file.read()).file[0]
    ours = descriptor_pool.DescriptorPool().AddSerializedFile(encoded.SerializeToString())
    for service in ours.services_by_name.values():
        for method in service.methods:
            kind, codecs = theirs[f"/{service.full_name}/{method.name}"]
            streams = [part == "stream" for part in kind.split("_")]
            assert streams == [method.client_streaming, method.server_streaming], method.name
            for message, codec in [
                (method.input_type, "request_serializer"),
                (method.output_type, "response_deserializer"),
            ]:
                if message.fields:
                    compare_messages(message, codecs[codec].__self__.pb().DESCRIPTOR)


if sys.argv[1:]:
    sys.exit(compare(sys.argv[1]))
for line in sys.stdin:
    request = json.loads(line)
    try:
        globals()[request["do"]](request)
    except Exception as error:
        write(id=request["id"], error={"kind": "unknown", "reason": repr(error)})
os._exit(0)
