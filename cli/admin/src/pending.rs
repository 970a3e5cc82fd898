//! Reads the messages that a subscription has not acknowledged, without leasing them.

use crate::groups::CONCURRENT_MAX;
use crate::messages::{Cursor, Event, Filter, Message, Options, Position, Query, Reader};
use crate::versions::or_too_old;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;
use tonic::Status;
use weir_client::{Client, Error};
use weir_proto::v1::{self, log_client::LogClient};

/// Time within which the leader of a partition must answer.
const WITHIN: Duration = Duration::from_secs(10);
/// Number of acknowledged messages in a row that are not worth reading in order to pass them.
const GAP_MIN: u64 = 10_000;

/// Pending offsets in ascending order, by the id of the topic and the partition.
type Ranges = HashMap<(u64, u32), Vec<Range<u64>>>;

/// A reader of pending messages. It reads in rounds, each up to the next long gap of a partition.
pub struct Pending {
    client: Client,
    query: Query,
    /// The ranges of each partition, joined across short gaps. The last is read first.
    unread: Ranges,
    round: Option<Reader>,
}

impl Pending {
    /// Lists what is pending now. A subscription's filter applies, as it does for delivery.
    pub async fn open(
        client: &Client,
        of: &v1::Subscription,
        partition: Option<u32>,
    ) -> anyhow::Result<Self> {
        let ranges = list_all(client, of, partition).await?;
        let unread = ranges.iter().map(|(log, ranges)| (*log, joined(ranges))).collect();
        let filter = Filter::of_subscription(of).map_err(anyhow::Error::msg)?;
        let filter = filter.and(move |message| is_pending(&ranges, message));
        let topic = of.spec.as_ref().map(|spec| spec.topic.clone()).unwrap_or_default();
        let query = Query { partition, filter, ..Query::new(topic) };
        Ok(Self { client: client.clone(), query, unread, round: None })
    }

    /// Reads all that a topic has now, for a subscription that does not exist yet.
    pub(crate) async fn of_topic(
        client: &Client,
        topic: &str,
        partition: Option<u32>,
    ) -> Result<Self, Error> {
        let query = Query { partition, ..Query::new(topic) };
        let round = Some(Reader::open(client, &query, Options::default()).await?);
        Ok(Self { client: client.clone(), query, unread: Ranges::new(), round })
    }

    /// Narrows the rounds that have not begun to one offset.
    pub(crate) fn narrow_to(&mut self, offset: u64) {
        for ranges in self.unread.values_mut() {
            ranges.retain(|range| range.contains(&offset));
            ranges.fill(offset..offset.saturating_add(1));
        }
    }

    /// Returns the next message, or `None` after the last. Each partition is read in order.
    pub async fn next(&mut self) -> Result<Option<Event>, Error> {
        loop {
            if let Some(reader) = &mut self.round
                && let Some(event) = reader.next().await?
            {
                return Ok(Some(event));
            }
            self.unread.retain(|_, ranges| !ranges.is_empty());
            if self.unread.is_empty() {
                return Ok(None);
            }
            let (mut from, mut until) = (Cursor::default(), Cursor::default());
            for (&(topic_id, partition), ranges) in &mut self.unread {
                let range = ranges.pop().unwrap_or_default();
                from.set(topic_id, partition, range.start);
                until.set(topic_id, partition, range.end);
            }
            self.query.from = Position::Cursor(from);
            self.query.until = Position::Cursor(until);
            self.round = Some(Reader::open(&self.client, &self.query, Options::default()).await?);
        }
    }
}

/// Returns a filter for the messages that a subscription has not acknowledged now.
pub async fn unacknowledged(
    client: &Client,
    subscription: &v1::Subscription,
) -> anyhow::Result<Filter> {
    let ranges = list_all(client, subscription, None).await?;
    Ok(Filter::default().and(move |message| is_pending(&ranges, message)))
}

async fn list_all(
    client: &Client,
    of: &v1::Subscription,
    partition: Option<u32>,
) -> anyhow::Result<Ranges> {
    anyhow::ensure!(!of.topics.is_empty() || of.access_denied.is_empty(), "{}", of.access_denied);
    let mut asked = Vec::new();
    for topic in &of.topics {
        let topic = client.topic(topic, v1::Action::Read).await?;
        let all = 0..topic.partitions.len() as u32;
        for number in all.filter(|number| partition.is_none_or(|only| only == *number)) {
            let request = v1::ListPendingRequest {
                topic: topic.name.clone(),
                topic_id: topic.id,
                partition: Some(number),
                subscription: of.name.clone(),
                offset: 0,
            };
            asked.push(list(client, request));
        }
    }
    if let Some(number) = partition.filter(|_| asked.is_empty()) {
        anyhow::bail!("{} reads no partition {number}", of.name);
    }
    Ok(stream::iter(asked).buffered(CONCURRENT_MAX).try_collect().await?)
}

async fn list(
    client: &Client,
    mut request: v1::ListPendingRequest,
) -> Result<((u64, u32), Vec<Range<u64>>), Error> {
    let mut ranges = Vec::new();
    loop {
        let next = &request;
        let call = |address: String| async move {
            let channel = client.channel(&address).map_err(|e| Status::internal(e.to_string()))?;
            LogClient::new(channel).list_pending(next.clone()).await
        };
        let page = client.at_leader(&next.topic, next.partition(), WITHIN, call).await;
        let page = page.map_err(or_too_old)?.into_inner();
        ranges.extend(page.ranges.iter().map(|range| range.start..range.end));
        match page.ranges.last() {
            Some(last) if page.has_more => request.offset = last.end,
            _ => return Ok(((request.topic_id, request.partition()), ranges)),
        }
    }
}

fn is_pending(all: &Ranges, message: &Message) -> bool {
    let Some(ranges) = all.get(&(message.topic_id, message.partition)) else { return false };
    let at = ranges.partition_point(|range| range.end <= message.offset);
    ranges.get(at).is_some_and(|range| range.contains(&message.offset))
}

/// Joins the ranges with short gaps between them, and returns them in descending order.
fn joined(ranges: &[Range<u64>]) -> Vec<Range<u64>> {
    let runs = ranges.chunk_by(|a, b| b.start.saturating_sub(a.end) < GAP_MIN);
    runs.rev().map(|run| run[0].start..run[run.len() - 1].end).collect()
}
