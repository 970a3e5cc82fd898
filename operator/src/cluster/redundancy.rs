//! Decides whether a cluster can do without one of its brokers. The functions are pure.

use super::names::Names;
use super::outage::{Outage, groups, is_large};
use super::seen::Seen;
use crate::brokers::ClusterSnapshot;
use k8s_openapi::jiff::Timestamp;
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
pub(super) fn check_all_serve(names: &Names, seen: &Seen, name: &str) -> Result<(), String> {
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

/// Fails if a broker other than `name` is away. A large cluster does not wait for absent ones.
pub(super) fn check_others(
    names: &Names,
    seen: &Seen,
    name: &str,
    now: Timestamp,
) -> Result<(), String> {
    match check_all_serve(names, seen, name) {
        Err(_) if is_large(seen) && Outage::of(seen, now).is_ok() => Ok(()),
        checked => checked,
    }
}

/// Returns true if a majority of a group is in sync on brokers that serve, other than `name`.
fn has_majority_without(
    seen: &Seen,
    snapshot: &ClusterSnapshot,
    group: &v1::Partition,
    name: &str,
) -> bool {
    let Some(status) = snapshot.statuses.get(&group.group).filter(|_| group.leader != 0) else {
        return false;
    };
    // While its members change, a group needs two majorities, which its status does not tell apart.
    if !group.settled && !fully_replicated_without(snapshot, group, name) {
        return false;
    }

    let voters = || status.replicas.iter().filter(|replica| replica.voter);
    let serves = |id| snapshot.name(id).is_some_and(|other| other != name && seen.serves(other));
    voters().filter(|voter| voter.in_sync && serves(voter.broker)).count() > voters().count() / 2
}

/// Fails unless the volume of a broker that is down may be given up: each of its groups must have
/// a majority elsewhere. Other brokers may be away, too, because they may never return.
pub(super) fn check_give_up(names: &Names, seen: &Seen, name: &str) -> Result<(), String> {
    let snapshot = seen.snapshot.as_deref().ok_or("no broker responds")?;
    let is_own = |id: &u64| snapshot.name(*id) == Some(name);
    let own = || groups(snapshot).filter(|(_, group)| group.replicas.iter().any(is_own));

    if let Some((topic, _)) = own().find(|(_, group)| group.replicas.iter().all(is_own)) {
        return Err(format!("it has the only replica of a partition of {topic}"));
    }
    let Some((topic, _)) =
        own().find(|(_, group)| !has_majority_without(seen, snapshot, group, name))
    else {
        return Ok(());
    };

    let why = format!("the other replicas of {topic} are not all in sync");
    Err(check_all_serve(names, seen, name)
        .map_or_else(|away| format!("{why}; {away}"), |()| why.clone()))
}

/// Fails unless a broker may be taken out of service. One that is down must be dispensable.
pub(super) fn check_stop(
    names: &Names,
    seen: &Seen,
    name: &str,
    now: Timestamp,
) -> Result<(), String> {
    if !seen.serves(name) {
        return check_give_up(names, seen, name);
    }
    match check_complete(names, seen, name) {
        Err(_) if is_large(seen) => Outage::of(seen, now)?.stop(name),
        checked => checked,
    }
}

/// Fails unless all other brokers serve, and either all replicas are in sync or theirs suffice.
fn check_complete(names: &Names, seen: &Seen, name: &str) -> Result<(), String> {
    check_all_serve(names, seen, name)?;

    let snapshot = seen.snapshot.as_deref().ok_or("no broker responds")?;
    let all = || groups(snapshot).map(|(_, group)| group);
    let is_complete = snapshot.leaderless(all()) == 0 && snapshot.under_replicated(all()) == 0;
    if is_complete || all().all(|p| p.leader != 0 && fully_replicated_without(snapshot, p, name)) {
        return Ok(());
    }
    Err("not all replicas are in sync".to_owned())
}
