//! A stream of the stored messages of a range, and of new ones.

use super::gap::Event;
use super::merge::{Direction, Merge};
use super::query::{Query, Span};
use super::tail::Tail;
use weir_client::consumer::Message;
use weir_client::{Client, Error};

/// How a range is read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Read only this number of the last messages that pass the filter.
    pub last: Option<u64>,
    /// Continue with new messages, also of new partitions and topics, in the order of their arrival.
    pub follow: bool,
    /// Skip ahead if more new messages than this arrive in a second.
    pub per_second_max: Option<u32>,
}

/// Reads a range of messages. Dropping it ends all its calls.
pub struct Reader {
    query: Query,
    stored: Merge,
    tail: Option<Tail>,
    held_back: u64,
    /// Stored messages whose schemas are being loaded.
    unfiltered: Vec<Message>,
    ready: std::vec::IntoIter<Event>,
}

impl Reader {
    /// Finds the offsets of a range.
    pub async fn open(client: &Client, query: &Query, options: Options) -> Result<Self, Error> {
        let mut spans = query.spans(client).await?;
        let tail = options.follow.then(|| Tail::new(client, query, &spans, options.per_second_max));
        if let Some(count) = options.last {
            keep_last(client, query, &mut spans, count).await?;
        }
        let stored = Merge::new(client, &spans, Direction::Forward);
        let held_back = spans.iter().map(|span| span.held_back).sum();
        Ok(Self {
            query: query.clone(),
            stored,
            tail,
            held_back,
            unfiltered: Vec::new(),
            ready: Vec::new().into_iter(),
        })
    }

    /// Returns the number of stored records that open transactions hid when the reader was opened.
    pub fn held_back(&self) -> u64 {
        self.held_back
    }

    /// Returns the next message or gap, or `None` at the end. This function is cancellation-safe.
    pub async fn next(&mut self) -> Result<Option<Event>, Error> {
        loop {
            if let Some(event) = self.ready.next() {
                return Ok(Some(event));
            }
            if !self.unfiltered.is_empty() {
                self.ready = self.filter_stored().await.into_iter();
                continue;
            }

            let stored = self.stored.next().await?.map(|chunk| chunk.messages);
            let events = match (stored, &mut self.tail) {
                (Some(Ok(messages)), _) => {
                    self.unfiltered = messages;
                    continue;
                }
                (Some(Err(gap)), _) => vec![Event::Gap(gap)],
                (None, Some(tail)) => tail.next().await?,
                (None, None) => return Ok(None),
            };
            self.ready = events.into_iter();
        }
    }

    async fn filter_stored(&mut self) -> Vec<Event> {
        let filter = &self.query.filter;
        filter.schemas.load(&self.unfiltered).await;

        let matching = self.unfiltered.drain(..).filter(|message| filter.matches(message));
        matching.map(Event::Message).collect()
    }
}

/// Shortens spans to the last `count` matching messages of all. The messages are counted and not
/// kept, so that memory does not depend on their number.
async fn keep_last(
    client: &Client,
    query: &Query,
    spans: &mut [Span],
    mut count: u64,
) -> Result<(), Error> {
    let mut merge = Merge::new(client, spans, Direction::Backward);
    for span in &mut *spans {
        span.offsets.start = span.offsets.end;
    }
    while count > 0
        && let Some(chunk) = merge.next().await?
    {
        let messages = chunk.messages.unwrap_or_default();
        query.filter.schemas.load(&messages).await;
        for message in &messages {
            if count > 0 && query.filter.matches(message) {
                spans[chunk.span].offsets.start = message.offset;
                count -= 1;
            }
        }
    }
    Ok(())
}
