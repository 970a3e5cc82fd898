//! `weir bench`: measures throughput and latency, with HDR histograms.

mod measurement;
mod share;

pub(crate) use self::measurement::memory_of_each;
use self::measurement::{Measurement, bar, histogram};
use crate::{Output, args};
use anyhow::Context as _;
use bytes::Bytes;
use clap::{Args, Subcommand, ValueEnum};
use futures::FutureExt as _;
use hdrhistogram::Histogram;
use indicatif::ProgressBar;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use weir_client::consumer::{From, read_partition};
use weir_client::producer::{Options, Position, Producer, Receipt};
use weir_client::{Client, Compression, Record};
use weir_records::now_ms;
use weir_stderr::outln;

#[derive(Subcommand)]
#[command(after_help = "Examples:
  weir bench produce --topic load --records 10000000 --size 100
  weir bench consume --topic load --records 10000000
  weir bench latency --topic load --records 10000
  weir bench share --subscription work --consumers 100 --records 1000000
  weir bench verify --topic load --seconds 60         # cause failures meanwhile")]
pub(crate) enum Bench {
    /// Publishes at the highest possible rate, or at --rate.
    #[command(
        after_help = "Example: weir bench produce --topic load --records 10000000 --size 100"
    )]
    Produce(Load),
    /// Reads a topic from its beginning.
    #[command(after_help = "Example: weir bench consume --topic load --records 10000000")]
    Consume(Reading),
    /// Measures the latency of single messages, with one in flight at a time. With --rate, the time
    /// is measured from when a message was due.
    #[command(after_help = "Example: weir bench latency --topic load --records 10000")]
    Latency(Single),
    /// Processes the backlog of a subscription with many consumers, which acknowledge each message
    /// individually.
    #[command(after_help = "Example: weir bench share --subscription work --consumers 100")]
    Share(share::Share),
    /// Publishes numbered records for some time. Then reads the topic, and reports acknowledged
    /// records that are missing, duplicated or out of order.
    #[command(after_help = "Example: weir bench verify --topic load --seconds 60")]
    Verify(crate::verify::Verify),
}

#[derive(Args, Clone)]
pub(crate) struct Load {
    /// Name of the topic.
    #[arg(long, value_parser = args::name)]
    topic: String,
    /// Total number of records.
    #[arg(long, default_value_t = 1_000_000, value_parser = args::count)]
    records: u64,
    /// Size of a record's value in bytes.
    #[arg(long, default_value_t = 100, value_parser = args::size)]
    size: usize,
    /// Total number of records per second; 0 for the highest possible rate. With a rate, latency is
    /// measured from when a record was due.
    #[arg(long, default_value_t = 0, value_parser = args::number::<u64>(0..=1_000_000_000))]
    rate: u64,
    /// Number of producers. Each has its own stream to each partition.
    #[arg(long, default_value_t = 1, value_parser = args::number::<u64>(1..=10_000))]
    producers: u64,
    /// Time that a batch waits for more records, such as 500us or 5ms.
    #[arg(long, value_parser = args::linger, default_value = "500us", allow_hyphen_values = true)]
    linger: Duration,
    /// Compression of batches.
    #[arg(long, value_enum, default_value_t = Codec::None)]
    compression: Codec,
}

#[derive(Args, Clone)]
pub(crate) struct Reading {
    /// Name of the topic.
    #[arg(long, value_parser = args::name)]
    topic: String,
    /// Number of records to read.
    #[arg(long, default_value_t = 1_000_000, value_parser = args::count)]
    records: u64,
}

#[derive(Args, Clone)]
pub(crate) struct Single {
    /// Name of the topic.
    #[arg(long, value_parser = args::name)]
    topic: String,
    /// Total number of records.
    #[arg(long, default_value_t = 10_000, value_parser = args::count)]
    records: u64,
    /// Size of a record's value in bytes.
    #[arg(long, default_value_t = 100, value_parser = args::size)]
    size: usize,
    /// Records per second; with 0, each record is sent when the previous one is complete.
    #[arg(long, default_value_t = 0, value_parser = args::number::<u64>(0..=1_000_000_000))]
    rate: u64,
    /// Event at which a measurement ends.
    #[arg(long, value_enum, default_value_t = Until::Acked)]
    until: Until,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Until {
    /// The producer has received the acknowledgement.
    Acked,
    /// A reader of the topic has received the record.
    Read,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl std::convert::From<Codec> for Compression {
    fn from(codec: Codec) -> Self {
        match codec {
            Codec::None => Self::None,
            Codec::Gzip => Self::Gzip,
            Codec::Snappy => Self::Snappy,
            Codec::Lz4 => Self::Lz4,
            Codec::Zstd => Self::Zstd,
        }
    }
}

/// Number of receipts that are passed between tasks at once, if there is no rate.
const CHUNK: usize = 256;
/// Number of records for which the clock is read once, if there is no rate. They are sent within
/// about 10 µs.
const CLOCK_EVERY: u64 = 16;

/// Returns the processor time that this process has used, or 0 if the system does not report it.
fn cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The process name may have any characters. After it, the file has the state, ten numbers, and
    // the user and system times in hundredths of a second.
    let behind = stat.rsplit_once(')').map_or("", |(_, behind)| behind);
    behind.split_whitespace().skip(11).take(2).filter_map(|n| n.parse::<f64>().ok()).sum::<f64>()
        / 100.0
}

pub(crate) async fn run(client: &Client, bench: Bench, output: Output) -> anyhow::Result<()> {
    let outcome = match bench {
        Bench::Produce(load) => produce(client, &load).await?,
        Bench::Consume(load) => consume(client, &load).await?,
        Bench::Latency(load) => latency(client, &load).await?,
        Bench::Share(work) => share::run(client, &work).await?,
        Bench::Verify(verify) => return crate::verify::run(client, verify, output).await,
    };
    let Measurement { records, bytes, seconds, latency_us: l, gaps } = outcome;
    let rate = records as f64 / seconds;
    let megabytes = bytes as f64 / 1e6 / seconds;
    let p50 = l.value_at_quantile(0.5);
    let p99 = l.value_at_quantile(0.99);
    let p999 = l.value_at_quantile(0.999);
    let max = l.max();
    if output == Output::Json {
        let latency = serde_json::json!({"p50": p50, "p99": p99, "p999": p999, "max": max});
        outln!(
            "{}",
            serde_json::json!({"records": records, "bytes": bytes, "seconds": seconds,
                "records_per_second": rate, "megabytes_per_second": megabytes,
                "latency_us": latency, "gaps": gaps, "cpu_seconds": cpu_seconds()})
        )?;
        return Ok(());
    }
    outln!(
        "{records} records, {bytes} bytes in {seconds:.2} s: \
         {rate:.0} records/s, {megabytes:.1} MB/s"
    )?;
    if !l.is_empty() {
        outln!("latency: p50 {p50} µs, p99 {p99} µs, p99.9 {p999} µs, max {max} µs")?;
    }
    Ok(())
}

async fn produce(client: &Client, load: &Load) -> anyhow::Result<Measurement> {
    let memory_bytes = memory_of_each("--producers", load.producers as usize, load.size)?;
    let value = Bytes::from(vec![b'x'; load.size]);
    let progress = bar(load.records);
    let started = Instant::now();
    let latencies = Arc::new(Mutex::new(histogram()));
    let mut tasks = Vec::new();
    for at in 0..load.producers {
        let share = load.records / load.producers + u64::from(at < load.records % load.producers);
        let options = Options {
            linger: load.linger,
            memory_bytes: memory_bytes.min(Options::default().memory_bytes),
            compression: load.compression.into(),
            ..Default::default()
        };
        let producer = Producer::open(client, &load.topic, options).await?;
        tasks.push(tokio::spawn(produce_share(
            producer,
            load.clone(),
            value.clone(),
            share,
            latencies.clone(),
            progress.clone(),
        )));
    }
    let mut stored = Stored::default();
    for task in tasks {
        stored.add(task.await??);
    }
    let seconds = started.elapsed().as_secs_f64();
    progress.finish_and_clear();
    let latency_us = latencies.lock().clone();
    let bytes = load.records.saturating_mul(load.size as u64);
    Ok(Measurement { records: load.records, bytes, seconds, latency_us, gaps: Some(stored.gaps()) })
}

/// First and last acknowledged offset, and the number of acknowledged records, by partition.
#[derive(Default)]
struct Stored(BTreeMap<u32, (u64, u64, u64)>);

impl Stored {
    fn add(&mut self, other: Self) {
        for (partition, (first, last, count)) in other.0 {
            self.put(partition, first, last, count);
        }
    }

    fn put(&mut self, partition: u32, first: u64, last: u64, count: u64) {
        let of = self.0.entry(partition).or_insert((first, last, 0));
        *of = (of.0.min(first), of.1.max(last), of.2 + count);
    }

    fn gaps(&self) -> u64 {
        self.0.values().map(|(first, last, count)| (last - first + 1).abs_diff(*count)).sum()
    }
}

async fn produce_share(
    producer: Producer,
    load: Load,
    value: Bytes,
    share: u64,
    latencies: Arc<Mutex<Histogram<u64>>>,
    progress: ProgressBar,
) -> anyhow::Result<Stored> {
    let (sent, mut waiting) = mpsc::channel::<Vec<(Instant, Receipt)>>(100_000 / CHUNK);
    let receiving = tokio::spawn(async move {
        let mut local = histogram();
        let mut stored = Stored::default();
        let mut count = 0u64;
        while let Some(chunk) = waiting.recv().await {
            let mut now = Instant::now();
            for (due, mut receipt) in chunk {
                let Position { partition, offset } = match (&mut receipt).now_or_never() {
                    Some(stored) => stored?,
                    None => {
                        let stored = receipt.await?;
                        now = Instant::now();
                        stored
                    }
                };
                stored.put(partition, offset, offset, 1);
                local.saturating_record((now.duration_since(due).as_micros() as u64).max(1));
                count += 1;
                if count.is_multiple_of(4_096) {
                    progress.inc(4_096);
                }
            }
        }
        latencies.lock().add(local).context("adding histograms")?;
        Ok(stored)
    });
    let interval = if load.rate == 0 {
        Duration::ZERO
    } else {
        Duration::from_secs_f64(load.producers as f64 / load.rate as f64)
    };
    let started = Instant::now();
    let started_ms = now_ms() as i64;
    // With a rate, each receipt is awaited immediately, so that its latency is measured exactly.
    let chunk_records = if load.rate > 0 { 1 } else { CHUNK };
    let mut chunk = Vec::with_capacity(chunk_records);
    let mut now = started;
    for at in 0..share {
        // Measured from when a record was due: a stall affects all records that it delays.
        if load.rate > 0 || at.is_multiple_of(CLOCK_EVERY) {
            now = Instant::now();
        }
        let due = if load.rate == 0 { now } else { started + interval.mul_f64(at as f64) };
        if due > now {
            tokio::time::sleep_until(due.into()).await;
        }
        let timestamp_ms = started_ms + due.duration_since(started).as_millis() as i64;
        let record = Record { value: Some(value.clone()), timestamp_ms, ..Default::default() };
        chunk.push((due, producer.send(record).await?));
        if (chunk.len() == chunk_records || at + 1 == share)
            && sent
                .send(std::mem::replace(&mut chunk, Vec::with_capacity(chunk_records)))
                .await
                .is_err()
        {
            break;
        }
    }
    drop(sent);
    receiving.await?
}

async fn consume(client: &Client, load: &Reading) -> anyhow::Result<Measurement> {
    let progress = bar(load.records);
    let topic = client.topic(&load.topic, weir_proto::v1::Action::Read).await?;
    let (sender, mut receiver) = mpsc::channel(64);
    let started = Instant::now();
    for partition in 0..topic.partitions.len() as u32 {
        tokio::spawn(read_partition(
            client.clone(),
            load.topic.clone(),
            partition,
            From::Earliest,
            true,
            sender.clone(),
        ));
    }
    drop(sender);
    let mut records = 0;
    let mut bytes = 0;
    while records < load.records {
        let Some(messages) = receiver.recv().await else { break };
        let messages = messages?;
        records += messages.len() as u64;
        bytes += messages
            .iter()
            .map(|m| m.record.value.as_ref().map_or(0, Bytes::len) as u64)
            .sum::<u64>();
        progress.set_position(records);
    }
    progress.finish_and_clear();
    anyhow::ensure!(
        records >= load.records,
        "the topic has {records} records, {} were requested",
        load.records
    );
    Ok(Measurement {
        records,
        bytes,
        seconds: started.elapsed().as_secs_f64(),
        latency_us: histogram(),
        gaps: None,
    })
}

async fn latency(client: &Client, load: &Single) -> anyhow::Result<Measurement> {
    let options = Options { linger: Duration::ZERO, ..Default::default() };
    let producer = Producer::open(client, &load.topic, options).await?;
    let mut reader = match load.until {
        Until::Acked => None,
        Until::Read => {
            let (sender, receiver) = mpsc::channel(64);
            let client = client.clone();
            let topic = load.topic.clone();
            tokio::spawn(read_partition(client, topic, 0, From::Latest, false, sender));
            // The reader starts at the end of the topic, which it must know before the first record
            // is published.
            tokio::time::sleep(Duration::from_millis(500)).await;
            Some(receiver)
        }
    };
    let value = Bytes::from(vec![b'x'; load.size]);
    let record = || Record {
        value: Some(value.clone()),
        timestamp_ms: now_ms() as i64,
        ..Default::default()
    };
    let mut single = async || {
        let stored = producer.send_to(0, record()).await?;
        let Some(reader) = &mut reader else { return Ok(stored.await?) };
        let read = reader.recv().await.context("the reader ended")??;
        let at = stored.await?;
        anyhow::ensure!(
            read.iter().any(|m| m.offset == at.offset),
            "another producer publishes to the topic"
        );
        Ok(at)
    };
    single().await?;
    let mut latency_us = histogram();
    let progress = bar(load.records);
    let started = Instant::now();
    for at in 0..load.records {
        let due = if load.rate == 0 {
            Instant::now()
        } else {
            started + Duration::from_secs_f64(at as f64 / load.rate as f64)
        };
        if due > Instant::now() {
            tokio::time::sleep_until(due.into()).await;
        }
        single().await?;
        latency_us.saturating_record((due.elapsed().as_micros() as u64).max(1));
        progress.inc(1);
    }
    progress.finish_and_clear();
    Ok(Measurement {
        records: load.records,
        bytes: load.records.saturating_mul(load.size as u64),
        seconds: started.elapsed().as_secs_f64(),
        latency_us,
        gaps: None,
    })
}

#[cfg(test)]
mod tests {
    use super::measurement::MEMORY_BYTES_MAX;
    use super::*;

    #[test]
    fn a_benchmark_needs_no_more_memory_than_a_machine_has() {
        let largest = args::MESSAGE_BYTES_MAX as usize;
        for (count, size) in [(1, largest), (32, largest), (10_000, 100), (100_000, 0)] {
            let each = memory_of_each("--producers", count, size).unwrap();
            assert!(each >= size && each * count <= MEMORY_BYTES_MAX, "{count} of {size}");
        }
        let refused = memory_of_each("--producers", 10_000, largest).unwrap_err();
        assert!(refused.is::<clap::Error>(), "the exit code is that of wrong usage");
        assert!(refused.to_string().contains("use --producers 32 or less"), "{refused}");
    }
}
