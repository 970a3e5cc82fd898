//! The headers of a publish that describe its messages.

use super::json;
use super::problem::invalid;
use axum::body::Bytes;
use axum::http::HeaderMap;
use weir_engine::error::Error;
use weir_gateway::message;
use weir_records::Record;

/// Headers of a request that become headers of its message under the same name.
const COMMON: [&str; 11] = [
    message::CONTENT_TYPE,
    message::CONTENT_ENCODING,
    message::MESSAGE_ID,
    message::CORRELATION_ID,
    message::REPLY_TO,
    message::PRIORITY,
    message::ROUTING_KEY,
    message::EXPIRES_MS,
    message::DELIVER_AT,
    message::TRACEPARENT,
    message::TRACESTATE,
];

/// Returns a record with the key and the headers that a request gives its only message.
pub(super) fn record(headers: &HeaderMap) -> Result<Record, Error> {
    let mut record = Record { timestamp_ms: weir_records::now_ms() as i64, ..Default::default() };
    for (name, value) in headers {
        let name = name.as_str();
        let bytes = || Some(Bytes::copy_from_slice(value.as_bytes()));
        if name == "weir-key" {
            if record.key.is_some() {
                return Err(invalid("the request has two headers Weir-Key; remove one"));
            }
            record.key = bytes();
        } else if [message::DELIVER_AT, message::EXPIRES_MS].contains(&name) {
            let ms = value.to_str().ok().and_then(json::time_ms);
            let ms = ms.map(|ms| Bytes::from(ms.to_string()));
            record.headers.push((name.to_owned(), ms.or_else(bytes)));
        } else if COMMON.contains(&name) {
            message::add_request_header(&mut record, name, value.as_bytes());
        } else if let Some(name) = name.strip_prefix("weir-header-") {
            record.headers.push((name.to_owned(), bytes()));
        } else if name.starts_with("weir-") {
            let known = COMMON.into_iter().filter(|name| name.starts_with("weir-"));
            let known = known.collect::<Vec<_>>().join(", ");
            let text =
                format!("unknown header {name:.60}; use weir-key, weir-header-NAME, {known}");
            return Err(invalid(text));
        }
    }
    Ok(record)
}

/// Refuses the headers that a request with several messages cannot have.
pub(super) fn check_for_several(headers: &HeaderMap) -> Result<(), Error> {
    let is_of_one = |name: &&str| {
        name.starts_with("weir-")
            || name.starts_with(message::CLOUD_EVENT_PREFIX)
            || *name == message::MESSAGE_ID
    };
    match headers.keys().map(|name| name.as_str()).find(is_of_one) {
        Some(name) => {
            Err(invalid(format!("the header {name:.60} applies only to a single message")))
        }
        None => Ok(()),
    }
}
