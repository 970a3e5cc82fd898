// W3C Trace Context in the headers of messages, if the program uses OpenTelemetry.

import type * as OpenTelemetry from "@opentelemetry/api";

function loadApi(): Pick<typeof OpenTelemetry, "trace"> | undefined {
  try {
    return require("@opentelemetry/api");
  } catch {
    return undefined; // a program without the package has no spans
  }
}

const trace = loadApi()?.trace;

/** Adds the trace of the active span, unless the message has one. */
export function addTrace(headers: { name: string; value: Uint8Array | null }[]): void {
  const span = trace?.getActiveSpan()?.spanContext();
  if (!span || !trace?.isSpanContextValid(span)) return;
  if (headers.some(({ name }) => /^trace(parent|state)$/i.test(name))) return;

  const flags = span.traceFlags.toString(16).padStart(2, "0");
  headers.push({ name: "traceparent", value: Buffer.from(`00-${span.traceId}-${span.spanId}-${flags}`) });

  const state = span.traceState?.serialize();
  if (state) headers.push({ name: "tracestate", value: Buffer.from(state) });
}
