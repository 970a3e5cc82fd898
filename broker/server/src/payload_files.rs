//! Lets the store write payload files once the cluster cannot return to an earlier version, and
//! frees their garbage.

use crate::data_dir;
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::Duration;
use tokio::task::spawn_blocking;
use weir_core::features::LEVEL_PAYLOAD_FILES;
use weir_core::storage::{Store as _, StoreError};
use weir_engine::Engine;
use weir_engine::runtime::clock::pause;
use weir_engine::runtime::exit::fail_stop;
use weir_store::rocks::{Collector, RocksStore};
use weir_store::space::Disk;

/// Pause of a collector that has nothing to do.
const IDLE: Duration = Duration::from_secs(1);
/// Pause after an error of the disk.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Waits for the feature level, and raises the format of the folder.
pub(crate) async fn enable(engine: Engine, store: Weak<RocksStore>, data: PathBuf) {
    let mut metadata = engine.view.metadata.subscribe();
    drop(engine);
    if metadata.wait_for(|meta| meta.feature_level() >= LEVEL_PAYLOAD_FILES).await.is_err() {
        return;
    }
    while store.strong_count() > 0 {
        let data = data.clone();
        match spawn_blocking(move || data_dir::raise_format(&data)).await {
            Ok(Ok(())) => return store.upgrade().iter().for_each(|s| s.use_payload_files()),
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot raise the format of the data folder; retrying");
            }
            Err(_) => return,
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// Runs the steps of the store's collector until the core stops.
pub(crate) async fn collect(engine: Engine, store: Weak<RocksStore>, data: PathBuf) {
    let mut collector = Collector::default();
    while engine.driver.inspect(|_| ()).await.is_ok()
        && let Some(store) = store.upgrade()
    {
        let data = data.clone();
        let running = spawn_blocking(move || (step(&mut collector, &store, &data), collector));
        let outcome;
        (outcome, collector) = match running.await {
            Ok(done) => done,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => return,
        };
        engine.metrics.store.moved_bytes.inc_by(collector.take_moved_bytes());
        for (group, index) in collector.take_missing() {
            let what = "its payload file is missing or too short".to_owned();
            engine.driver.report_damage(group, StoreError::Damaged { group, index, what });
        }
        match outcome {
            Ok(true) => {}
            Ok(false) => pause(IDLE).await,
            Err(error @ StoreError::Damaged { group, .. }) => {
                engine.driver.report_damage(group, error);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot free the space of payload files; retrying");
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }
    }
}

/// Runs one step. If that fails at the write-ahead log, all further syncs fail, and the process ends.
fn step(collector: &mut Collector, store: &RocksStore, data: &Path) -> Result<bool, StoreError> {
    let outcome = collector.step(store, Disk::at(data));
    if let Err(StoreError::Io(_)) = outcome
        && let Err(error) = store.sync()
    {
        fail_stop(&format!("a sync failed: {error}"));
    }
    outcome
}
