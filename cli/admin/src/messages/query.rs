//! Which messages are read, and the offsets that this means in each partition.

use super::cursor::Cursor;
use super::filter::Filter;
use super::log::{CONCURRENT_MAX, Log};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::ops::Range;
use std::sync::Arc;
use weir_client::{Client, Cluster, Error, consumer};
use weir_proto::v1;

/// A range of messages.
#[derive(Clone)]
pub struct Query {
    /// Name of a topic, or a pattern of topics as in a subscription.
    pub topic: String,
    /// The only partition to read.
    pub partition: Option<u32>,
    /// Position of the first message.
    pub from: Position,
    /// Position after the last message.
    pub until: Position,
    pub filter: Filter,
}

/// A position in every partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Position {
    /// The oldest retained message.
    Earliest,
    /// The end of the log when reading starts.
    Latest,
    Offset(u64),
    /// The first message that was appended at or after this time, in ms since the epoch.
    Time(u64),
    Cursor(Cursor),
}

/// Offsets of a partition. The start may be beyond the end.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub(super) log: Log,
    pub(super) offsets: Range<u64>,
    /// Records after these offsets that may belong to the query, and that an open transaction hides.
    pub(super) held_back: u64,
}

impl Query {
    /// Selects all stored messages of a topic.
    pub fn new(topic: impl Into<String>) -> Self {
        Self {
            topic: topic.into(),
            partition: None,
            from: Position::Earliest,
            until: Position::Latest,
            filter: Filter::default(),
        }
    }

    /// Returns true if the cluster has none of the selected partitions.
    pub fn selects_nothing(&self, cluster: &Cluster) -> bool {
        self.logs(cluster).is_empty()
    }

    /// Returns the selected partitions.
    pub(super) fn logs(&self, cluster: &Cluster) -> Vec<Log> {
        let name = cluster.full_name(&self.topic);
        let is_pattern = weir_pattern::is_pattern(&name);
        let mut logs = Vec::new();
        for topic in &cluster.metadata.topics {
            if topic.name == name
                || is_pattern && !topic.internal && weir_pattern::matches_topic(&name, &topic.name)
            {
                let name: Arc<str> = topic.name.as_str().into();
                let all = 0..topic.partitions.len() as u32;
                let wanted = all.filter(|number| self.partition.is_none_or(|only| only == *number));
                let log = |partition| Log { topic: name.clone(), topic_id: topic.id, partition };
                logs.extend(wanted.map(log));
            }
        }
        logs
    }

    /// Returns the selected offsets of each partition.
    pub(super) async fn spans(&self, client: &Client) -> Result<Vec<Span>, Error> {
        if !weir_pattern::is_pattern(&self.topic) {
            let topic = client.topic(&self.topic, v1::Action::Read).await?;
            check_partition(&topic, self.partition)?;
        }
        let logs = self.logs(&client.cluster());
        let spans: Vec<_> = logs.into_iter().map(|log| self.span(client, log)).collect();
        stream::iter(spans).buffered(CONCURRENT_MAX).try_collect().await
    }

    async fn span(&self, client: &Client, mut log: Log) -> Result<Span, Error> {
        let from = consumer::offsets(client, &log.topic, log.partition, self.from.time()).await?;
        let until = match self.until.time() {
            Some(time) => consumer::offsets(client, &log.topic, log.partition, Some(time)).await?,
            None => from,
        };
        log.topic_id = from.topic_id; // the client's metadata may be older
        let end = self.until.offset(&log, &until).min(until.high_watermark);
        let held_back = if end == until.high_watermark { until.held_back } else { 0 };
        Ok(Span { offsets: self.from.offset(&log, &from)..end, log, held_back })
    }
}

/// Refuses a partition that a topic does not have.
pub fn check_partition(topic: &v1::Topic, partition: Option<u32>) -> Result<(), Error> {
    partition.map_or(Ok(()), |partition| weir_client::check_partition(topic, partition))
}

impl Position {
    fn time(&self) -> Option<u64> {
        if let Self::Time(time) = self { Some(*time) } else { None }
    }

    fn offset(&self, log: &Log, listed: &v1::ListOffsetsResponse) -> u64 {
        match self {
            Self::Earliest => listed.start_offset,
            Self::Latest => listed.high_watermark,
            Self::Offset(offset) => *offset,
            Self::Time(_) => listed.offset,
            Self::Cursor(at) => at.get(log.topic_id, log.partition).unwrap_or(listed.start_offset),
        }
    }
}
