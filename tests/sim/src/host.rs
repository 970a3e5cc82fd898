//! One simulated broker: its process, its disk and its clocks.

use std::collections::VecDeque;
use std::sync::Arc;
use weir_core::effects::{DiskSpace, Fetch, Now};
use weir_core::features::{FeatureLevel, LEVEL_MAX};
use weir_core::node::Node;
use weir_core::repair::reads::RepairOutcome;
use weir_store::mem::MemStore;

/// Longest time that a healthy disk takes for a round, ms.
pub(crate) const ROUND_MS_MAX: u64 = 8;

/// Wall clock at the start of a simulation, ms since the epoch.
pub(crate) const EPOCH_MS: i64 = 1_700_000_000_000;

/// Name of a host whose broker was replaced or removed.
pub(crate) const GONE: &str = "";

pub(crate) struct Host {
    pub(crate) name: String,
    /// The broker's core; `None` while its process is stopped.
    pub(crate) node: Option<Node>,
    pub(crate) store: Arc<MemStore>,
    /// Rounds that the disk has not finished: (id, due, sync).
    pub(crate) disk: VecDeque<(u64, u64, bool)>,
    /// Reads that the disk has not finished, with the time at which they are due.
    pub(crate) reads: VecDeque<(u64, Fetch)>,
    /// The same for repairs. They have read the store already, so their outcomes may be outdated.
    pub(crate) repair_reads: VecDeque<(u64, RepairOutcome)>,
    pub(crate) restart_at: u64,
    /// The process is suspended until then.
    pub(crate) paused_until: u64,
    /// The disk takes up to half a second for each round until then.
    pub(crate) slow_until: u64,
    /// The disk finishes no round until then.
    pub(crate) stalled_until: u64,
    /// Writes fail for lack of space until then.
    pub(crate) full_until: u64,
    /// The disk reports `low` until then.
    pub(crate) low_until: u64,
    pub(crate) low: DiskSpace,
    /// Bytes of log at which the disk is full, if it has a size.
    pub(crate) capacity: Option<u64>,
    /// An older copy of the disk, and the time at which it was made.
    pub(crate) copy: Option<(u64, Arc<MemStore>)>,
    /// The next sync fails.
    pub(crate) failing: bool,
    /// Deviation of the monotonic clock, in thousandths.
    pub(crate) drift: i64,
    /// Error of the wall clock at the last start of the process, ms.
    pub(crate) wall_off: i64,
    /// Highest feature level that the program supports.
    pub(crate) supports: FeatureLevel,
}

impl Host {
    pub(crate) fn new(name: String, drift: i64) -> Self {
        Self {
            name,
            node: None,
            store: Arc::default(),
            disk: VecDeque::new(),
            reads: VecDeque::new(),
            repair_reads: VecDeque::new(),
            restart_at: 0,
            paused_until: 0,
            slow_until: 0,
            stalled_until: 0,
            full_until: 0,
            low_until: 0,
            low: DiskSpace::Low,
            capacity: None,
            copy: None,
            failing: false,
            drift,
            wall_off: 0,
            supports: LEVEL_MAX,
        }
    }

    /// The state of the disk at the simulated time `now`. Its last tenth is the reserve.
    pub(crate) fn disk_space(&self, now: u64) -> DiskSpace {
        let tenths =
            self.capacity.zip(self.node.as_ref()).map(|(all, node)| 10 * node.kept_bytes() / all);
        match tenths {
            _ if self.low_until > now => self.low,
            Some(10..) => DiskSpace::Full,
            Some(9) => DiskSpace::Low,
            _ => DiskSpace::Available,
        }
    }

    /// The broker's clocks at the simulated time `now`.
    pub(crate) fn time(&self, now: u64) -> Now {
        let mono = now as i64 + now as i64 * self.drift / 1_000;
        Now { mono_ms: mono as u64, log_ms: (EPOCH_MS + mono + self.wall_off) as u64 }
    }
}
