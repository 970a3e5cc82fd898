//! `weir bench verify`: publishes numbered records while a user causes failures. It then reads all
//! records, and reports acknowledged ones that are missing, duplicated or out of order, and pauses
//! in publishing.

use crate::bench::memory_of_each;
use crate::consume::Stop;
use crate::{Output, args};
use clap::Args;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};
use weir_checker::{Event, History, Log, RecordPosition};
use weir_client::consumer::{From, read_partition};
use weir_client::producer::{Options, Producer};
use weir_client::{Client, Record};
use weir_stderr::outln;

/// Shortest pause that is listed.
const PAUSE_MIN: Duration = Duration::from_millis(200);

#[derive(Args, Clone)]
pub(crate) struct Verify {
    /// Name of the topic.
    #[arg(long, value_parser = args::name)]
    topic: String,
    /// Time to publish, in seconds. Ctrl-C or SIGTERM ends it early; the records are still
    /// verified.
    #[arg(long, default_value_t = 60, value_parser = args::count)]
    seconds: u64,
    /// Number of keys. Each has one record in flight.
    #[arg(long, default_value_t = 12, value_parser = args::number::<u32>(1..=100_000))]
    keys: u32,
    /// Total number of records per second.
    #[arg(long, default_value_t = 1_000, value_parser = args::number::<u32>(1..=1_000_000))]
    rate: u32,
    /// Size of a record's value in bytes.
    #[arg(long, default_value_t = 1_024, value_parser = args::size)]
    size: usize,
}

/// Observations while publishing.
#[derive(Default)]
struct Seen {
    /// Records are identified by key and number.
    history: History<(u32, u64)>,
    /// Number of records without an acknowledgement within the deadline. They may be stored.
    failed: u64,
    /// Longest time until an acknowledgement.
    longest: Duration,
    pauses: Vec<Pause>,
}

/// Time until an acknowledgement that was at least [`PAUSE_MIN`], and when it ended.
#[derive(Clone, Copy)]
struct Pause {
    at: Duration,
    length: Duration,
}

/// Runs the command. Fails if a guarantee was violated.
pub(crate) async fn run(client: &Client, args: Verify, output: Output) -> anyhow::Result<()> {
    let mut stop = Stop::new()?;
    let (end, ended) = watch::channel(());
    let signals = async {
        stop.requested().await;
        end.send_replace(());
        output.note(format_args!("verifying the published records; press Ctrl-C again to cancel"));
        stop.requested().await;
    };
    tokio::select! {
        verified = verify(client, args, ended, output) => verified,
        () = signals => anyhow::bail!("cancelled before the records were verified"),
    }
}

/// Publishes until the time is over or `ended` changes, and then verifies the records.
async fn verify(
    client: &Client,
    args: Verify,
    ended: watch::Receiver<()>,
    output: Output,
) -> anyhow::Result<()> {
    let run = uuid::Uuid::new_v4().simple().to_string();
    let seen = publish(client, &args, &run, ended).await?;
    let partitions = client.connect(Duration::from_secs(30)).await?;
    let partitions = partitions.topic(&args.topic).map_or(0, |t| t.partitions.len() as u32);
    let logs = read_back(client, &args.topic, partitions, &run).await?;
    let stored: usize = logs.iter().map(|l| l.records.len()).sum();
    let acknowledged = seen.history.acknowledged();
    let report = seen.history.check(&logs);
    let lost = report.count("lost");
    let twice = report.count("duplicated");
    let out_of_order = report.count("reordered");
    let longest = seen.longest.as_millis() as u64;
    let printed = if output == Output::Json {
        let ms = |d: Duration| d.as_millis() as u64;
        let pause = |p: &Pause| serde_json::json!({"at_ms": ms(p.at), "ms": ms(p.length)});
        outln!(
            "{}",
            serde_json::json!({"acknowledged": acknowledged, "stored": stored,
                "failed": seen.failed, "lost": lost, "twice": twice, "out_of_order": out_of_order,
                "longest_pause_ms": longest,
                "pauses": seen.pauses.iter().map(pause).collect::<Vec<_>>()})
        )
    } else {
        outln!(
            "{acknowledged} acknowledged, {stored} stored, {} failed; \
             {lost} lost, {twice} duplicated, {out_of_order} out of order; \
             longest pause {longest} ms",
            seen.failed
        )
    };
    anyhow::ensure!(report.0.is_empty(), "a guarantee was violated: {report}");
    Ok(printed?)
}

async fn publish(
    client: &Client,
    args: &Verify,
    run: &str,
    ended: watch::Receiver<()>,
) -> anyhow::Result<Seen> {
    memory_of_each("--keys", args.keys as usize, args.size)?;
    let producer = Producer::open(
        client,
        &args.topic,
        Options { linger: Duration::ZERO, ..Default::default() },
    )
    .await?;
    let seen = Arc::new(Mutex::new(Seen::default()));
    let begun = Instant::now();
    let each = Duration::from_secs_f64(f64::from(args.keys) / f64::from(args.rate));
    let mut tasks = Vec::new();
    for key in 0..args.keys {
        let producer = producer.clone();
        let seen = seen.clone();
        let run = run.to_owned();
        let args = args.clone();
        let mut ended = ended.clone();
        tasks.push(tokio::spawn(async move {
            let mut due = tokio::time::interval(each);
            due.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            let over = tokio::time::timeout(Duration::from_secs(args.seconds), ended.changed());
            tokio::pin!(over);
            for number in 0.. {
                // The next record of a key may be due long after the end.
                tokio::select! {
                    biased;
                    _ = &mut over => return Ok(()),
                    _ = due.tick() => {}
                }
                let mut value = format!("{run} {key} {number} ").into_bytes();
                value.resize(value.len().max(args.size), b'.');
                let record = Record {
                    key: Some(format!("k{key}").into()),
                    value: Some(value.into()),
                    ..Default::default()
                };
                let asked = Instant::now();
                let offered = Event::Offered { producer: key.into(), value: (key, number) };
                seen.lock().history.push(offered);
                let outcome = producer.send(record).await?.await;
                let mut seen = seen.lock();
                let length = asked.elapsed();
                seen.longest = seen.longest.max(length);
                if length >= PAUSE_MIN {
                    seen.pauses.push(Pause { at: begun.elapsed(), length });
                }
                match outcome {
                    Ok(at) => {
                        let at = RecordPosition { partition: at.partition, offset: at.offset };
                        seen.history.push(Event::Acked { value: (key, number), at });
                    }
                    Err(_) => seen.failed += 1,
                }
            }
            anyhow::Ok(())
        }));
    }
    for task in tasks {
        task.await??;
    }
    Ok(std::mem::take(&mut *seen.lock()))
}

/// Reads the records of this run, by partition.
async fn read_back(
    client: &Client,
    topic: &str,
    partitions: u32,
    run: &str,
) -> anyhow::Result<Vec<Log<(u32, u64)>>> {
    let mut logs = Vec::new();
    for partition in 0..partitions {
        let (sender, mut receiver) = mpsc::channel(16);
        tokio::spawn(read_partition(
            client.clone(),
            topic.to_owned(),
            partition,
            From::Earliest,
            true,
            sender,
        ));
        let mut log = Log { of: "reader".to_owned(), partition, start: 0, records: Vec::new() };
        while let Some(messages) = receiver.recv().await {
            for message in messages? {
                let value = message.record.value.unwrap_or_default();
                log.records.extend(parse(&value, run).map(|name| (message.offset, name)));
            }
        }
        logs.push(log);
    }
    Ok(logs)
}

fn parse(value: &[u8], run: &str) -> Option<(u32, u64)> {
    let mut words = std::str::from_utf8(value).ok()?.split(' ');
    (words.next()? == run).then_some(())?;
    Some((words.next()?.parse().ok()?, words.next()?.parse().ok()?))
}
