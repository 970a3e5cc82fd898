//! One simulated broker: its process, its disk and its clocks.

use crate::archive::process::Process;
use crate::shard::Shard;
use crate::state::{Frame, Greeting, Stream, Work};
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_core::effects::{DiskSpace, Now};
use weir_core::features::{FeatureLevel, LEVEL_MAX};
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::machine::metadata::state::MetadataState;
use weir_core::node::Node;
use weir_core::replica::Replica;
use weir_store::mem::MemStore;

/// Longest time that a healthy disk takes for a round, ms.
pub(crate) const ROUND_MS_MAX: u64 = 8;

/// Wall clock at the start of a simulation, ms since the epoch.
pub(crate) const EPOCH_MS: i64 = 1_700_000_000_000;

/// Name of a host whose broker was replaced or removed.
pub(crate) const GONE: &str = "";

pub(crate) struct Host {
    pub(crate) name: String,
    /// Empty while the broker's process is stopped.
    pub(crate) shards: Vec<Shard>,
    /// `None` unless the process runs in a cluster that takes points.
    pub(crate) process: Option<Process>,
    /// Number of the processes that were started.
    pub(crate) starts: u64,
    pub(crate) store: Arc<MemStore>,
    /// The first metadata, which a founder keeps outside its store.
    pub(crate) plan: Option<Arc<MetadataState>>,
    /// Arrival of the last frame that was sent without faults, by receiver and stream.
    pub(crate) last_due: BTreeMap<(BrokerId, Stream), u64>,
    /// What the data streams to this process have last said about their senders.
    pub(crate) greetings: BTreeMap<(BrokerId, Stream), Greeting>,
    /// Frames that have arrived while the process is suspended.
    pub(crate) socket_buffers: Vec<Frame>,
    /// The messages that the broker has received.
    pub(crate) received: Work,
    /// A stream to all peers that delivers nothing, and until when.
    pub(crate) held_stream: Option<(Stream, u64)>,
    /// Hand-offs between the shards are slow until then.
    pub(crate) slow_handoffs_until: u64,
    /// The state of the disk that the core was last told.
    pub(crate) reported_space: DiskSpace,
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
            shards: Vec::new(),
            process: None,
            starts: 0,
            store: Arc::default(),
            plan: None,
            last_due: BTreeMap::new(),
            greetings: BTreeMap::new(),
            socket_buffers: Vec::new(),
            received: Work::default(),
            held_stream: None,
            slow_handoffs_until: 0,
            reported_space: DiskSpace::Available,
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

    /// The core of the first shard, which has the metadata and speaks for the broker.
    pub(crate) fn node(&self) -> Option<&Node> {
        self.shards.first().map(|shard| &shard.node)
    }

    /// The cores of all shards.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.shards.iter().map(|shard| &shard.node)
    }

    /// The same, for an input to each.
    pub(crate) fn inputs(&mut self) -> impl Iterator<Item = &mut Node> {
        self.shards.iter_mut().map(Shard::input)
    }

    /// The core of the shard to which a group belongs.
    pub(crate) fn owner(&self, group: RaftGroupId) -> Option<&Node> {
        Some(&self.shards[self.node()?.shards().of(group)].node)
    }

    /// The open replicas of all shards.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.nodes().flat_map(Node::groups)
    }

    /// Bytes of log of all shards.
    pub(crate) fn kept_bytes(&self) -> u64 {
        self.nodes().map(Node::kept_bytes).sum()
    }

    /// The state of the disk at the simulated time `now`. Its last tenth is the reserve.
    pub(crate) fn disk_space(&self, now: u64) -> DiskSpace {
        let tenths = self.capacity.map(|all| 10 * self.kept_bytes() / all);
        match tenths {
            _ if self.low_until > now => self.low,
            Some(10..) => DiskSpace::Full,
            Some(9) => DiskSpace::Low,
            _ => DiskSpace::Available,
        }
    }

    /// The arrival of a frame that is due at `due`, and overtakes no other frame of its stream.
    pub(crate) fn keep_order(&mut self, to: BrokerId, stream: Stream, due: u64) -> u64 {
        let last = self.last_due.entry((to, stream)).or_default();
        *last = due.max(*last);
        *last
    }

    /// The broker's clocks at the simulated time `now`.
    pub(crate) fn time(&self, now: u64) -> Now {
        let mono = now as i64 + now as i64 * self.drift / 1_000;
        Now { mono_ms: mono as u64, log_ms: (EPOCH_MS + mono + self.wall_off) as u64 }
    }
}
