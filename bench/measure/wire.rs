//! A client of Kafka's protocol that does no work for single records, so that the brokers limit its
//! speed. It works with Weir and with Kafka, and follows no change of leaders.

use anyhow::{Context as _, ensure};
use bytes::{BufMut as _, Bytes};
use futures::future::try_join_all;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use weir_bench::produce_request;
use weir_harness::{PATIENCE, try_eventually};
use weir_kafka::codec::*;

/// Batches that a generator has in flight on each connection.
pub(crate) const IN_FLIGHT: usize = 16;
/// Default of `max.partition.fetch.bytes` in Java's consumer.
const PARTITION_BYTES: i32 = 1 << 20;
/// Highest version that is sent. Later ones name topics by their ids.
const VERSION_MAX: i16 = 12;

/// A connection to one broker.
pub(crate) struct Connection(BufReader<TcpStream>);

fn version<R: Request>() -> i16 {
    VERSION_MAX.min(*R::VERSIONS.end())
}

/// Fails unless a code means success.
pub(crate) fn check(code: Code, of: &str) -> anyhow::Result<()> {
    ensure!(code == Code::NONE, "{of} failed with {code:?}");
    Ok(())
}

impl Connection {
    /// Connects to the first one of a list of addresses.
    pub(crate) async fn open(servers: &str) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(servers.split(',').next().unwrap_or(servers)).await?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    pub(crate) async fn call<R: Request>(&mut self, request: &R) -> anyhow::Result<R::Response> {
        self.send(request).await?;
        self.receive::<R>().await
    }

    async fn send<R: Request>(&mut self, request: &R) -> anyhow::Result<()> {
        let header =
            Header { version: version::<R>(), client_id: "bench".into(), correlation_id: 0 };
        Ok(self.0.write_all(&encode_request(&header, request).to_vec()).await?)
    }

    async fn receive<R: Request>(&mut self) -> anyhow::Result<R::Response> {
        let length = self.0.read_u32().await? as usize;
        let mut frame = Vec::with_capacity(length);
        while let missing @ 1.. = length - frame.len() {
            let read = self.0.read_buf(&mut (&mut frame).limit(missing)).await?;
            ensure!(read > 0, "the broker has closed the connection");
        }
        let decoded = decode_response::<R>(version::<R>(), frame.into());
        Ok(decoded.map_err(|Malformed(why)| anyhow::anyhow!(why))?.1)
    }
}

/// Creates a topic, and waits until all brokers know its leaders.
pub(crate) async fn create_topic(
    servers: &str,
    name: &str,
    num_partitions: i32,
    replication_factor: i16,
) -> anyhow::Result<()> {
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let response = Connection::open(servers).await?.call(&request).await?;
    check(response.topics.first().context("an outcome")?.error_code, "CreateTopics")?;
    for server in servers.split(',') {
        try_eventually(PATIENCE, async || describe(server, name).await).await?;
    }
    Ok(())
}

/// Deletes a topic.
pub(crate) async fn delete_topic(servers: &str, name: &str) -> anyhow::Result<()> {
    let topics = vec![DeleteTopicState { name: Some(name.into()), ..Default::default() }];
    let request = DeleteTopicsRequest { topics, timeout_ms: 60_000, ..Default::default() };
    let response = Connection::open(servers).await?.call(&request).await?;
    check(response.responses.first().context("an outcome")?.error_code, "DeleteTopics")
}

/// Returns the metadata of one topic. Fails unless all its partitions have leaders.
async fn describe(servers: &str, topic: &str) -> anyhow::Result<MetadataResponse> {
    let topics =
        Some(vec![MetadataRequestTopic { name: Some(topic.into()), ..Default::default() }]);
    let request =
        MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    let metadata = Connection::open(servers).await?.call(&request).await?;
    let found = metadata.topics.first().context("the topic")?;
    check(found.error_code, topic)?;
    found.partitions.iter().try_for_each(|partition| check(partition.error_code, topic))?;
    Ok(metadata)
}

/// Returns the id of the broker that leads the first partition of a topic.
pub(crate) async fn leader(servers: &str, topic: &str) -> anyhow::Result<u64> {
    let metadata = describe(servers, topic).await?;
    Ok(metadata.topics[0].partitions.first().context("a partition")?.leader_id.try_into()?)
}

/// Returns a connection to each leader of a topic, with its partitions.
async fn leaders(servers: &str, topic: &str) -> anyhow::Result<Vec<(Connection, Vec<i32>)>> {
    let metadata = describe(servers, topic).await?;
    let found = &metadata.topics[0];
    let mut leaders = Vec::new();
    for NodeEndpoint { node_id, host, port, .. } in &metadata.brokers {
        let led = found.partitions.iter().filter(|partition| partition.leader_id == *node_id);
        let led: Vec<i32> = led.map(|partition| partition.partition_index).collect();
        if !led.is_empty() {
            leaders.push((Connection::open(&format!("{host}:{port}")).await?, led));
        }
    }
    Ok(leaders)
}

/// Sends a batch to all partitions in turn for some time, one in each request. Returns the number
/// of acknowledged batches.
pub(crate) async fn produce(
    servers: &str,
    topic: &str,
    batch: &Bytes,
    time: Duration,
) -> anyhow::Result<u64> {
    let end = Instant::now() + time;
    let at_leader = async |(mut connection, partitions): (Connection, Vec<i32>)| {
        let mut sent = 0;
        let mut acknowledged = 0;
        loop {
            while sent < acknowledged + IN_FLIGHT && Instant::now() < end {
                let partition = partitions[sent % partitions.len()];
                connection.send(&produce_request(topic, partition, batch)).await?;
                sent += 1;
            }
            if sent == acknowledged {
                return anyhow::Ok(acknowledged as u64);
            }
            let response = connection.receive::<ProduceRequest>().await?;
            let mut outcomes = response.responses.iter().flat_map(|t| &t.partition_responses);
            check(outcomes.next().context("an outcome")?.error_code, "Produce")?;
            acknowledged += 1;
        }
    };
    Ok(try_join_all(leaders(servers, topic).await?.into_iter().map(at_leader)).await?.iter().sum())
}

/// Returns a request for partitions at their offsets, with the limits of Java's consumer.
pub(crate) fn fetching(topic: &str, offsets: impl Iterator<Item = (i32, i64)>) -> FetchRequest {
    let wanted = |(partition, fetch_offset)| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: PARTITION_BYTES,
        ..Default::default()
    };
    let partitions = offsets.map(wanted).collect();
    let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
    FetchRequest { max_wait_ms: 500, min_bytes: 1, topics, ..Default::default() }
}

/// Returns the offset after the last whole batch. Kafka may end a response within a batch.
fn end_offset(mut batches: &[u8]) -> Option<i64> {
    let mut end = None;
    while let Some(head) = batches.first_chunk::<27>() {
        let number = |at: usize| i32::from_be_bytes([0, 1, 2, 3].map(|byte| head[at + byte]));
        let Some(rest) = batches.get(12 + number(8) as usize..) else { break };
        end = Some(i64::from_be_bytes(*head.first_chunk()?) + i64::from(number(23)) + 1);
        batches = rest;
    }
    end
}

/// Reads a topic from offset 0 to its end, with one request in flight to each leader, as Java's
/// consumer does. Returns the number of records.
pub(crate) async fn consume(servers: &str, topic: &str) -> anyhow::Result<u64> {
    let at_leader = async |(mut connection, partitions): (Connection, Vec<i32>)| {
        let mut unread = std::collections::BTreeMap::from_iter(partitions.iter().map(|p| (*p, 0)));
        let mut records = 0;
        while !unread.is_empty() {
            let response = connection.call(&fetching(topic, unread.clone().into_iter())).await?;
            check(response.error_code, "Fetch")?;
            for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
                check(data.error_code, "Fetch")?;
                let offset = unread.entry(data.partition_index).or_default();
                *offset = data.records.0.first().and_then(|all| end_offset(all)).unwrap_or(*offset);
                if *offset >= data.high_watermark {
                    records += *offset as u64;
                    unread.remove(&data.partition_index);
                }
            }
        }
        anyhow::Ok(records)
    };
    Ok(try_join_all(leaders(servers, topic).await?.into_iter().map(at_leader)).await?.iter().sum())
}

/// Returns a batch of about `batch_bytes` with values of `value_bytes`, and its number of records.
pub(crate) fn batch(value_bytes: usize, batch_bytes: usize) -> anyhow::Result<(Bytes, u64)> {
    let timestamp_ms = std::time::UNIX_EPOCH.elapsed()?.as_millis() as i64;
    let value = Some(vec![b'x'; value_bytes].into());
    let record = weir_records::Record { value, timestamp_ms, ..Default::default() };
    let records = vec![record; batch_bytes / (value_bytes + 10)];
    let batch = weir_records::encode(&records, weir_records::Compression::None, None);
    Ok((batch.map_err(anyhow::Error::msg)?, records.len() as u64))
}
