//! One page of messages, with a bound on the work that it takes.

use super::cursor::Cursor;
use super::gap::Gap;
use super::log::Log;
use super::merge::{Direction, Merge};
use super::query::Query;
use std::ops::Range;
use weir_client::consumer::Message;
use weir_client::{Client, Error};

/// A page ends when it reaches any of these.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub messages: usize,
    /// Size of the page's messages.
    pub bytes: usize,
    /// Size of the batches that are searched for them.
    pub scanned_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { messages: 50, bytes: 8 << 20, scanned_bytes: 64 << 20 }
    }
}

/// Messages in the order of reading.
#[derive(Clone, Debug, Default)]
pub struct Page {
    pub messages: Vec<Message>,
    pub gaps: Vec<Gap>,
    /// Number of messages to which the filter was applied.
    pub scanned: u64,
    /// Position at which the page began.
    pub origin: Cursor,
    /// Position at which the next page begins, as `from` or, backward, as `until` of the query.
    /// `None` if nothing is left.
    pub rest: Option<Cursor>,
}

/// Reads the first or, backward, the last messages of a range.
pub async fn page(
    client: &Client,
    query: &Query,
    direction: Direction,
    limits: Limits,
) -> Result<Page, Error> {
    let spans = query.spans(client).await?;
    let is_forward = direction == Direction::Forward;
    let pass = |cursor: &mut Cursor, log: &Log, read: Range<u64>| {
        cursor.set(log.topic_id, log.partition, if is_forward { read.end } else { read.start });
    };
    let mut page = Page::default();
    for span in &spans {
        let origin = if is_forward { span.offsets.start } else { span.offsets.end };
        page.origin.set(span.log.topic_id, span.log.partition, origin);
    }
    let mut cursor = page.origin.clone();
    let mut merge = Merge::new(client, &spans, direction);
    let mut bytes = 0;
    let mut scanned_bytes = 0;
    let is_full =
        |page: &Page, bytes| page.messages.len() >= limits.messages || bytes >= limits.bytes;
    while let Some(chunk) = merge.next().await? {
        let log = &spans[chunk.span].log;
        let messages = chunk.messages.unwrap_or_else(|gap| {
            page.gaps.push(gap);
            Vec::new()
        });
        query.filter.schemas.load(&messages).await;
        for message in messages {
            if is_full(&page, bytes) {
                return Ok(Page { rest: Some(cursor), ..page });
            }
            page.scanned += 1;
            pass(&mut cursor, log, message.offset..message.offset + 1);
            if query.filter.matches(&message) {
                bytes += weir_records::encoded_bytes_max(&message.record);
                page.messages.push(detached(message));
            }
        }
        pass(&mut cursor, log, chunk.offsets);
        scanned_bytes += chunk.bytes as u64;
        if is_full(&page, bytes) || scanned_bytes >= limits.scanned_bytes {
            break;
        }
    }
    Ok(Page { rest: (!merge.is_done()).then_some(cursor), ..page })
}

/// Copies the bytes of a message, which would otherwise keep its whole batch in memory.
pub fn detached(mut message: Message) -> Message {
    let record = &mut message.record;
    let values = record.headers.iter_mut().map(|(_, value)| value);
    for bytes in values.chain([&mut record.key, &mut record.value]).flatten() {
        *bytes = bytes.to_vec().into();
    }
    message
}
