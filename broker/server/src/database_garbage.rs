//! Runs the collector of the garbage in RocksDB's tables and blob files.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;
use weir_core::node::Node;
use weir_core::replica::Replica;
use weir_core::storage::StoreError;
use weir_engine::runtime::clock::pause;
use weir_engine::runtime::driver::Driver;
use weir_store::rocks::{DatabaseCollector, Logs, RocksStore};
use weir_store::space::Disk;

/// Interval between two checks.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Runs the steps of the collector until the core stops.
pub(crate) async fn collect(driver: Driver, store: Weak<RocksStore>, data: PathBuf) {
    let mut collector = DatabaseCollector::default();

    while let Ok(shards) = driver.inspect_shards(stored_logs).await {
        let logs = Logs {
            bytes: shards.iter().map(|logs| logs.bytes).sum(),
            is_complete: shards.iter().all(|logs| logs.is_complete),
        };
        let Some(store) = store.upgrade() else { return };
        if !collector.is_due(&store, logs, Disk::at(&data)) {
            drop(store);
            pause(CHECK_EVERY).await;
            continue;
        }

        let outcome;
        (collector, outcome) = step(collector, store, logs, data.clone()).await;
        match outcome {
            Ok(true) => {}
            Ok(false) => {
                tracing::warn!("the disk is too full to free the space of removed messages")
            }
            Err(error) => tracing::warn!(%error, "cannot free the space of removed messages"),
        }
    }
}

fn stored_logs(node: &Node) -> Logs {
    let topic_of = |replica: &Replica| node.metadata().topic_of(replica.id());
    let in_memory =
        node.groups().filter(|replica| topic_of(replica).is_some_and(|t| t.spec.memory));

    Logs {
        bytes: node.kept_bytes() - in_memory.map(Replica::kept_bytes).sum::<u64>(),
        is_complete: node.damaged().is_empty(),
    }
}

/// Runs a step on a thread of its own, because the runtime would wait for it when the process ends.
async fn step(
    mut collector: DatabaseCollector,
    store: Arc<RocksStore>,
    logs: Logs,
    data: PathBuf,
) -> (DatabaseCollector, Result<bool, StoreError>) {
    let (done, stepped) = tokio::sync::oneshot::channel();
    let run = move || {
        let outcome = collector.step(&store, logs, &|| Disk::at(&data));
        drop(store);
        drop(done.send((collector, outcome)));
    };

    match std::thread::Builder::new().name("weir-garbage".into()).spawn(run) {
        Ok(_) => stepped.await.expect("a step of the collector has panicked"),
        Err(error) => {
            pause(CHECK_EVERY).await;
            (Default::default(), Err(StoreError::Io(format!("a thread: {error}"))))
        }
    }
}
