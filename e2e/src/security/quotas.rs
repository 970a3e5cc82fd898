//! One principal's quota is divided among three brokers with uneven demand.

use super::direct::with_token;
use crate::{Kubernetes, LONG, NAMESPACE, faults, invalid};
use anyhow::{Context as _, bail, ensure};
use futures::future::try_join_all;
use kube::ResourceExt as _;
use serde_json::json;
use std::time::{Duration, Instant};
use tonic::Code;
use tonic::transport::Channel;
use weir_crds::Topic;
use weir_proto::v1;
use weir_proto::v1::publisher_client::PublisherClient;

/// The broker of each publisher.
const PUBLISHERS: [usize; 12] = [0, 0, 0, 0, 0, 0, 0, 0, 1, 1, 1, 2];
/// Number of records in a second that the quota allows.
const RATE: usize = 128;
/// Time of the kill, and the end of the load, in seconds.
const KILL: u64 = 12;
const END: u64 = 25;

/// Publishes above a quota of $WEIR_E2E_QUOTA MiB/s (1), before and after a broker is killed.
/// Another principal publishes ten records a second meanwhile.
pub async fn run(k: &Kubernetes) -> anyhow::Result<()> {
    let quota = weir_harness::setting::<u64>("WEIR_E2E_QUOTA", 1);
    let limit = json!({"for": {"serviceAccount": "weir/greedy"},
        "publishBytesPerSecond": format!("{quota}Mi")});
    k.change_cluster(json!({"quotas": {"overrides": [limit]}})).await?;
    k.apply(&invalid::topic("quota", "partitions: 4, deletionPolicy: Delete")).await?;
    k.topic_ready("quota").await?;
    k.settings_are_loaded().await?;
    let (greedy, other) = (k.token(NAMESPACE, "greedy").await?, k.token(NAMESPACE, "other").await?);
    let (channels, own) = (k.client_channels().await?, k.client_channels().await?);
    let (victim, bytes) = (k.brokers().await?.remove(1), (quota << 20) as usize / RATE);
    let (begun, period) = (Instant::now(), Duration::from_millis);
    let kill = async {
        tokio::time::sleep(Duration::from_secs(KILL)).await;
        faults::kill_in_pod(&victim.uid().context("a uid")?, "weir-broker")
    };
    let limited = PUBLISHERS.map(|at| publish(&channels[at], &greedy, bytes, period(1), begun));
    let (limited, unlimited, ()) = tokio::try_join!(
        try_join_all(limited),
        publish(&own[0], &other, bytes, period(100), begun),
        kill
    )?;
    for (when, seconds) in [("before", KILL - 10..KILL), ("after", END - 10..END)] {
        let count = |times: &[u64]| times.iter().filter(|time| seconds.contains(time)).count();
        let (percent, of_other) = (count(&limited.concat()) * 10 / RATE, count(&unlimited));
        println!(
            "a quota of {quota} MiB/s {when} a kill: {percent}% of it were admitted, \
             and {of_other}% of the records of another principal"
        );
        // Late answers to earlier calls count, too. A slow machine only lowers the rate.
        ensure!((1..=110).contains(&percent) && of_other > 0, "the quota does not hold");
    }
    k.change_cluster(json!({"quotas": null})).await?;
    k.api::<Topic>().delete("quota", &Default::default()).await?;
    k.restarted(&victim).await?;
    k.settled(3, LONG).await.map(drop)
}

/// Publishes at most once in each period, and returns the second of each acknowledgement.
async fn publish(
    channel: &Channel,
    token: &str,
    bytes: usize,
    period: Duration,
    begun: Instant,
) -> anyhow::Result<Vec<u64>> {
    let messages = vec![v1::Message { value: Some(vec![7; bytes].into()), ..Default::default() }];
    let request = v1::PublishRequest { topic: "weir/quota".into(), messages, ..Default::default() };
    let (mut times, mut ticks) = (Vec::new(), tokio::time::interval(period));
    while begun.elapsed().as_secs() < END {
        ticks.tick().await;
        let request = with_token(token, request.clone());
        match PublisherClient::new(channel.clone()).publish(request).await {
            Ok(_) => times.push(begun.elapsed().as_secs()),
            Err(e) if e.code() == Code::Unavailable || std::error::Error::source(&e).is_some() => {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Err(status) => bail!("a publish was refused: {status}"),
        }
    }
    Ok(times)
}
