//! Decides which brokers of a large cluster may be out of service together. The functions are pure.
//!
//! Only the groups of a broker decide whether it may stop. In a cluster of three, every broker has
//! every group, and `redundancy` simply asks for a complete cluster.

use super::seen::Seen;
use crate::brokers::ClusterSnapshot;
use k8s_openapi::jiff::Timestamp;
use std::collections::{BTreeSet, HashMap};
use weir_proto::{levels, v1};

/// Largest cluster in which brokers stop only one at a time.
const SMALL_BROKERS_MAX: usize = 3;
/// One of this many brokers may be absent. More point to a common cause, which stops would worsen.
const BROKERS_PER_ABSENT: usize = 10;

/// Returns every partition with the name of its topic, and the metadata group.
pub(super) fn groups(snapshot: &ClusterSnapshot) -> impl Iterator<Item = (&str, &v1::Partition)> {
    let metadata = snapshot.metadata.metadata_group.iter().map(|group| ("the metadata", group));
    let topics = snapshot.metadata.topics.iter();
    topics.flat_map(|t| t.partitions.iter().map(|p| (t.name.as_str(), p))).chain(metadata)
}

fn joined(snapshot: &ClusterSnapshot) -> impl Iterator<Item = &v1::Broker> {
    snapshot.metadata.brokers.iter().filter(|b| matches!(b.phase.as_str(), "active" | "draining"))
}

/// Returns true if these rules apply. Older brokers do not name the replicas that leave a group.
pub(super) fn is_large(seen: &Seen) -> bool {
    seen.snapshot.as_deref().is_some_and(|snapshot| {
        snapshot.metadata.feature_level >= levels::SAFEGUARDS
            && joined(snapshot).count() > SMALL_BROKERS_MAX
    })
}

/// The brokers that are out of service, including those that are chosen to stop.
pub(super) struct Outage<'a> {
    snapshot: &'a ClusterSnapshot,
    /// Groups in which each broker has or may have a replica, with the names of their topics.
    groups: HashMap<u64, Vec<(&'a str, &'a v1::Partition)>>,
    serving: BTreeSet<u64>,
}

impl<'a> Outage<'a> {
    /// Fails while a broker is away that may return soon, or while too many are absent.
    pub(super) fn of(seen: &'a Seen, now: Timestamp) -> Result<Self, String> {
        let snapshot = seen.snapshot.as_deref().ok_or("no broker responds")?;
        // The pod of a failed node stays ready for a while.
        let (serving, away): (Vec<_>, Vec<_>) = joined(snapshot)
            .partition(|b| seen.serves(&b.name) && snapshot.answered.contains(&b.id));

        let is_absent = |name: &str| seen.pod(name).is_some_and(|pod| seen.is_absent(pod, now));
        if let Some(broker) = away.iter().find(|broker| !is_absent(&broker.name)) {
            return Err(format!("{} is away", broker.name));
        }
        if away.len() > joined(snapshot).count().div_ceil(BROKERS_PER_ABSENT) {
            return Err(format!("{} brokers are away", away.len()));
        }

        let mut by_broker: HashMap<_, Vec<_>> = HashMap::new();
        for (topic, group) in groups(snapshot) {
            let reported =
                snapshot.statuses.get(&group.group).into_iter().flat_map(|s| &s.replicas);
            let assigned = group.replicas.iter().chain(&group.leaving).copied();
            for id in BTreeSet::from_iter(assigned.chain(reported.map(|replica| replica.broker))) {
                by_broker.entry(id).or_default().push((topic, group));
            }
        }
        Ok(Self { snapshot, groups: by_broker, serving: serving.iter().map(|b| b.id).collect() })
    }

    /// Adds a broker that serves to the outage, or says why it is needed.
    pub(super) fn stop(&mut self, name: &str) -> Result<(), String> {
        let id = self.snapshot.broker(name).map(|b| b.id).filter(|id| self.serving.contains(id));
        let id = id.ok_or("it does not serve")?;

        // A majority of all brokers confirms the time, and the volume of a broker that starts.
        if 2 * (self.serving.len() - 1) <= joined(self.snapshot).count() {
            return Err("half of the brokers would be away".to_owned());
        }
        for (topic, group) in self.groups.get(&id).into_iter().flatten() {
            self.check_group(group, id).map_err(|why| format!("{topic} {why}"))?;
        }

        self.serving.remove(&id);
        Ok(())
    }

    fn check_group(&self, group: &v1::Partition, stopping: u64) -> Result<(), &'static str> {
        let status = self.snapshot.statuses.get(&group.group).filter(|_| group.leader != 0);
        let replicas = &status.ok_or("lacks a leader")?.replicas;

        // While its members change, a group needs two majorities, which its status does not show.
        let is_assigned = |r: &v1::ReplicaStatus| {
            group.replicas.contains(&r.broker) && (r.voter || group.group == 0)
        };
        if !group.settled
            || replicas.len() != group.replicas.len()
            || !replicas.iter().all(is_assigned)
        {
            return Err("is being moved");
        }

        let voters = || replicas.iter().filter(|replica| replica.voter);
        let others = || voters().filter(|voter| voter.broker != stopping);
        let remaining = others().filter(|v| v.in_sync && self.serving.contains(&v.broker)).count();
        // A group of one or two replicas pauses for any restart.
        if remaining > voters().count() / 2 || remaining == others().count() {
            return Ok(());
        }
        Err("would have no majority in sync")
    }
}
