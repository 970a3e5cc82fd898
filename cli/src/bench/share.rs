//! `weir bench share`: processes the backlog of a subscription with many consumers.

use super::measurement::{Measurement, bar, histogram};
use crate::args;
use crate::redrive::backlog;
use anyhow::Context as _;
use bytes::Bytes;
use clap::Args;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use weir_client::Client;
use weir_client::subscriber::{self, Subscriber};

/// Time without a message after which the backlog is read. It may have fewer messages than were
/// requested.
const QUIET: Duration = Duration::from_secs(1);

#[derive(Args, Clone)]
pub(crate) struct Share {
    /// Name of the subscription, which must have the mode shared or keyShared and a backlog.
    #[arg(long, value_parser = args::name)]
    subscription: String,
    /// Number of consumers. `--members` is a deprecated name of this option.
    #[arg(long, alias = "members")]
    #[arg(default_value_t = 100, value_parser = args::number::<u32>(1..=100_000))]
    consumers: u32,
    /// Total number of messages.
    #[arg(long, default_value_t = 1_000_000, value_parser = args::count)]
    records: u64,
    /// Number of messages of each partition that a consumer holds at one time.
    #[arg(long, default_value_t = 200, value_parser = args::number::<u32>(1..=1_000_000))]
    credit: u32,
}

/// Runs the command. Fails if the subscription delivers fewer messages than were requested.
pub(super) async fn run(client: &Client, work: &Share) -> anyhow::Result<Measurement> {
    let progress = bar(work.records);
    // The time includes opening the consumers and their last acknowledgements.
    let started = Instant::now();
    let mut consumers = Vec::new();
    for at in 0..work.consumers {
        let options = subscriber::Options {
            consumer: format!("consumer-{at}"),
            credit: work.credit,
            ..Default::default()
        };
        consumers.push(Subscriber::open(client, &work.subscription, options).await?);
    }
    let done = Arc::new(AtomicU64::new(0));
    let bytes = Arc::new(AtomicU64::new(0));
    let all = tokio::sync::watch::Sender::new(false);
    let mut tasks = tokio::task::JoinSet::new();
    for mut consumer in consumers {
        let done = done.clone();
        let bytes = bytes.clone();
        let progress = progress.clone();
        let records = work.records;
        let all = all.clone();
        let mut over = all.subscribe();
        tasks.spawn(async move {
            loop {
                let next = tokio::select! {
                    next = consumer.next() => next,
                    _ = over.wait_for(|over| *over) => break,
                };
                let delivered = next.context("the subscription ended")??;
                let size = delivered.message.record.value.as_ref().map_or(0, Bytes::len);
                bytes.fetch_add(size as u64, Ordering::Relaxed);
                delivered.ack();
                let before = done.fetch_add(1, Ordering::Relaxed);
                if before.is_multiple_of(4_096) {
                    progress.inc(4_096);
                }
                if before + 1 >= records {
                    all.send_replace(true);
                    break;
                }
            }
            consumer.close().await;
            anyhow::Ok(())
        });
    }
    let exhausted = async {
        until_exhausted(client, &work.subscription, &done).await;
        all.send_replace(true);
        std::future::pending::<()>().await;
    };
    let ended = async {
        while let Some(task) = tasks.join_next().await {
            task??;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        ended = ended => ended?,
        () = exhausted => {}
    }
    let seconds = started.elapsed().as_secs_f64();
    progress.finish_and_clear();
    let records = done.load(Ordering::Relaxed);
    let bytes = bytes.load(Ordering::Relaxed);
    anyhow::ensure!(
        records >= work.records,
        "the subscription delivered {records} messages, {} were requested",
        work.records
    );
    Ok(Measurement { records, bytes, seconds, latency_us: histogram(), gaps: None })
}

/// Waits until the subscription has no backlog and delivers no more messages. `done` is the number
/// of delivered messages.
async fn until_exhausted(client: &Client, subscription: &str, done: &AtomicU64) {
    let subscription = client.full_name(subscription);
    let mut before = None;
    loop {
        tokio::time::sleep(QUIET).await;
        let now = Some(done.load(Ordering::Relaxed));
        // A leader that does not report its backlog is asked again later.
        if now == before && backlog(client, &subscription).await.is_ok_and(|left| left == 0) {
            return;
        }
        before = now;
    }
}
