//! Named bounds of the core.

use crate::features::{FeatureLevel, LEVEL_MAX};
pub use weir_limits as fields;

/// Default of [`Limits::behind_bytes_min`].
pub const BEHIND_BYTES_MIN: u64 = 64 << 20;

/// Default of [`Limits::catch_up_bytes_per_second`].
pub const CATCH_UP_BYTES_PER_SECOND: u64 = 96 << 20;

/// Up to this many brokers, it costs little if all of them are neighbours.
pub const FULL_MESH_BROKERS_MAX: usize = 32;

/// Named bounds of a node.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Length of a tick, ms.
    pub tick_ms: u64,
    /// Ticks between heartbeats.
    pub heartbeat_ticks: usize,
    /// Number of brokers up to which all of them exchange every heartbeat.
    pub full_mesh_brokers_max: usize,
    /// In a larger cluster, ticks between the heartbeats of brokers that share no partition.
    pub distant_pulse_ticks: u32,
    /// Shortest election timeout, ticks; the longest is twice that.
    pub election_ticks: usize,
    /// How often the election timeout doubles while a group cannot keep a leader. A cut-off
    /// leader must step down, and withdraw its announcement, within `AWAY_MS` of `node/status.rs`.
    pub election_doublings_max: u32,
    /// Entries sent to a peer in one message, bytes.
    pub message_bytes_max: u64,
    /// Proposed and not yet committed, bytes for each group.
    pub uncommitted_bytes_max: u64,
    /// Log between two checkpoints, bytes.
    pub checkpoint_bytes: u64,
    /// Entries between two checkpoints of a log without readers, which a restart repeats at most.
    /// They are small, but some visit all topics or subscriptions.
    pub checkpoint_entries: u64,
    /// Largest state at which a log without readers is truncated, bytes. A follower receives that
    /// state in one message of at most 64 MiB. Policies and users alone may take 32 MiB.
    pub truncation_state_bytes_max: u64,
    /// Size of the metadata from which new objects are refused, bytes.
    pub metadata_bytes_max: u64,
    /// Size beyond which no change of a client or an administrator may enlarge the metadata, bytes.
    /// The rest up to `truncation_state_bytes_max` is for brokers, moves, keys and revocations.
    pub metadata_growth_bytes_max: u64,
    /// Checkpoints kept of each group, unless its log is very long.
    pub checkpoints_max: usize,
    /// Recent entries of all groups kept in memory, bytes.
    pub tail_bytes_max: u64,
    /// Entries of all memory topics here, bytes.
    pub memory_topics_bytes_max: u64,
    /// Ticks without a word from a broker after which its memory topics count as lost.
    pub memory_lost_ticks: u64,
    /// Rounds handed to the disk and not yet confirmed.
    pub rounds_max: usize,
    /// A message whose term is further than this beyond ours is refused.
    pub term_jump_max: u64,
    /// Old entries read for followers that are behind, bytes each second over all groups, beside up
    /// to as much as is published: live traffic keeps the rest.
    pub catch_up_bytes_per_second: u64,
    /// Entries that are checked for damage or repaired, bytes each second over all groups.
    pub repair_bytes_per_second: u64,
    /// How long a leader leads before it hands over to the preferred one, ms.
    pub balance_after_ms: u64,
    /// Ticks for which nothing is asked of a group before it sleeps.
    pub idle_ticks: u32,
    /// Number of awake replicas beyond which those without recent entries take turns in ticks.
    pub ticked_max: usize,
    /// Ticks without a word from a broker after which groups that sleep because of it wake.
    pub silence_ticks: u64,
    /// Ticks without a word from a broker after which what it led counts as without a leader.
    pub gone_ticks: u64,
    /// Ticks without a word from a broker after which a move to it gets another target.
    pub absent_ticks: u64,
    /// A broker whose clock differs from the median of all by more than this neither leads nor
    /// decides about retention, ms.
    pub clock_offset_ms_max: u64,
    /// Publishers are slowed only for a replica that lacks at least this much, bytes.
    pub behind_bytes_min: u64,
    /// Old entries read at one time for a follower that is behind, bytes. The follower writes them
    /// in one round, for which its live traffic waits.
    pub fetch_bytes: u64,
    /// Times of consumer groups.
    pub groups: GroupLimits,
    /// Times and thresholds of balancing.
    pub balance: BalanceLimits,
    /// Time without a batch after which a partition may forget a producer, ms.
    pub producer_idle_ms: u64,
    /// Number of the last producers of a partition that it does not forget for being idle.
    pub idle_producers_kept: usize,
    /// Ticks between two decisions about each compacted partition.
    pub compaction_ticks: u64,
    /// Keys that one pass of compaction remembers, with 32 bytes each.
    pub compaction_keys_max: usize,
    /// Entries that a pass of compaction reads at one time, bytes.
    pub compaction_step_bytes: u64,
    /// Ranges of aborted batches beyond which a partition empties them, so that it can forget them.
    pub aborted_ranges_kept: usize,
    /// Highest feature level that the node supports. Tests lower or raise it to run several
    /// versions together.
    pub feature_level_max: FeatureLevel,
}

/// Times of consumer groups, ms.
#[derive(Clone, Copy, Debug)]
pub struct GroupLimits {
    /// Shortest session timeout that a member may ask for.
    pub session_ms_min: u32,
    /// Time for which the first rebalance of an empty group waits for a further member.
    pub rebalance_delay_ms: u64,
    /// Time for which a group without members keeps an offset.
    pub retention_ms: u64,
    /// Session timeout of a member of the consumer protocol.
    pub consumer_session_ms: u32,
    /// Time between its heartbeats. librdkafka also waits only this long for their answers.
    pub consumer_heartbeat_ms: u32,
}

impl Default for GroupLimits {
    fn default() -> Self {
        Self {
            session_ms_min: 6_000,
            rebalance_delay_ms: 500,
            retention_ms: 7 * 86_400_000,
            consumer_session_ms: 45_000,
            consumer_heartbeat_ms: 3_000,
        }
    }
}

/// Times and thresholds of balancing.
#[derive(Clone, Copy, Debug)]
pub struct BalanceLimits {
    /// Time between two reports of a broker, ms.
    pub report_ms: u64,
    /// Time over which a broker averages rates, and for which a controller observes them before it
    /// acts, ms.
    pub measure_ms: u64,
    /// Time over which the controller averages load, ms.
    pub window_ms: u64,
    /// Time for which balancing leaves a partition alone after it has moved it, ms.
    pub rest_ms: u64,
    /// The same after a manual move.
    pub manual_rest_ms: u64,
    /// Deviation of a broker's load that is never worth a move, bytes each second.
    pub load_floor: u64,
    /// The same for its bytes.
    pub bytes_floor: u64,
}

impl Default for BalanceLimits {
    fn default() -> Self {
        Self {
            report_ms: 5_000,
            measure_ms: 30_000,
            window_ms: 300_000,
            rest_ms: 1_800_000,
            manual_rest_ms: 86_400_000,
            load_floor: 64 << 10,
            bytes_floor: 64 << 20,
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            tick_ms: 50,
            heartbeat_ticks: 2,
            full_mesh_brokers_max: FULL_MESH_BROKERS_MAX,
            distant_pulse_ticks: 100,
            election_ticks: 8,
            election_doublings_max: 3,
            message_bytes_max: 1 << 20,
            uncommitted_bytes_max: 64 << 20,
            checkpoint_bytes: 16 << 20,
            checkpoint_entries: 10_000,
            truncation_state_bytes_max: 56 << 20,
            metadata_bytes_max: 52 << 20,
            metadata_growth_bytes_max: 54 << 20,
            checkpoints_max: 64,
            tail_bytes_max: 32 << 20,
            memory_topics_bytes_max: 128 << 20,
            memory_lost_ticks: 200,
            rounds_max: 32,
            term_jump_max: 1 << 20,
            catch_up_bytes_per_second: CATCH_UP_BYTES_PER_SECOND,
            repair_bytes_per_second: 96 << 20,
            balance_after_ms: 5_000,
            idle_ticks: 5,
            ticked_max: 1_000,
            silence_ticks: 6,
            gone_ticks: 30,
            absent_ticks: 1_200,
            clock_offset_ms_max: 10_000,
            behind_bytes_min: BEHIND_BYTES_MIN,
            fetch_bytes: 1 << 20,
            groups: GroupLimits::default(),
            balance: BalanceLimits::default(),
            producer_idle_ms: 86_400_000,
            idle_producers_kept: 100,
            compaction_ticks: 20,
            compaction_keys_max: 2 << 20,
            compaction_step_bytes: 1 << 20,
            aborted_ranges_kept: 100_000,
            feature_level_max: LEVEL_MAX,
        }
    }
}
