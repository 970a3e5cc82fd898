//! Describes the brokers for the status of a StreamCluster: members, their spread, moves of
//! replicas, and volumes that were lost or rolled back. The functions are pure.

use super::names::Names;
use super::seen::{PodSeen, Seen};
use crate::brokers::ClusterSnapshot;
use crate::conditions::{ConditionUpdate, last_known};
use crate::reason::Reason;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use std::collections::HashMap;
use weir_crds::cluster::{Member, Moves};
use weir_proto::v1;

/// Limit of the brokers that a message names. An event holds 1 KiB.
const NAMED_MAX: usize = 10;

/// Lists the names of brokers for a message.
pub(super) fn listed(brokers: &[String]) -> String {
    match brokers.len().saturating_sub(NAMED_MAX) {
        0 => brokers.join(", "),
        more => format!("{} and {more} more", brokers[..NAMED_MAX].join(", ")),
    }
}

pub(super) fn moves(snapshot: &ClusterSnapshot, names: &Names) -> Moves {
    let draining: Vec<u64> = snapshot
        .metadata
        .brokers
        .iter()
        .filter(|b| b.phase == "draining" && names.ordinal(&b.name).is_some())
        .map(|b| b.id)
        .collect();
    let on_draining =
        |p: &v1::Partition| p.replicas.iter().filter(|r| draining.contains(r)).count();
    let running: Vec<&v1::Partition> = snapshot.partitions().filter(|p| !p.settled).collect();
    let lacks = |p: &&v1::Partition| {
        let replicas = snapshot.statuses.get(&p.group).into_iter().flat_map(|s| &s.replicas);
        replicas.filter(|r| !r.voter).map(|r| r.bytes_behind).sum::<u64>()
    };
    Moves {
        planned: snapshot.partitions().map(on_draining).sum::<usize>() as i32,
        running: running.len() as i32,
        bytes_left: human_bytes(running.iter().map(lacks).sum()),
        ..Default::default()
    }
}

/// Formats a size so coarsely that a status does not change with every record.
pub fn human_bytes(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "Ki", "Mi", "Gi", "Ti"];
    let mut amount = bytes as f64;
    let mut unit = 0;
    while amount >= 1024.0 && unit + 1 < UNITS.len() {
        amount /= 1024.0;
        unit += 1;
    }
    if amount < 10.0 && unit > 0 {
        format!("{amount:.1}{}", UNITS[unit])
    } else {
        format!("{amount:.0}{}", UNITS[unit])
    }
}

pub(super) fn members(snapshot: &ClusterSnapshot) -> Vec<Member> {
    let mut leads: HashMap<u64, i32> = HashMap::new();
    let mut replicas: HashMap<u64, i32> = HashMap::new();
    for partition in snapshot.partitions() {
        *leads.entry(partition.leader).or_default() += 1;
        for broker in &partition.replicas {
            *replicas.entry(*broker).or_default() += 1;
        }
    }

    let member = |b: &v1::Broker| Member {
        id: b.id as i64,
        name: b.name.clone(),
        phase: b.phase.clone(),
        zone: b.rack.clone(),
        leads: leads.get(&b.id).copied().unwrap_or_default(),
        replicas: replicas.get(&b.id).copied().unwrap_or_default(),
    };
    snapshot.metadata.brokers.iter().map(member).collect()
}

/// Returns a message for each broker that replaces an earlier one of the same name.
pub(super) fn rebuilt(before: &[Member], snapshot: &ClusterSnapshot) -> Vec<String> {
    let is_new = |b: &&v1::Broker| {
        let mut earlier =
            before.iter().filter(|m| m.name == b.name && m.phase != "expected").peekable();
        b.phase == "active" && earlier.peek().is_some() && earlier.all(|m| m.id < b.id as i64)
    };
    let message = |b: &v1::Broker| {
        let why =
            if b.rebuilt_because.is_empty() { "its volume was empty" } else { &b.rebuilt_because };
        format!("{} is rebuilt from the other brokers, under id {}: {why}", b.name, b.id)
    };
    snapshot.metadata.brokers.iter().filter(is_new).map(message).collect()
}

/// Returns the condition of volumes that were rolled back. While no broker responds, the last known
/// condition is kept.
pub(super) fn rolled_back(seen: &Seen, before: &[Condition]) -> Option<ConditionUpdate> {
    const KIND: &str = "VolumesRolledBack";
    if seen.rolled_back.is_empty() {
        return last_known(before, KIND).filter(|_| seen.snapshot.is_none());
    }
    let text = format!(
        "the volumes of {} were rolled back to an older state; these brokers neither vote nor \
         append, see the runbook",
        listed(&seen.rolled_back)
    );
    Some(ConditionUpdate::new(KIND, true, Reason::OlderThanKnown, text))
}

/// Returns the condition of a cluster whose majority one failure would take. Fewer than three
/// brokers survive no failure anywhere. While a pod has no node, the last known condition is kept.
pub(super) fn colocated(seen: &Seen, pods: i32, before: &[Condition]) -> Option<ConditionUpdate> {
    const KIND: &str = "Colocated";
    if pods < 3 {
        return None;
    }
    if seen.pods.iter().filter(|pod| pod.node.is_some()).count() < pods as usize {
        return last_known(before, KIND);
    }
    let shared = |reason, kind: &str, place: fn(&PodSeen) -> Option<&String>| {
        let places = || seen.pods.iter().filter_map(place);
        let mut counted = places().map(|at| (at, places().filter(|other| *other == at).count()));
        // Half of the brokers count only with two places: four brokers in three cannot do better.
        let in_halves = counted.clone().filter(|(_, count)| 2 * count == seen.pods.len());
        let is_split_in_two = in_halves.count() == seen.pods.len();
        let (at, count) =
            counted.find(|(_, count)| is_split_in_two || 2 * count > seen.pods.len())?;

        let text = format!(
            "{count} of {} brokers are in {kind} {at}, whose failure would stop the cluster; see \
             spec.placement.whenUnsatisfiable",
            seen.pods.len()
        );
        Some(ConditionUpdate::new(KIND, true, reason, text))
    };
    shared(Reason::SharedNode, "node", |pod| pod.node.as_ref())
        .or_else(|| shared(Reason::SharedZone, "zone", |pod| pod.zone.as_ref()))
}

/// Returns the condition of brokers that size their pools by the memory of their nodes.
pub(super) fn memory_unlimited(seen: &Seen) -> Option<ConditionUpdate> {
    let text = "brokers have no memory limit, so each plans with all memory of its node; set \
        spec.resources.limits.memory";
    let is_unlimited = seen.pods.iter().any(|pod| pod.current && pod.lacks_memory_limit);
    is_unlimited.then(|| ConditionUpdate::new("MemoryUnlimited", true, Reason::NoMemoryLimit, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_in_one_place_or_a_split_over_two_is_reported() {
        // one letter for each pod; a space is an unknown place
        let found = |nodes: &str, zones: &str| {
            let place = |letter: char| (letter != ' ').then(|| letter.to_string());
            let pod = |(n, z)| PodSeen { node: place(n), zone: place(z), ..Default::default() };
            let pods = nodes.chars().zip(zones.chars()).map(pod).collect();
            let seen = Seen { pods, ..Default::default() };
            colocated(&seen, nodes.len() as i32, &[]).map(|c| c.reason)
        };
        assert_eq!(found("aba", "xyx"), Some(Reason::SharedNode));
        assert_eq!(found("abc", "xyy"), Some(Reason::SharedZone));
        assert_eq!(found("aabb", "xxyy"), Some(Reason::SharedNode));
        assert_eq!(found("abcd", "xxyy"), Some(Reason::SharedZone));
        for (nodes, zones) in [
            ("aabc", "xxyz"),
            ("abcd", "xx  "),
            ("abc", "xyz"),
            ("abc", "   "),
            ("aabbc", "xxyyz"),
            ("a", "x"),
        ] {
            assert_eq!(found(nodes, zones), None, "{nodes} in {zones}");
        }
    }

    #[test]
    fn sizes_are_rounded() {
        assert_eq!(
            ["0B", "512B", "1.5Ki", "20Mi"],
            [0, 512, 1536, 20 << 20].map(human_bytes).map(|s| s.leak() as &str)
        );
    }
}
