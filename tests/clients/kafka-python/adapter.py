"""Drives confluent-kafka (librdkafka). See "The Kafka adapters" in ../README.md."""

import os
import sys
import threading

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition

# librdkafka refuses further records instead of waiting.
QUEUE_RECORDS_MAX = 100_000


def connection(servers):
    config = {"bootstrap.servers": servers}
    if "KAFKA_MECHANISM" in os.environ:
        config |= {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": os.environ["KAFKA_CA_FILE"],
            "sasl.mechanism": os.environ["KAFKA_MECHANISM"],
            "sasl.username": os.environ["KAFKA_USER"],
            "sasl.password": os.environ["KAFKA_PASSWORD"],
        }
    return config


def produce(servers, topic, codec):
    failures = []

    def delivered(error, _):
        if error:
            failures.append(error)

    producer = Producer({
        **connection(servers),
        "enable.idempotence": True,
        "compression.type": codec,
        "partitioner": "murmur2_random",
    })
    for line in sys.stdin:
        key, value = line.split()
        producer.produce(topic, value, key, headers={"key": key}, on_delivery=delivered)
        producer.poll(0)
        while len(producer) >= QUEUE_RECORDS_MAX:
            producer.poll(0.1)
    producer.flush()
    if failures:
        sys.exit(f"{len(failures)} records failed: {failures[0]}")


def note(sign):
    def write(_, partitions):
        with open(os.environ.get("KAFKA_OWNERS_FILE", os.devnull), "a") as file:
            file.writelines(f"{sign} {p.partition}\n" for p in partitions)

    return write


def consume(servers, topic, group=None, assignor="range"):
    classic = {"partition.assignment.strategy": assignor, "heartbeat.interval.ms": 500}
    consumer = Consumer({
        **connection(servers),
        **({"group.protocol": "consumer"} if assignor == "consumer" else classic),
        **({"group.instance.id": os.environ["KAFKA_INSTANCE"]} if "KAFKA_INSTANCE" in os.environ else {}),
        "group.id": group or "unused",
        "enable.auto.commit": group is not None,
        "auto.offset.reset": "earliest",
        "check.crcs": True,
    })
    if group:
        consumer.subscribe([topic], on_assign=note("+"), on_revoke=note("-"))
    else:
        partitions = consumer.list_topics(topic).topics[topic].partitions
        consumer.assign([TopicPartition(topic, p, OFFSET_BEGINNING) for p in partitions])
    waiting = threading.Thread(target=sys.stdin.read, daemon=True)
    waiting.start()
    while waiting.is_alive():
        record = consumer.poll(0.1)
        if record is not None and record.error():
            print(record.error(), file=sys.stderr)
            if record.error().code() == KafkaError._FATAL:
                os._exit(1)
        elif record is not None:
            print(record.partition(), record.offset(), record.key().decode(), record.value().decode())
    consumer.close()


{"produce": produce, "consume": consume}[sys.argv[1]](*sys.argv[2:])
