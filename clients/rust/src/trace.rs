//! W3C Trace Context in the headers of records, with the feature `opentelemetry`.

use weir_records::Record;

/// Gives a record the trace of the current span, unless it has a header of a trace.
#[cfg(feature = "opentelemetry")]
pub(crate) fn add_current(record: &mut Record) {
    use opentelemetry::trace::TraceContextExt as _;

    let context = opentelemetry::Context::current();
    let span = context.span();
    let span = span.span_context();
    let is_of_trace = |name: &str| {
        name.eq_ignore_ascii_case("traceparent") || name.eq_ignore_ascii_case("tracestate")
    };
    if !span.is_valid() || record.headers.iter().any(|(name, _)| is_of_trace(name)) {
        return;
    }
    let flags = u8::from(span.is_sampled());
    let parent = format!("00-{}-{}-{flags:02x}", span.trace_id(), span.span_id());
    record.set_header("traceparent", parent);
    let state = span.trace_state().header();
    if !state.is_empty() {
        record.set_header("tracestate", state);
    }
}

#[cfg(not(feature = "opentelemetry"))]
#[inline]
pub(crate) fn add_current(_: &mut Record) {}
