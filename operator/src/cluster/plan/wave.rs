//! Decides which pods of a large cluster a roll replaces together, and which it does not wait for.

use crate::cluster::names::Names;
use crate::cluster::outage::{Outage, is_large};
use crate::cluster::seen::{PodSeen, Seen};
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeSet;
use weir_crds::{StreamClusterSpec, StreamClusterStatus};

/// A new pod that has been ready for this time speaks for its template.
const PROVEN_AFTER_SECONDS: i64 = 10;
/// Pods of a wave for each such pod.
const PODS_PER_PROVEN: usize = 2;
/// From this many zones on, brokers place no majority in one, not even of a group that is created
/// or moved while pods are stopping.
const ZONES_MIN: usize = 3;

/// Returns true until the last wave of a roll serves. The pods alone do not show that wave, since
/// none of them is outdated any more.
pub(super) fn is_rolling(
    before: &StreamClusterStatus,
    names: &Names,
    seen: &Seen,
    now: Timestamp,
) -> bool {
    if seen.pods.iter().any(|pod| !pod.current && !pod.is_overdue(now)) {
        return before.rolling || is_large(seen);
    }

    let lacks_pods = Some(seen.pods.len() as i32) < seen.pods_wanted;
    let is_awaited = |pod: &PodSeen| {
        !seen.serves(&pod.name) && !is_excused(pod, &before.absent_brokers, names, seen, now)
    };
    before.rolling && (lacks_pods || seen.pods.iter().any(is_awaited))
}

/// Returns the brokers that have failed while no roll was under way, and have not served since.
pub(super) fn absent_brokers(
    before: &[String],
    is_rolling: bool,
    seen: &Seen,
    now: Timestamp,
) -> Vec<String> {
    let is_member = |name: &str| seen.snapshot.as_ref().is_none_or(|s| s.broker(name).is_some());
    let mut absent: BTreeSet<&String> =
        before.iter().filter(|name| is_member(name) && !seen.serves(name)).collect();

    if is_large(seen) && seen.template_observed && !is_rolling {
        absent.extend(seen.pods.iter().filter(|pod| seen.is_absent(pod, now)).map(|pod| &pod.name));
    }
    absent.into_iter().cloned().collect()
}

/// Returns true if a pod is absent for another reason than the new template.
pub(super) fn is_excused(
    pod: &PodSeen,
    absent_before: &[String],
    names: &Names,
    seen: &Seen,
    now: Timestamp,
) -> bool {
    if !seen.is_absent(pod, now) || !is_large(seen) {
        return false;
    }
    let ordinal = names.ordinal(&pod.name);
    let is_lost = seen.claims.iter().any(|c| Some(c.ordinal) == ordinal && c.lost_node.is_some());
    pod.terminating || is_lost || absent_before.contains(&pod.name)
}

/// Chooses the next pods among the outdated ones, highest ordinal first, or says why none may stop.
pub(super) fn wave(
    spec: &StreamClusterSpec,
    seen: &Seen,
    outdated: &[&PodSeen],
    now: Timestamp,
) -> Result<Vec<PodSeen>, String> {
    let mut outage = Outage::of(seen, now)?;
    let pods_max = pods_max(spec, seen, now);

    let mut wave: Vec<PodSeen> = Vec::new();
    let mut obstacle = None;
    for &pod in outdated.iter().rev() {
        if wave.len() == pods_max || wave.first().is_some_and(|first| !share_zone(seen, first, pod))
        {
            continue;
        }
        match outage.stop(&pod.name) {
            Ok(()) => wave.push(pod.clone()),
            Err(why) => obstacle = obstacle.or(Some(format!("{} is needed: {why}", pod.name))),
        }
    }
    obstacle.filter(|_| wave.is_empty()).map_or(Ok(wave), Err)
}

/// Placement spreads replicas by the racks of the brokers, and counts all brokers without a rack as
/// one rack. A broker keeps its rack when its node loses the label, or cannot be read.
fn share_zone(seen: &Seen, first: &PodSeen, second: &PodSeen) -> bool {
    let rack = |pod: &PodSeen| Some(seen.snapshot.as_deref()?.broker(&pod.name)?.rack.as_str());
    first.zone == second.zone && rack(first) == rack(second)
}

fn pods_max(spec: &StreamClusterSpec, seen: &Seen, now: Timestamp) -> usize {
    let zones = BTreeSet::from_iter(seen.pods.iter().filter_map(|pod| pod.zone.as_ref()));
    let default = if zones.len() >= ZONES_MIN { seen.pods.len() / ZONES_MIN } else { 1 };
    let bound = spec.rolling_update.max_unavailable.map_or(default, |pods| pods.max(1) as usize);

    let has_lasted = |since: Timestamp| now.as_second() - since.as_second() >= PROVEN_AFTER_SECONDS;
    let is_proven =
        |p: &&PodSeen| p.current && !p.terminating && p.ready_since.is_some_and(has_lasted);
    bound.min(PODS_PER_PROVEN * seen.pods.iter().filter(is_proven).count()).max(1)
}
