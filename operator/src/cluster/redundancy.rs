//! Decides whether a cluster can do without one of its brokers. The functions are pure.

use super::names::Names;
use super::seen::Seen;
use crate::brokers::ClusterSnapshot;
use weir_proto::v1;

/// Returns true if the replicas of a partition outside of a broker are all in sync and a majority.
pub(super) fn fully_replicated_without(
    snapshot: &ClusterSnapshot,
    partition: &v1::Partition,
    name: &str,
) -> bool {
    let in_sync = snapshot.in_sync(partition);
    let others: Vec<u64> =
        partition.replicas.iter().copied().filter(|id| snapshot.name(*id) != Some(name)).collect();
    others.iter().all(|id| in_sync.contains(id)) && others.len() > partition.replicas.len() / 2
}

/// Fails if a broker other than `name` does not serve. One that has never joined does not count.
pub(super) fn check_others(names: &Names, seen: &Seen, name: &str) -> Result<(), String> {
    let all: Vec<String> = match &seen.snapshot {
        Some(snapshot) => {
            let joined = snapshot.metadata.brokers.iter().filter(|b| b.phase != "expected");
            joined.map(|b| b.name.clone()).filter(|name| names.ordinal(name).is_some()).collect()
        }
        None => (0..seen.pods_wanted.unwrap_or_default()).map(|at| names.broker(at)).collect(),
    };
    match all.iter().find(|other| *other != name && !seen.serves(other)) {
        Some(other) => Err(format!("{other} is away")),
        None => Ok(()),
    }
}

/// Fails unless every partition has a leader, and in-sync replicas outside of a broker.
pub(super) fn check_replicas(snapshot: &ClusterSnapshot, name: &str) -> Result<(), String> {
    let metadata = snapshot.metadata.metadata_group.iter().map(|group| ("the metadata", group));
    let topics = snapshot.metadata.topics.iter();
    let partitions = topics.flat_map(|t| t.partitions.iter().map(|p| (t.name.as_str(), p)));
    let all: Vec<_> = partitions.chain(metadata).collect();
    let is_only = |p: &v1::Partition| p.replicas.iter().all(|id| snapshot.name(*id) == Some(name));
    if let Some((topic, _)) = all.iter().find(|(_, p)| is_only(p)) {
        return Err(format!("it has the only replica of a partition of {topic}"));
    }
    let lacks = |p: &v1::Partition| p.leader == 0 || !fully_replicated_without(snapshot, p, name);
    match all.iter().find(|(_, p)| lacks(p)) {
        Some((topic, _)) => Err(format!("the other replicas of {topic} are not all in sync")),
        None => Ok(()),
    }
}

/// Fails unless a broker may be taken out of service: all others serve, and either all replicas are
/// in sync or the others suffice.
pub(super) fn check_stop(names: &Names, seen: &Seen, name: &str) -> Result<(), String> {
    check_others(names, seen, name)?;
    let snapshot = seen.snapshot.as_deref().ok_or("no broker responds")?;
    let all = || snapshot.partitions().chain(&snapshot.metadata.metadata_group);
    if !seen.serves(name) {
        return check_replicas(snapshot, name);
    }
    let is_complete = snapshot.leaderless(all()) == 0 && snapshot.under_replicated(all()) == 0;
    if is_complete || check_replicas(snapshot, name).is_ok() {
        return Ok(());
    }
    Err("not all replicas are in sync".to_owned())
}
