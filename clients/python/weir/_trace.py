"""W3C Trace Context in the headers of messages, if the program uses OpenTelemetry."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Iterable

from . import v1

_HEADERS = ("traceparent", "tracestate")


def add_current(messages: Iterable[v1.Message]) -> None:
    """Gives the trace of the current span to the messages that have no header of a trace."""
    # A program that has not imported it has no span.
    if "opentelemetry.trace" not in sys.modules:
        return
    w3c = importlib.import_module("opentelemetry.trace.propagation.tracecontext")
    trace: dict[str, str] = {}
    w3c.TraceContextTextMapPropagator().inject(trace)
    headers = [v1.Header(name=name, value=value.encode()) for name, value in trace.items()]
    for message in messages:
        if not any(header.name.lower() in _HEADERS for header in message.headers):
            message.headers.extend(headers)
