//! A cluster with 5,000 topics, and the time of a scrape of its brokers.

use crate::load::{Load, block_on};
use crate::table::{Table, once};
use crate::weir::{Weir, brokers, subscription, topic};
use anyhow::ensure;
use futures::{StreamExt as _, TryStreamExt as _};
use std::time::Instant;
use weir_harness::foreign::run;
use weir_harness::{http_get_blocking, metric};
use weir_proto::v1;
use weir_proto::v1::publisher_client::PublisherClient;

/// Starts four brokers with the topics `t-0` to `t-4999`. Each has one partition, three replicas,
/// and a subscription `s-N` with a backlog of one message.
pub(crate) fn start(load: &Load) -> anyhow::Result<Weir> {
    let count = load.scaled(5_000);
    let topics = (0..count).map(|n| topic(&format!("t-{n}"), 1, 3, ""));
    let weir = Weir::start(brokers(4), &String::from_iter(topics))?;
    let file = tempfile::NamedTempFile::with_suffix(".yaml")?;
    let subscriptions = (0..count).map(|n| subscription(&format!("s-{n}"), &format!("t-{n}"), ""));
    std::fs::write(&file, String::from_iter(subscriptions))?;
    run(weir.cluster.weir().args(["apply", "-f"]).arg(file.path()));
    block_on(async {
        let publisher = &PublisherClient::new(weir.client()?.any_broker().await?);
        let publish = |n| async move {
            let messages =
                vec![v1::Message { value: Some(vec![b'x'; 100].into()), ..Default::default() }];
            let request =
                v1::PublishRequest { topic: format!("t-{n}"), messages, ..Default::default() };
            publisher.clone().publish(request).await?;
            anyhow::Ok(())
        };
        futures::stream::iter(0..count).map(publish).buffer_unordered(32).try_collect::<()>().await
    })?;
    Ok(weir)
}

/// Returns the longest time that some work takes in several rounds, in ms.
pub(crate) fn slowest_ms(
    rounds: usize,
    mut work: impl FnMut() -> anyhow::Result<()>,
) -> anyhow::Result<f64> {
    (0..rounds).try_fold(0.0, |slowest: f64, _| {
        let begun = Instant::now();
        work()?;
        Ok(slowest.max(begun.elapsed().as_secs_f64() * 1e3))
    })
}

pub(crate) fn scrape(load: &Load) -> anyhow::Result<Table> {
    let weir = start(load)?;
    let mut slowest: f64 = 0.0;
    let mut series = 0;
    let mut backlog = 0.0;
    for address in weir.cluster.addresses("metrics") {
        let mut page = String::new();
        slowest = slowest.max(slowest_ms(load.rounds, || {
            page = http_get_blocking(&address, "/metrics")?;
            Ok(())
        })?);
        series = series.max(page.lines().filter(|line| line.starts_with("weir_")).count());
        backlog += metric(&page, "weir_subscription_backlog_messages");
    }
    ensure!(backlog >= load.scaled(5_000) as f64, "the scrapes show only {backlog} messages");
    Ok(once([("slowest scrape of a broker, ms", slowest), ("series of a broker", series as f64)]))
}
