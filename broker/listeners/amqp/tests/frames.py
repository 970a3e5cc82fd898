"""Prints frames.txt: the frames of all methods and properties as pika encodes them, each with its decoded form."""

import inspect
import re

from pika import frame, spec

RENAMED = {"type": "kind", "global_qos": "global"}
LONG_STRINGS = {"mechanisms", "locales", "response", "challenge", "new_secret", "channel_id"}
NUMBERS = re.compile(r"version_.*|.*_(max|count|size|code)|heartbeat|ticket|(class|method)_id|delivery_.*|priority|timestamp")


def sample(name, place):
    """Returns a value for a field that no other field has, and how Rust prints it."""
    if NUMBERS.fullmatch(name):
        return place + 1, str(place + 1)
    if name in ("arguments", "headers") or name.endswith("_properties"):
        return {name: [True, None]}, f'{{"{name}": Array([Bool(true), Void])}}'
    return name, str(list(name.encode())) if name in LONG_STRINGS else f'"{name}"'


def struct(name, shown):
    fields = ", ".join(f"{RENAMED.get(field, field)}: {text}" for field, text in shown.items())
    return f"{name} {{ {fields} }}" if fields else name


def fields_of(class_):
    return {field: about.default for field, about in inspect.signature(class_).parameters.items()}


for method in spec.methods.values():
    name = method.NAME.replace(".", "")
    fields = fields_of(method)
    bits = [field for field, default in fields.items() if isinstance(default, bool) or field in ("active", "requeue")]
    for set_bit in bits or [None]:
        samples = {field: sample(field, place) for place, field in enumerate(fields)}
        samples |= {bit: (bit == set_bit, str(bit == set_bit).lower()) for bit in bits}
        encoded = frame.Method(7, method(**{field: value for field, (value, _) in samples.items()})).marshal()
        print(encoded.hex(), f"Method({name}({struct(name, {field: text for field, (_, text) in samples.items()})}))")

fields = list(fields_of(spec.BasicProperties))
for chosen in [fields, []] + [[field] for field in fields]:
    samples = {field: sample(field, fields.index(field)) for field in chosen}
    encoded = frame.Header(7, 300, spec.BasicProperties(**{field: value for field, (value, _) in samples.items()})).marshal()
    shown = {field: f"Some({samples[field][1]})" if field in samples else "None" for field in fields}
    print(encoded.hex(), f"Header(ContentHeader {{ body_bytes: 300, properties: {struct('Properties', shown)} }})")
