"""Messages from Python's values, and their headers by name."""

from __future__ import annotations

import time
from collections.abc import Mapping
from datetime import datetime

from . import v1


def message_of(
    value: bytes | str | None,
    key: bytes | str | None,
    headers: Mapping[str, bytes | str] | None,
    delay: float | datetime | None = None,
) -> v1.Message:
    message = v1.Message(value=value.encode() if isinstance(value, str) else value)
    if key is not None:
        message.key = key.encode() if isinstance(key, str) else key
    if headers:
        for name, data in headers.items():
            message.headers.add(name=name, value=data.encode() if isinstance(data, str) else data)
    if delay:
        due = delay.timestamp() if isinstance(delay, datetime) else time.time() + delay
        message.deliver_at_ms = round(1000 * due)
    return message


def headers(message: v1.ReceivedMessage | v1.Message) -> dict[str, bytes]:
    """Returns the headers of a message by name. If a name repeats, its last value counts."""
    plain = message.message if isinstance(message, v1.ReceivedMessage) else message
    return {field.name: field.value for field in plain.headers}


def header(message: v1.ReceivedMessage | v1.Message, name: str) -> bytes | None:
    """Returns the value of the last header with this name, or None if the message has none."""
    return headers(message).get(name)


def set_header(message: v1.Message, name: str, value: bytes) -> None:
    for field in [field for field in message.headers if field.name == name]:
        message.headers.remove(field)
    message.headers.add(name=name, value=value)
