//! The threads that write rounds and read old entries.

use super::core_loop::{Read, SHARD};
use super::mailbox::Driver;
use super::requests::Event;
use crate::metrics::Metrics;
use crate::runtime::exit::{EndOnPanic, fail_stop};
use std::sync::mpsc::Receiver;
use std::time::Instant;
use weir_core::effects::{Fetch, Round};
use weir_core::storage::Store;

pub(super) fn run_disk(
    store: &dyn Store,
    rounds: &Receiver<Round>,
    driver: &Driver,
    metrics: &Metrics,
) {
    let _end = EndOnPanic("the disk's thread");
    while let Ok(first) = rounds.recv() {
        write(first, store, rounds, driver, metrics);
    }
}

/// Writes a round together with those that wait behind it, and syncs them if one needs it.
pub(super) fn write(
    first: Round,
    store: &dyn Store,
    rounds: &Receiver<Round>,
    driver: &Driver,
    metrics: &Metrics,
) {
    let mut last = first.id;
    let mut sync = first.sync;
    let mut ack_on_write = first.ack_on_write;
    let mut ops = first.ops;
    for next in rounds.try_iter().take(64) {
        last = next.id;
        sync |= next.sync;
        ack_on_write |= next.ack_on_write;
        ops.extend(next.ops);
    }
    let started = Instant::now();
    let waits_for_sync = sync && !ack_on_write;
    let written = if waits_for_sync { store.write_for_sync(&ops) } else { store.write(&ops) };
    if let Err(error) = written {
        fail_stop(&format!("a write failed: {error}"));
    }
    if sync && ack_on_write {
        driver.send_and_wake(Event::Written(last)); // the core continues during the sync
    }
    if sync {
        if let Err(error) = store.sync() {
            fail_stop(&format!("a sync failed: {error}"));
        }
        metrics.sync_seconds.observe(started.elapsed());
    }
    metrics.disk_busy.with_label_values(&SHARD).inc_by(started.elapsed().as_secs_f64());
    driver.send([Event::Synced(last)]);
}

pub(super) fn run_reader(store: &dyn Store, reads: &Receiver<Read>, driver: &Driver) {
    let _end = EndOnPanic("the reader's thread");
    while let Ok(fetch) = reads.recv() {
        read(fetch, store, driver);
    }
}

pub(super) fn read(read: Read, store: &dyn Store, driver: &Driver) {
    driver.send([match read {
        Read::CatchUp(fetch @ Fetch { group, low, high, bytes_max }) => {
            Event::Fetched(fetch, store.entries(group, low, high, bytes_max))
        }
        Read::Repair(read) => Event::RepairRead(Box::new(read.run(store))),
    }]);
}
