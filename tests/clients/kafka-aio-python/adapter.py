"""Drives aiokafka. See "The Kafka adapters" in ../README.md."""

import asyncio
import os
import ssl
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer


def connection(servers):
    config = {"bootstrap_servers": servers}
    if "KAFKA_MECHANISM" in os.environ:
        config |= {
            "security_protocol": "SASL_SSL",
            "ssl_context": ssl.create_default_context(cafile=os.environ["KAFKA_CA_FILE"]),
            "sasl_mechanism": os.environ["KAFKA_MECHANISM"],
            "sasl_plain_username": os.environ["KAFKA_USER"],
            "sasl_plain_password": os.environ["KAFKA_PASSWORD"],
        }
    return config


async def produce(servers, topic, codec):
    options = {"enable_idempotence": True, "compression_type": None if codec == "none" else codec}
    async with AIOKafkaProducer(**connection(servers), **options, linger_ms=5) as producer:
        sent = []
        while lines := await asyncio.to_thread(sys.stdin.buffer.read1):
            lines += b"" if lines.endswith(b"\n") else sys.stdin.buffer.readline()
            for key, value in map(bytes.split, lines.splitlines()):
                sent.append(await producer.send(topic, value, key, headers=[("key", key)]))
        await asyncio.gather(*sent)


async def consume(servers, topic, group=None, _assignor=None):
    end = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
    options = {"group_id": group, "auto_offset_reset": "earliest"}
    async with AIOKafkaConsumer(topic, **connection(servers), **options) as consumer:
        while not end.done():
            for records in (await consumer.getmany(timeout_ms=100)).values():
                for r in records:
                    print(r.partition, r.offset, r.key.decode(), r.value.decode())


asyncio.run({"produce": produce, "consume": consume}[sys.argv[1]](*sys.argv[2:]))
