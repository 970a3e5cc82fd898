//! Runs the passes of compaction that the core plans, one at a time, on threads that may block.
//! See [`weir_core::compaction`].

use super::blocking::run_blocking;
use crate::engine::Engine;
use crate::error::Error;
use futures::future::BoxFuture;
use std::hash::RandomState;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_core::compaction::{Pass, PassPlan};
use weir_core::entry::disk_bytes;
use weir_core::machine::metadata::index::Metadata;
use weir_core::node::Node;

/// Interval at which the core is asked for a pass while a compacted topic exists, or a coordinator
/// whose transactions may leave aborted batches.
const PLAN_INTERVAL: Duration = Duration::from_millis(500);
/// Interval at which the core is asked whether the writes of a step are synced.
const SYNC_INTERVAL: Duration = Duration::from_millis(5);
/// Time for which a step waits for space on a full disk, before its pass is given up.
const SPACE_WAIT: Duration = Duration::from_secs(60);
/// Limit of the bytes that passes read and write each second.
const BYTES_PER_SECOND_MAX: u64 = 64 << 20;

impl Engine {
    /// Compacts the replicas of this broker until its core stops.
    pub fn compact_topics(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut metadata = self.view.metadata.subscribe();
            let is_needed = |meta: &Metadata| {
                meta.coordinators().next().is_some() || meta.has_compacted_topics()
            };
            loop {
                sleep(PLAN_INTERVAL).await;
                let has_work = is_needed(&metadata.borrow_and_update());
                let has_ended = if has_work {
                    run_due_passes(&self).await.is_err()
                } else {
                    metadata.changed().await.is_err()
                };
                if has_ended {
                    return;
                }
            }
        })
    }
}

/// The shards take turns, so that one with much work does not keep the others waiting.
async fn run_due_passes(engine: &Engine) -> Result<(), Error> {
    let mut has_worked = true;
    while std::mem::take(&mut has_worked) {
        for shard in 0..engine.driver.shards().count() {
            if let Some(plan) = engine.driver.update_shard(shard, Node::plan_pass).await? {
                run_pass(engine, shard, plan).await?;
                has_worked = true;
            }
        }
    }
    Ok(())
}

async fn run_pass(engine: &Engine, shard: usize, plan: PassPlan) -> Result<(), Error> {
    let metrics = &engine.metrics.compaction;
    // Each `RandomState` is another key of SipHash.
    let mut pass = Pass::new(plan, weir_records::retain, RandomState::new());
    loop {
        let store = engine.view.store();
        let begun = Instant::now();
        let stepped = run_blocking(move || (pass.step(&*store), pass)).await;
        let step;
        (step, pass) = stepped.map_err(|error| match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => Error::stopping(),
        })?;
        let counts = step.counts;
        let is_last = step.cleaned.is_some();
        let worked = begun.elapsed();
        await_space(engine, shard, step.entries.as_deref().map_or(0, disk_bytes)).await?;
        let first_index = engine.driver.update_shard(shard, move |node| node.rewrite(step)).await?;
        // A pass takes at most half of a processor.
        let bytes = counts.read_bytes + counts.written_bytes;
        sleep(worked.max(Duration::from_micros(bytes * 1_000_000 / BYTES_PER_SECOND_MAX))).await;
        while engine.driver.update_shard(shard, |node| node.awaits_rewrites()).await? {
            sleep(SYNC_INTERVAL).await;
        }
        metrics.add(&counts, is_last);
        let Some(first_index) = first_index else { return Ok(()) };
        pass.skip_to(first_index);
    }
}

/// Waits until the garbage of earlier steps is freed, because a new pass would read the log again.
async fn await_space(engine: &Engine, shard: usize, bytes: u64) -> Result<(), Error> {
    let deadline = Instant::now() + SPACE_WAIT;
    let has_space = move |node: &mut Node| node.has_space_to_rewrite(bytes);
    while bytes > 0
        && Instant::now() < deadline
        && !engine.driver.update_shard(shard, has_space).await?
    {
        sleep(PLAN_INTERVAL).await;
    }
    Ok(())
}
