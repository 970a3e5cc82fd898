"""bench-python SYSTEM TASK ADDRESS NAME COUNT: one call or one handler for each message of 100 B.

Prints the seconds, and the resident KiB after a fifth of the messages and at the end.
"""

import asyncio
import inspect
import itertools
import os
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import confluent_kafka
import nats
import weir

SYSTEM, TASK, ADDRESS, NAME = sys.argv[1:5]
COUNT = int(sys.argv[5])
FIFTH = max(COUNT // 5, 1)
VALUE = b"x" * 100


def resident_kib() -> int:
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") // 1024


class Meter:
    def __init__(self) -> None:
        self.is_complete = threading.Event()
        self._begun = 0.0
        self._early_kib = 0
        self._handled = 0

    def values(self) -> Iterator[bytes]:
        self._begun = time.perf_counter()
        yield from itertools.repeat(VALUE, FIFTH)
        self._early_kib = resident_kib()
        yield from itertools.repeat(VALUE, COUNT - FIFTH)

    def handle(self, _value: bytes) -> None:
        self._handled += 1
        if self._handled == 1:
            self._begun = time.perf_counter()
        if self._handled == FIFTH:
            self._early_kib = resident_kib()
        if self._handled == COUNT:
            self.is_complete.set()

    def report(self) -> None:
        print(f"{time.perf_counter() - self._begun:.4f}", self._early_kib, resident_kib())


def weir_publish(meter: Meter) -> None:
    with weir.Client(ADDRESS) as client, client.publisher(NAME) as publisher:
        for value in meter.values():
            publisher.publish(value)
        publisher.flush()
        meter.report()


def weir_lone(meter: Meter) -> None:
    with weir.Client(ADDRESS) as client, client.publisher(NAME) as publisher:
        for value in meter.values():
            publisher.publish(value).result()
        meter.report()


def weir_call(meter: Meter) -> None:
    with weir.Client(ADDRESS) as client:
        for value in meter.values():
            client.publish(NAME, value)
        meter.report()


def weir_handle(meter: Meter) -> None:
    with weir.Client(ADDRESS) as client:
        client.subscribe(NAME, lambda got: meter.handle(got.message.value), stop=meter.is_complete)
        meter.report()


def kafka_publish(meter: Meter) -> None:
    errors: list[object] = []
    producer = confluent_kafka.Producer(
        {
            "bootstrap.servers": ADDRESS,
            "enable.idempotence": True,
            "acks": "all",
            "delivery.report.only.error": True,
            "on_delivery": lambda error, _: errors.append(error),
        }
    )
    producer.list_topics(NAME, timeout=30)
    time.sleep(1)  # it asks for its producer id on a timer

    for value in meter.values():
        while True:
            try:
                producer.produce(NAME, value)
                break
            except BufferError:
                producer.poll(0.001)
    producer.flush()
    if errors:
        sys.exit(str(errors[0]))
    meter.report()


def kafka_handle(meter: Meter) -> None:
    consumer = confluent_kafka.Consumer(
        {
            "bootstrap.servers": ADDRESS,
            "group.id": f"{NAME}-{os.getpid()}",
            "auto.offset.reset": "earliest",
            "fetch.queue.backoff.ms": 10,  # by default it idles for a second whenever its queue was full
        }
    )
    consumer.subscribe([NAME])
    while not meter.is_complete.is_set():
        message = consumer.poll(1)
        if message is None:
            continue
        if message.error():
            sys.exit(str(message.error()))
        meter.handle(message.value())

    consumer.commit(offsets=consumer.position(consumer.assignment()), asynchronous=False)
    meter.report()
    consumer.close()


async def nats_publish(meter: Meter) -> None:
    connection = await nats.connect(ADDRESS)
    stream = connection.jetstream()
    before = await stream.add_stream(name=NAME, subjects=[NAME], storage="file")

    for value in meter.values():
        await stream.publish_async(NAME, value)
    await stream.publish_async_completed()
    if (await stream.stream_info(NAME)).state.messages != before.state.messages + COUNT:
        sys.exit("not all messages were stored")
    meter.report()
    await connection.close()


async def nats_handle(meter: Meter) -> None:
    connection = await nats.connect(ADDRESS)
    acknowledged = asyncio.Event()

    async def handle(message: Any) -> None:
        if meter.is_complete.is_set():
            return
        meter.handle(message.data)
        if meter.is_complete.is_set():
            await message.ack_sync(timeout=60)
            acknowledged.set()
        else:
            await message.ack()

    await connection.jetstream().subscribe(NAME, durable=f"bench-{os.getpid()}", cb=handle, manual_ack=True)
    await acknowledged.wait()
    meter.report()
    await connection.close()


outcome = globals()[f"{SYSTEM}_{TASK}"](Meter())
if inspect.iscoroutine(outcome):
    asyncio.run(outcome)
