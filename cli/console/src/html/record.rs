//! A message as a row that unfolds, and in full.

use super::format;
use super::value::{self, Notation};
use crate::address::Address;
use maud::{Markup, html};
use weir_admin::messages::{Decoded, Message, Schemas};

/// Bytes of a value in an unfolded row. The page of the message has more.
const ROW_BYTES_MAX: usize = 4 << 10;
/// Bytes of a key or a value in a folded row.
const LINE_BYTES_MAX: usize = 200;
/// Number of the headers that are shown. The last ones are, because they have precedence.
const HEADERS_MAX: usize = 64;

pub(crate) fn address(topic: &str, partition: u32, offset: u64) -> Address {
    Address::of("topic", topic).at("/message").with("partition", partition).with("offset", offset)
}

/// Shows the titles of the columns above rows.
pub(crate) fn list(rows: Markup) -> Markup {
    html! {
        div.messages {
            div.titles aria-hidden="true" {
                span { "Partition / offset" } span { "Appended (UTC)" } span { "Key" } span { "Value" }
            }
            div id="rows" { (rows) }
        }
    }
}

/// Text and hex show the stored bytes.
fn decode(message: &Message, schemas: &Schemas, notation: Notation) -> Decoded {
    match notation {
        Notation::Auto | Notation::Json => schemas.decode(message),
        Notation::Text | Notation::Hex => Decoded::default(),
    }
}

pub(crate) fn decoded_row(message: &Message, schemas: &Schemas, notation: Notation) -> Markup {
    let Message { topic, partition, offset, .. } = message;
    let decoded = decode(message, schemas, notation);
    let record = decoded.apply(&message.record);
    let time = format::time(message.append_time_ms);
    let key = record.key.as_ref().map(|key| value::line(key, Notation::Auto, LINE_BYTES_MAX));
    html! {
        details.message {
            summary {
                span.place { (partition) " / " (offset) }
                time datetime=(time) { (time.trim_end_matches('Z').replace('T', " ")) }
                span.key { (key.unwrap_or_default()) }
                span.preview {
                    @if decoded.error().is_some() { em { "not decoded" } " " }
                    @if let Some(bytes) = &record.value { (value::line(bytes, notation, LINE_BYTES_MAX)) }
                    @else { em { "tombstone" } }
                }
            }
            (all_parts(message, &decoded, notation, ROW_BYTES_MAX))
            p.more { a href=(address(topic, *partition, *offset)) { "Open this message" } }
        }
    }
}

/// Shows all parts of a message. Its value is cut after `limit` bytes, and other parts earlier.
pub(crate) fn decoded_details(
    message: &Message,
    schemas: &Schemas,
    notation: Notation,
    limit: usize,
) -> Markup {
    all_parts(message, &decode(message, schemas, notation), notation, limit)
}

fn all_parts(message: &Message, decoded: &Decoded, notation: Notation, limit: usize) -> Markup {
    let record = decoded.apply(&message.record);
    let line = |bytes: &[u8]| value::line(bytes, Notation::Auto, limit / 16);
    let omitted = record.headers.len().saturating_sub(HEADERS_MAX);
    html! {
        div.record {
            div {
                @if let Some(error) = decoded.key_error() {
                    p.hint { "The key does not decode: " (format::visible(error)) "." }
                }
                @if let Some(error) = decoded.error() {
                    p.hint { "The value does not decode: " (format::visible(error)) "." }
                }
                @if let Some(bytes) = &record.value { (value::block(bytes, notation, limit)) }
                @else { p.hint { "This message is a tombstone: it has no value." } }
            }
            div {
                dl.fields {
                    @if let Some(key) = &record.key { dt { "Key" } dd { (line(key)) } }
                    @if let Ok(ms) = u64::try_from(record.timestamp_ms) {
                        dt { "Timestamp" } dd { (format::time(ms)) }
                    }
                    dt { "Appended" } dd { (format::time(message.append_time_ms)) }
                    @if let Some(bytes) = &message.record.value {
                        dt { "Size" } dd { (format::bytes(bytes.len() as f64)) }
                    }
                }
                @if !record.headers.is_empty() {
                    h3 { "Headers" }
                    @if omitted > 0 { p.hint { "The first " (omitted) " are not shown." } }
                    dl.fields.headers {
                        @for (name, bytes) in &record.headers[omitted..] {
                            dt { (line(name.as_bytes())) }
                            dd { @if let Some(bytes) = bytes { (line(bytes)) } @else { em { "no value" } } }
                        }
                    }
                }
            }
        }
    }
}
