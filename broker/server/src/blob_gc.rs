//! Garbage collection of blob files. Retention leaves gaps between payloads that are kept, and
//! RocksDB frees them only by moving those payloads. This happens only if it frees enough and if
//! the disk has the space for it.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;
use weir_core::node::Node;
use weir_engine::driver::Driver;
use weir_store::rocks::RocksStore;
use weir_store::room;

/// Interval between two checks.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// Interval between two checks while the disk is low.
const CHECK_EVERY_LOW: Duration = Duration::from_secs(5);
/// Garbage that is tolerated on a large disk, in bytes; on a small one it is 1/16 of the disk.
const GARBAGE_BYTES: u64 = 1 << 30;

/// Checks periodically whether blobs should be collected, until the core stops.
pub async fn collect(driver: Driver, store: Weak<RocksStore>, data: PathBuf) {
    let mut left = 0;
    while let Ok(kept) = driver.inspect(Node::kept_bytes).await {
        let Some(store) = store.upgrade() else { return };
        let (free, whole) = room::of(&data).unwrap_or_default();
        let held = store.blob_bytes();
        // compaction fails at a damaged file, and later writes fail with it
        let whole_store = store.damage().is_none();
        if whole_store && should_collect(held, kept, left, whole) && has_space(free, kept, whole) {
            collect_blobs(&store).await;
            left = store.blob_bytes();
            tracing::info!(
                held,
                left,
                kept,
                "moved payloads to free space that retention had released"
            );
        }
        drop(store);
        let is_low = free < 2 * room::reserve_of(whole);
        tokio::time::sleep(if is_low { CHECK_EVERY_LOW } else { CHECK_EVERY }).await;
    }
}

/// Returns true if more is garbage than is kept. `held` must also be 1.5 times `left`, the bytes
/// after the last collection, so that a collection that freed nothing is not repeated.
fn should_collect(held: u64, kept: u64, left: u64, whole: u64) -> bool {
    held > 2 * kept + GARBAGE_BYTES.min(whole / 16) && held > left + left / 2
}

/// Returns true if the kept payloads can be written once more. If little is kept, a full disk has
/// enough space too: tables that are not compacted yet may hold all payloads of a deleted topic.
fn has_space(free: u64, kept: u64, whole: u64) -> bool {
    free > kept + room::reserve_of(whole) || free / 4 > kept
}

async fn collect_blobs(store: &Arc<RocksStore>) {
    let (done, moved) = tokio::sync::oneshot::channel();
    let store = store.clone();
    // on a thread of its own, because the runtime would wait for it when the process ends
    let run = move || drop(done.send(store.collect_garbage()));
    if std::thread::Builder::new().name("weir-garbage".into()).spawn(run).is_ok()
        && let Ok(Err(error)) = moved.await
    {
        tracing::warn!(%error, "cannot collect blob garbage");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blobs_are_collected_if_half_is_garbage_and_the_last_collection_helped() {
        let gib = 1 << 30;
        assert!(!should_collect(20 * gib, 10 * gib, 0, 100 * gib));
        assert!(should_collect(22 * gib, 10 * gib, 0, 100 * gib));
        assert!(
            !should_collect(22 * gib, 10 * gib, 20 * gib, 100 * gib),
            "the last collection freed nothing"
        );
        assert!(should_collect(gib / 4, gib / 16, 0, gib), "a small disk");
        let mib = 1 << 20;
        assert!(has_space(8 * mib, 1_000, 512 * mib), "a full disk with almost nothing to keep");
        assert!(
            !has_space(8 * mib, 4 * mib, 512 * mib) && has_space(200 * mib, 60 * mib, 512 * mib)
        );
    }
}
