//! The real broker, as its archiver uses it.

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use std::time::Duration;
use weir_archive::archiver::{Event, ObjectKind};
use weir_archive::{ArchiveError, Host};
use weir_core::archive::points::{Answer, CallId, Request};
use weir_core::entry::Control;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::machine::metadata::command::Command;
use weir_core::node::Node;
use weir_core::shards::Shards;
use weir_engine::Engine;
use weir_engine::metrics::Metrics;
use weir_engine::runtime::driver::Leadership;

pub(super) struct EngineHost(pub(super) Engine);

/// Logs a failure, and counts damage.
pub(super) fn report_failure(metrics: &Metrics, what: &'static str, error: &ArchiveError) {
    let limiter = &metrics.log_limiter;
    if error.is_damage() {
        metrics.archive.damaged.inc();
        if limiter.admit("damaged archive", &error.to_string()) {
            tracing::error!(%error, "the archive is damaged; cannot {what}");
        }
    } else if let ArchiveError::Interrupted(_) = error {
        // Any change of a leader may cause it. The status shows one that lasts.
        if limiter.admit("interrupted archiving", what) {
            tracing::info!(%error, "archive: cannot {what}; retrying");
        }
    } else if limiter.admit("failed archiving", what) {
        tracing::warn!(%error, "archive: cannot {what}; retrying");
    }
}

impl Host for EngineHost {
    fn broker(&self) -> BrokerId {
        self.0.view.broker
    }

    fn shards(&self) -> Shards {
        self.0.driver.shards()
    }

    fn now_ms(&self) -> u64 {
        self.0.view.now().mono_ms
    }

    fn random(&self) -> u64 {
        // Each half has some fixed bits.
        let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
        high ^ low
    }

    fn sleep(&self, ms: u64) -> BoxFuture<'_, ()> {
        tokio::time::sleep(Duration::from_millis(ms)).boxed()
    }

    fn call_shard(&self, shard: usize, call: Box<dyn FnOnce(&mut Node) + Send>) {
        drop(self.0.driver.update_shard(shard, call));
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        tokio::task::spawn_blocking(work);
    }

    fn reserve(&self, bytes: u64) -> BoxFuture<'_, Box<dyn Send>> {
        let reserved = self.0.budget.uploads.take(bytes as usize);
        reserved.map(|memory| Box::new(memory) as Box<dyn Send>).boxed()
    }

    fn control(
        &self,
        group: RaftGroupId,
        term: u64,
        record: Control,
    ) -> BoxFuture<'_, Result<(), String>> {
        let applied = self.0.driver.control(Leadership { group, term }, record);
        applied.map_err(|error| error.to_string()).boxed()
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<(), String>> {
        self.0.driver.propose(command).map_ok(drop).map_err(|error| error.to_string()).boxed()
    }

    fn ask(&self, broker: BrokerId, question: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let meta = self.0.view.metadata();
            let broker = meta.broker(broker).ok_or("it has left the cluster")?;
            self.0.remote.archive(broker, question).await.map_err(|error| error.to_string())
        })
    }

    fn ask_gate(
        &self,
        controller: BrokerId,
        call: CallId,
        request: Request,
    ) -> BoxFuture<'_, Option<Answer>> {
        self.0.driver.ask_gate(controller, call, request).boxed()
    }

    fn report(&self, event: Event) {
        let metrics = &self.0.metrics;
        match event {
            Event::Uploaded(kind, bytes) => {
                let kind = match kind {
                    ObjectKind::Segment => "segment",
                    ObjectKind::Journal => "journal",
                    ObjectKind::Point => "point",
                };
                metrics.archive.uploaded_bytes.with_label_values(&[kind]).inc_by(bytes);
            }
            Event::Measured(bytes) => {
                metrics.archive.pending_bytes.set(bytes.pending as i64);
                metrics.archive.stored_bytes.set(bytes.stored as i64);
            }
            Event::Swept(objects) => {
                if objects > 0 && metrics.log_limiter.admit("swept archive", "") {
                    tracing::info!(objects, "deleted what the archive's history no longer needs");
                }
            }
            Event::Promoted(point) => {
                tracing::warn!(point, "the standby is promoted, and recovers its partitions")
            }
            Event::Failed(what, error) => report_failure(metrics, what, &error),
        }
    }
}
