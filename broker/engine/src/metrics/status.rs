//! Status of a broker and of the partitions that it leads.

use std::collections::HashMap;
use std::sync::Arc;
use weir_core::ids::BrokerId;
use weir_core::machine::coordinator::leader::GroupSummary;
use weir_core::machine::metadata::index::Metadata;
use weir_core::node::status::GroupStatus;

/// Status of a partition led here, or of the metadata group.
#[derive(Clone, Debug)]
pub struct PartitionStatus {
    /// Full name of the topic; empty for the metadata group.
    pub topic: String,
    /// Partition of the topic.
    pub partition: u32,
    /// Status of its Raft group.
    pub group: GroupStatus,
}

/// Backlog of a subscription in one partition.
#[derive(Clone, Debug)]
pub struct Backlog {
    /// Full name of the subscription.
    pub subscription: String,
    /// Number of unacknowledged messages.
    pub messages: u64,
    /// Bytes of log that they take, by the average size of the partition's records.
    pub bytes: u64,
    /// Append time of the oldest one, in ms since the epoch; `None` if it cannot be read.
    pub oldest_ms: Option<u64>,
    /// Number of attached consumers.
    pub consumers: usize,
    /// True if the backlog has at least nine tenths of its quota.
    pub is_full: bool,
    /// What keeps later messages from being delivered.
    pub stall: Option<weir_core::delivery::Stall>,
    /// True if the subscription is paused, and its dispatcher has noticed that.
    pub is_paused: bool,
    /// What the dispatcher and the push requests have reported.
    pub activity: crate::subscribe::activity::Activity,
}

/// What a broker knows about the filter of a subscription in one partition.
#[derive(Clone, Debug)]
pub struct FilterStatus {
    /// A part of the filter that fails, or has the same result, for every message.
    pub warning: Option<String>,
    /// Number of messages for which it could not be evaluated since the broker started.
    pub failures: u64,
}

/// Lag of a consumer group in the partitions of one topic that a broker leads.
#[derive(Clone, Debug)]
pub(crate) struct GroupLag {
    /// Full name of the group.
    pub group: String,
    /// Full name of the topic.
    pub topic: String,
    /// Number of offsets that are kept and not committed.
    pub records: u64,
    /// Age of the oldest of their records, in ms; `None` if a record was not read.
    pub age_ms: Option<u64>,
}

/// Limit of the series of single groups at a coordinator's broker. Clients choose their number.
const GROUP_SERIES_MAX: usize = 10_000;

/// Selects the groups that have metrics of their own. Each counts once, and once for each offset.
pub(crate) fn measured_groups(all: &[GroupSummary]) -> impl Iterator<Item = &GroupSummary> {
    let mut free = GROUP_SERIES_MAX;
    // Groups with members come first, so that abandoned ones do not displace them.
    let with_members = all.iter().filter(|group| group.members > 0);
    with_members.chain(all.iter().filter(|group| group.members == 0)).filter(move |group| {
        let series = 1 + group.stored.as_ref().map_or(0, |stored| stored.offsets.len());
        free.checked_sub(series).inspect(|left| free = *left).is_some()
    })
}

/// Status of a broker for its metrics.
pub(crate) struct BrokerStatus {
    /// Id of the broker.
    pub broker: BrokerId,
    /// The metadata as applied there.
    pub metadata: Arc<Metadata>,
    /// Partitions that it leads, with the backlogs of their subscriptions.
    pub partitions: Vec<(PartitionStatus, Vec<Backlog>)>,
    /// Empty unless it is the controller.
    pub balance: crate::balancing::Balance,
    /// Consumer groups that it coordinates.
    pub groups: Vec<GroupSummary>,
    /// Transactions of the coordinators and partitions that it leads.
    pub transactions: weir_core::machine::coordinator::transactions::requests::TransactionCounts,
    /// Log time of their measurement, in ms since the epoch.
    pub log_ms: u64,
    /// Lag of the consumer groups of all brokers in the partitions that it leads.
    pub group_lags: Vec<GroupLag>,
    /// Number of partitions with a replica there and without a leader that commits.
    pub leaderless: usize,
    /// True if it follows the metadata. Otherwise it may not know of existing leaders.
    pub is_in_majority: bool,
    /// Time in ms by which the clocks of other brokers are ahead of this one's.
    pub clock_offsets: Vec<(BrokerId, i64)>,
    /// True if syncs take much longer than on other brokers.
    pub has_slow_disk: bool,
    /// True if the clock is too far from the median of all.
    pub has_wrong_clock: bool,
    /// Number of brokers whose volumes are known to be rolled back.
    pub rolled_back: usize,
    /// Number of replicas whose partition is quiescent.
    pub asleep: usize,
    /// High watermarks of its replicas, by Raft group.
    pub high_watermarks: HashMap<u64, u64>,
    /// Bytes of batches that were read since its start, from memory and from the store.
    pub read_bytes: [u64; 3],
    /// Limit of the topics with series of their own.
    pub topics_max: usize,
}

impl BrokerStatus {
    /// The backlogs that users know, with their partitions.
    pub(super) fn backlogs(&self) -> impl Iterator<Item = (&PartitionStatus, &Backlog)> {
        let all = self.partitions.iter().flat_map(|(at, all)| all.iter().map(move |one| (at, one)));
        all.filter(|(_, backlog)| !self.metadata.is_internal(&backlog.subscription))
    }
}
