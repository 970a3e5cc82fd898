//! Notes when each broker whose replicas are behind has last made progress. The functions are pure.

use crate::in_sync::is_in_sync;
use k8s_openapi::jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use weir_proto::v1;

/// Time without progress after which a broker is no longer expected to catch up. Its replicas may
/// have to wait for those of other brokers.
pub const STALLED_AFTER_SECONDS: i64 = 1_800;

/// The brokers that respond and have replicas that are not in sync, by id.
pub type CatchingUp = BTreeMap<u64, Progress>;

/// How far a broker has caught up.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// Fewest entries that each replica has lacked, by group. Only a new low counts, so a replica
    /// that falls behind again and again does not hide one that is stuck.
    lowest: BTreeMap<u64, u64>,
    progressed_at: Timestamp,
}

impl Progress {
    /// Returns true if no replica has come closer to its leader for a long time.
    pub fn is_stalled(&self, now: Timestamp) -> bool {
        now.as_second() - self.progressed_at.as_second() >= STALLED_AFTER_SECONDS
    }
}

/// Adds what a new snapshot shows to the previous result.
pub fn update(
    mut brokers: CatchingUp,
    metadata: &v1::GetMetadataResponse,
    statuses: &HashMap<u64, v1::PartitionStatus>,
    answered: &BTreeSet<u64>,
    now: Timestamp,
) -> CatchingUp {
    let mut behind = BTreeSet::new();
    let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    for partition in partitions.chain(&metadata.metadata_group) {
        // only a leader knows which replicas are in sync
        let Some(status) = statuses.get(&partition.group) else { continue };

        for id in partition.replicas.iter().filter(|id| answered.contains(id)) {
            let lacking = match status.replicas.iter().find(|replica| replica.broker == *id) {
                Some(replica) if is_in_sync(partition.group, replica) => 0,
                Some(replica) => replica.entries_behind.max(1),
                None => u64::MAX,
            };

            if lacking > 0 {
                behind.insert(*id);
                let first = Progress { progressed_at: now, ..Default::default() };
                brokers
                    .entry(*id)
                    .or_insert(first)
                    .lowest
                    .entry(partition.group)
                    .or_insert(lacking);
            }
            if let Some(progress) = brokers.get_mut(id)
                && let Some(lowest) = progress.lowest.get_mut(&partition.group)
                && lacking < *lowest
            {
                *lowest = lacking;
                progress.progressed_at = now;
            }
        }
    }

    brokers.retain(|id, _| behind.contains(id));
    brokers
}
