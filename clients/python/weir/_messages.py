"""Messages from Python's values."""

from __future__ import annotations

from collections.abc import Mapping

from . import v1


def _encoded(data: bytes | str | None) -> bytes | None:
    return data.encode() if isinstance(data, str) else data


def message_of(
    value: bytes | str | None, key: bytes | str | None, headers: Mapping[str, bytes | str] | None
) -> v1.Message:
    fields = [v1.Header(name=name, value=_encoded(data)) for name, data in (headers or {}).items()]
    return v1.Message(key=_encoded(key), value=_encoded(value), headers=fields)
