//! Verified load: a Job runs `weir bench verify` for as long as a test causes faults.

use crate::{Kubernetes, LONG};
use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// Duration of the load before the first fault, so that the brokers have records to lose.
const LEAD: Duration = Duration::from_secs(2);

/// A running `weir bench verify`.
pub struct Load {
    job: String,
}

impl Load {
    /// Starts to publish. `arguments` name the topic and the rate.
    pub async fn start(k: &Kubernetes, arguments: &[&str]) -> anyhow::Result<Self> {
        static LOADS: AtomicU32 = AtomicU32::new(0);
        let job = format!("verify-{}", LOADS.fetch_add(1, Ordering::Relaxed));
        let verify = ["bench", "verify", "--seconds=3600", "-o", "json"];
        k.start(&job, &[&verify, arguments].concat()).await?;
        Ok(Self { job })
    }

    /// Returns true if a line of a consumer is a record of a load: it begins with the id of a run.
    pub fn is_record(line: &str) -> bool {
        line.get(..32).is_some_and(|id| u128::from_str_radix(id, 16).is_ok())
    }

    /// Stops publishing, prints the result and returns the number of acknowledged records. Fails if
    /// a guarantee was violated or a publish failed.
    pub async fn verify(self, k: &Kubernetes, what: &str) -> anyhow::Result<u64> {
        let (acknowledged, failed) = self.verify_after_outage(k, what).await?;
        ensure!(failed == 0, "{what}: {failed} publishes have failed");
        Ok(acknowledged)
    }

    /// As [`Self::verify`], but publishes may have failed. Also returns their number.
    pub async fn verify_after_outage(
        self,
        k: &Kubernetes,
        what: &str,
    ) -> anyhow::Result<(u64, u64)> {
        let log = k.stop(&self.job).await.with_context(|| what.to_owned())?;
        let line = log.lines().rev().find(|l| l.contains("\"acknowledged\""));
        let found: Value =
            serde_json::from_str(line.with_context(|| format!("{what}: no verdict in {log:?}"))?)?;
        let acknowledged = found["acknowledged"].as_u64().unwrap_or(0);
        println!(
            "{what}: {acknowledged} acknowledged, {} failed, {} lost, {} twice, {} out of order, \
             longest pause {} ms",
            found["failed"],
            found["lost"],
            found["twice"],
            found["out_of_order"],
            found["longest_pause_ms"]
        );
        ensure!(acknowledged > 0, "{what}: {log}");
        Ok((acknowledged, found["failed"].as_u64().context("a number of failures")?))
    }
}

/// Waits until a consuming Job has printed all records of a load, stops it, and returns the number
/// of deliveries.
pub async fn consumed(k: &Kubernetes, job: &str, published: u64) -> anyhow::Result<u64> {
    let is_record = |line: &&str| Load::is_record(line);
    k.until("all records are consumed", LONG, async || {
        let output = k.output(job).await.ok()?;
        let distinct: BTreeSet<&str> = output.lines().filter(is_record).collect();
        (distinct.len() as u64 == published).then_some(())
    })
    .await?;
    Ok(k.stop(job).await?.lines().filter(is_record).count() as u64)
}

/// Publishes 100 records of 1 KiB a second until `during` has ended and three brokers have settled.
pub async fn under_load(
    k: &Kubernetes,
    what: &str,
    during: impl AsyncFnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let begun = Instant::now();
    let load = Load::start(k, &["--topic=weir/load", "--rate=100"]).await?;
    tokio::time::sleep(LEAD).await;
    during().await.with_context(|| what.to_owned())?;
    k.settled(3, LONG).await.with_context(|| what.to_owned())?;
    load.verify(k, what).await?;
    println!("{what}: {:.0} s", begun.elapsed().as_secs_f64());
    Ok(())
}
