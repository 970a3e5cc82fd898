//! One message, at an address that can be passed on.

use super::topics::heading;
use crate::address::Address;
use crate::failure::Failure;
use crate::html::layout::{Page, TOPICS};
use crate::html::parts::{card, choices};
use crate::html::record;
use crate::html::value::{NOTATIONS, Notation};
use crate::visit::Visit;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use maud::html;
use weir_admin::messages::{Direction, Limits, Message, Position, Query};

/// Bytes of a value that the page shows. A download has all.
const SHOWN_BYTES_MAX: usize = 256 << 10;

async fn read(visit: &Visit) -> Result<Message, Failure> {
    let topic = visit.name("topic")?;
    let partition = visit.address.number("partition")?.unwrap_or(0);
    let offset = visit.address.number("offset")?.unwrap_or(0);
    let from = Position::Offset(offset);
    let query = Query { partition: Some(partition), from, ..Query::new(topic.as_str()) };
    let limits = Limits { messages: 1, ..Limits::default() };
    let page = visit.read(&query, Direction::Forward, limits).await?;
    page.messages.into_iter().find(|message| message.offset == offset).ok_or_else(|| {
        let message = format!(
            "partition {partition} of {topic} has no readable message at offset {offset}; \
             retention or compaction may have removed it"
        );
        Failure::new(StatusCode::NOT_FOUND, message)
    })
}

pub(crate) async fn show(visit: &Visit) -> Result<Page, Failure> {
    let address = &visit.address;
    let notation = Notation::of(address)?;
    let message = read(visit).await?;
    let Message { topic, partition, offset, .. } = &message;
    let notations = NOTATIONS.map(|(value, label)| (label, address.with("format", value)));
    let current = NOTATIONS.iter().find(|(value, _)| *value == address.get("format"));
    let following = Address::of("topic", topic).at("/messages").with("partition", partition);
    let tools = html! {
        span.links {
            a href=(following.with("from", "offset").with("at", offset)) { "Read on from here" }
            @if message.record.value.is_some() { a href=(address.at("/value")) { "Download the value" } }
            (choices("segments", "Format", &notations, current.map_or("", |(_, label)| label)))
        }
    };
    let title = format!("Partition {partition}, offset {offset}");
    let body = html! {
        (heading(topic, "Messages"))
        (card(&title, tools, record::decoded_details(&message, visit.schemas(), notation, SHOWN_BYTES_MAX)))
    };
    Ok(Page::new(TOPICS, topic, body))
}

/// Returns the bytes of a value as a file, which browsers do not display.
pub(crate) async fn download(visit: &Visit) -> Result<Response, Failure> {
    let Message { partition, offset, record, .. } = read(visit).await?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename={partition}-{offset}.bin")),
    ];
    Ok((headers, record.value.unwrap_or_default()).into_response())
}
