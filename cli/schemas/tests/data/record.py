"""Writes confluent.json: values from Confluent's serializers, and the schemas that they register.

Run it in this folder, with the packages confluent-kafka[avro,json,protobuf] and grpcio-tools.
"""

import importlib
import json
import sys
import sysconfig
import tempfile
from collections.abc import Iterator
from datetime import date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
)
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format
from grpc_tools import protoc

# The subject with its type, a serializer, its input, and the same value as JSON.
Case = tuple[str, Any, Any, str]

TIME = "2026-01-31T08:00:00.123Z"
UUID = "550e8400-e29b-41d4-a716-446655440000"
ORDER = {"id": 2**53 + 1, "total": Decimal("-12345678901234567890.10"), "note": "Zoë", "state": "PAID"}
ORDER_JSON = '{"id":9007199254740993,"total":-12345678901234567890.10,"note":"Zoë","state":"PAID"}'
CENTS = {"type": "fixed", "name": "Cents", "size": 4, "logicalType": "decimal", "precision": 6, "scale": 2}
# The name of a field, its type, a value, and that value as JSON.
AVRO_FIELDS = [
    ("orders", {"type": "array", "items": "shop.Order"}, [ORDER], f"[{ORDER_JSON}]"),
    ("state", ["null", "shop.State"], "NEW", '"NEW"'),
    ("day", {"type": "int", "logicalType": "date"}, date(1969, 12, 31), '"1969-12-31"'),
    ("time", {"type": "long", "logicalType": "timestamp-micros"}, datetime.fromisoformat(TIME), f'"{TIME}"'),
    ("uuid", {"type": "string", "logicalType": "uuid"}, UUID, f'"{UUID}"'),
    ("fee", CENTS, Decimal("-0.05"), "-0.05"),
    ("tip", "Cents", Decimal("0.00"), "0.00"),
    ("ratio", "float", 0.1, "0.1"),
    ("precise", ["float", "double"], 0.9999999999999999, "0.9999999999999999"),
    ("limit", "double", float("-inf"), '"-Infinity"'),
    ("blobs", {"type": "map", "values": "bytes"}, {"a": b"\xff\0"}, '{"a":"/wA="}'),
    ("word", ["bytes", "string"], "word", '"word"'),
]
PROTOBUF_ORDER = {
    "id": 2**53 + 1,
    "total": 0.9999999999999999,
    "customer": {"full_name": 'No. "7"'},
    "time": TIME,
    "fee": {"currency_code": "EUR", "units": -3, "nanos": 0},
    "counts": {"a": 1},
    "paid": False,
}


def compact(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"))


def avro_cases(registry: SchemaRegistryClient) -> Iterator[Case]:
    yield "avro-value", AvroSerializer(registry, Path("order.avsc").read_text()), ORDER, ORDER_JSON
    yield "string-value", AvroSerializer(registry, '"string"'), "alice", '"alice"'
    yield "bytes-value", AvroSerializer(registry, '"bytes"'), b"\xff\0", '"/wA="'

    fields = [{"name": name, "type": schema} for name, schema, _, _ in AVRO_FIELDS]
    record = {"type": "record", "name": "bank.Statement", "fields": fields}
    schema = Schema(compact(record), "AVRO", [SchemaReference("shop.Order", "avro-value", 1)])
    value = {name: value for name, _, value, _ in AVRO_FIELDS}
    text = ",".join(f'"{name}":{text}' for name, _, _, text in AVRO_FIELDS)
    yield "statements-value", AvroSerializer(registry, schema), value, f"{{{text}}}"


def protobuf_cases(registry: SchemaRegistryClient) -> Iterator[Case]:
    packages = sysconfig.get_path("purelib")
    with tempfile.TemporaryDirectory() as folder:
        paths = ["-I.", f"-I{packages}", f"-I{packages}/grpc_tools/_proto"]
        protoc.main(["protoc", *paths, f"--python_out={folder}", "shop/order.proto", "shop/customer.proto"])
        sys.path.append(folder)
        shop = importlib.import_module("shop.order_pb2")

    values = [(shop.Order, PROTOBUF_ORDER), (shop.Refund, {}), (shop.Refund.Reason, {"text": "late"})]
    for message_type, value in values:
        subject = f"protobuf-value#{message_type.DESCRIPTOR.name}"
        message = json_format.ParseDict(value, message_type())
        yield subject, ProtobufSerializer(message_type, registry), message, compact(value)


def cases(registry: SchemaRegistryClient) -> Iterator[Case]:
    yield from avro_cases(registry)
    yield from protobuf_cases(registry)
    yield "json-value", JSONSerializer('{"type":"array","title":"List"}', registry), [1], "[1]"


def main() -> None:
    registry = SchemaRegistryClient.new_client({"url": "mock://"})
    values = []
    for subject, serializer, value, text in cases(registry):
        encoded = serializer(value, SerializationContext(subject.split("-")[0], MessageField.VALUE))
        values.append({"subject": subject, "json": text, "hex": encoded.hex()})

    subjects = {}
    for subject in sorted(registry.get_subjects()):
        latest = registry.get_latest_version(subject)
        subjects[subject] = {"id": latest.schema_id, **latest.schema.to_dict()}
    Path("confluent.json").write_text(json.dumps({"values": values, "subjects": subjects}, indent=2) + "\n")


if __name__ == "__main__":
    main()
