"""Fails unless the official client has everything in a FileDescriptorSet, in the same form."""

import sys

from google.protobuf import descriptor_pb2
from rocketmq.grpc_protocol import definition_pb2, service_pb2


def of_messages(messages, prefix=""):
    for message in messages:
        yield from of_messages(message.nested_type, message.name)
        for f in message.field:
            yield prefix, message.name, f.name, f.number, f.label, f.type, f.type_name


def facts(files):
    for file in (file for file in files if file.package == "apache.rocketmq.v2"):
        yield from of_messages(file.message_type)
        yield from ((e.name, v.name, v.number) for e in file.enum_type for v in e.value)
        for s, m in ((s, m) for s in file.service for m in s.method):
            yield s.name, m.name, m.input_type, m.output_type, m.client_streaming, m.server_streaming


with open(sys.argv[1], "rb") as encoded:
    ours = set(facts(descriptor_pb2.FileDescriptorSet.FromString(encoded.read()).file))
parse = descriptor_pb2.FileDescriptorProto.FromString
official = set(facts(parse(m.DESCRIPTOR.serialized_pb) for m in (definition_pb2, service_pb2)))
assert ours and ours <= official, ours - official
print(f"{len(ours)} fields, values and methods are those of the official client")
