//! The threads that write rounds and read old entries.

use super::core_loop::Read;
use super::mailbox::Driver;
use super::requests::Event;
use crate::metrics::Metrics;
use crate::runtime::exit::{EndOnPanic, fail_stop};
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Instant;
use weir_core::effects::{Fetch, Round};
use weir_core::storage::Store;

/// Writes the rounds of one shard.
pub(super) struct Writer {
    pub(super) shard: usize,
    pub(super) driver: Driver,
    pub(super) store: Arc<dyn Store>,
    pub(super) rounds: Receiver<Round>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) busy_seconds: prometheus::Counter,
}

impl Writer {
    pub(super) fn run(self) {
        let _end = EndOnPanic("the disk's thread");
        while let Ok(first) = self.rounds.recv() {
            self.write(first);
        }
    }

    /// Writes a round together with those that wait behind it, and syncs them if one needs it.
    pub(super) fn write(&self, first: Round) {
        let Self { shard, driver, store, rounds, metrics, busy_seconds } = self;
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
            // the core continues during the sync
            driver.mailbox(*shard).send_and_wake([Event::Written(last)]);
        }
        if sync {
            if let Err(error) = store.sync() {
                fail_stop(&format!("a sync failed: {error}"));
            }
            metrics.sync_seconds.observe(started.elapsed());
        }
        busy_seconds.inc_by(started.elapsed().as_secs_f64());
        driver.send(*shard, [Event::Synced(last)]);
    }
}

/// Reads old entries for one shard.
pub(super) struct Reader {
    pub(super) shard: usize,
    pub(super) driver: Driver,
    pub(super) store: Arc<dyn Store>,
    pub(super) reads: Receiver<Read>,
}

impl Reader {
    pub(super) fn run(self) {
        let _end = EndOnPanic("the reader's thread");
        while let Ok(read) = self.reads.recv() {
            self.read(read);
        }
    }

    pub(super) fn read(&self, read: Read) {
        let outcome = match read {
            Read::CatchUp(fetch @ Fetch { group, low, high, bytes_max }) => {
                Event::Fetched(fetch, self.store.entries(group, low, high, bytes_max))
            }
            Read::Repair(read) => Event::RepairRead(Box::new(read.run(&*self.store))),
        };
        self.driver.send(self.shard, [outcome]);
    }
}
