//! Decides the next steps for a StreamCluster from its spec and its observed state. The functions
//! are pure: the same input gives the same plan.

mod conditions;
mod disruption;
mod health;
mod membership;
#[cfg(test)]
mod model;
#[cfg(test)]
mod recovery_tests;
mod roll;
mod steps;
#[cfg(test)]
mod tests;
mod wave;

pub use self::disruption::Disruption;
pub use self::membership::drain_refused;
pub(super) use self::membership::known_brokers;
pub use self::roll::STUCK_AFTER_SECONDS;
pub use self::steps::{AdminCall, Plan, Wanted};
pub use super::seen::BROKEN_AFTER_SECONDS;

use self::conditions::{conditions, explain};
use self::disruption::{disruption, exemption};
use self::health::Health;
use self::membership::{drain_replaced, racks, scale, surplus_pods};
use self::roll::{lacks_only_excused, roll};
use super::balance;
use super::claims::{self, Claims, Step};
use super::kstatus::Outlook;
use super::names::Names;
use super::network::external_addresses;
use super::seen::{PodSeen, Seen};
use super::status::{colocated, members, memory_unlimited, moves, rebuilt, rolled_back};
use super::storage::{self, SetStep};
use super::{cause, data_loss, hibernation, lost, recovery, repair, upgrade};
use crate::conditions::{ConditionUpdate, last_known};
use crate::reason::{Blocked, Reason};
use k8s_openapi::jiff::Timestamp;
use weir_crds::StreamCluster;
use weir_crds::cluster::{Storage, StreamClusterStatus};

/// Decides the next steps for a cluster.
pub fn plan(cluster: &StreamCluster, names: &Names, seen: &Seen, now: Timestamp) -> Plan {
    let spec = &cluster.spec;
    let before = cluster.status.clone().unwrap_or_default();
    let known_id = before.cluster_id.clone().unwrap_or_default();
    let snapshot = seen.snapshot.as_deref();
    let cluster_id = snapshot.map_or(known_id, |s| s.metadata.cluster_id.clone());
    let forms_anew = recovery::forms_anew(cluster, seen, &cluster_id);
    let forms_with_fewer = recovery::forms_with_fewer(cluster, seen, &cluster_id, now);
    let had = seen.pods_wanted.unwrap_or(spec.brokers);
    let mut repair = repair::plan(spec, names, seen, now);
    let brokers = spec.brokers + i32::from(repair.has_spare);
    let mut calls = Vec::new();
    let pods = match snapshot {
        Some(snapshot) => scale(brokers, had, names, snapshot, &mut calls),
        None if forms_with_fewer => spec.brokers,
        // no cluster is known, but one may have been formed: pods may be added, but not removed
        None if cluster_id.is_empty() => spec.brokers.max(had).max(claims::retained(seen)),
        // a cluster forms only if each of its peers has a pod
        None if forms_anew => spec.brokers.max(had).max(known_brokers(&before, names)),
        None => had.max(known_brokers(&before, names)),
    };
    if let Some(snapshot) = snapshot {
        calls.extend(racks(seen, snapshot));
    }
    let mut claims = claims::plan(brokers, names, seen);
    let lost = lost::plan(&spec.storage, names, seen, now);
    claims.steps.extend(storage::marks(&spec.storage, seen));
    claims.steps.extend(lost.steps);
    claims.steps.append(&mut repair.steps);
    claims.steps.extend(surplus_pods(pods, names, seen).into_iter().map(Step::Release));
    for ordinal in &claims.occupied {
        calls.retain(|call| *call != AdminCall::Add(names.broker(*ordinal)));
    }
    let volumes = Storage { replace_lost_volumes: None, ..spec.storage.clone() };
    let wanted = Wanted {
        pods,
        running: None,
        peers: pods.max(spec.brokers),
        cluster_id: if forms_anew { String::new() } else { cluster_id.clone() },
        replaced_cluster: if forms_anew {
            Some(cluster_id.clone())
        } else if forms_with_fewer {
            Some(format!("unformed-{}", cluster.metadata.generation.unwrap_or_default()))
        } else {
            seen.replaced_cluster.clone()
        },
        template_storage: seen.template_storage.clone().unwrap_or(volumes),
        set: storage::plan(&spec.storage, seen),
        disruption: Disruption::default(),
        exempt: None,
    };
    let mut health = Health::of(names, seen, pods);
    let deletion = |ordinal: &i32| format!("the deletion of the claim {}", names.claim(*ordinal));
    health.joining.extend(claims.occupied.iter().map(deletion));

    let (mut replace, roll) = roll(cluster, names, seen, &health, &wanted, now);
    let deleted = claims::deleted_in_use(names, seen);
    let keeps_volume = |pod: &PodSeen| !deleted.contains(&pod.name);
    replace.retain(keeps_volume);
    if replace.is_empty() {
        replace.extend(repair.restart.take().filter(keeps_volume));
    }
    let replaces = !replace.is_empty();
    if seen.exempt.is_some() {
        // That pod may be evicted at any moment. This plan only ends its exemption.
        replace.clear();
    }
    drain_replaced(&repair, replaces, &mut calls);

    let allows_evictions = spec.disruption_budget.max_unavailable != Some(0) && deleted.is_empty();
    let exempt = exemption(seen, now).filter(|_| allows_evictions && !replaces);
    let disruption = if allows_evictions && exempt.is_none() {
        disruption(names, seen, pods, &cluster_id, replaces, now)
    } else {
        Disruption::default()
    };
    let wanted = Wanted { disruption, exempt, ..wanted };

    let is_successor = before.cluster_id.as_ref().is_some_and(|id| *id != cluster_id);
    let rebuilt = snapshot.filter(|_| !is_successor).map(|s| rebuilt(&before.members, s));
    let rebuilt = rebuilt.unwrap_or_default();
    let recovery_obstacle = recovery::obstacle(cluster, seen, &cluster_id);
    let moving = snapshot.map(|s| moves(s, names)).unwrap_or_default();
    let mut conditions = conditions(&health, brokers, seen, &moving, &roll);
    let cause = cause::first(names, seen, pods).or_else(|| cause::terminating(seen, now));
    cause.iter().for_each(|cause| explain(&mut conditions, cause));
    let unreachable = conditions.iter_mut().find(|c| c.reason == Reason::Unreachable);
    if let Some((ready, hint)) = unreachable.zip(recovery::hint(cluster, seen, &cluster_id, now)) {
        ready.message = format!("{}; {hint}", ready.message);
    }
    conditions.extend(colocated(seen, pods, &before.conditions));
    conditions.extend(memory_unlimited(seen));
    conditions.extend(data_loss::condition(spec, health.formed && health.leaderless == 0));
    conditions.extend(rolled_back(seen, &before.conditions));
    let (finalizes_upgrade, finalized) = upgrade::plan(cluster, seen, &conditions, now);
    conditions.extend(finalized);
    // these are replaced when the Secrets have been written
    let kept = ["Secured", "CertificateInvalid"].map(|kind| last_known(&before.conditions, kind));
    conditions.extend(kept.into_iter().flatten());

    let rolling = wave::is_rolling(&before, names, seen, now);
    let mut status = StreamClusterStatus {
        observed_generation: cluster.metadata.generation,
        conditions: before.conditions,
        cluster_id: Some(cluster_id).filter(|id| !id.is_empty()),
        address: Some(names.client_address(spec.listeners_or_default()[0].port)),
        external_addresses: external_addresses(cluster, names, seen, pods),
        audience: Some(cluster.audience()),
        brokers: Some(seen.pods.len() as i32),
        ready_brokers: Some(health.ready),
        bound_volumes: Some(seen.claims.iter().filter(|claim| !claim.is_pending).count() as i32),
        selector: Some(names.selector_text()),
        partitions: snapshot.map(|s| s.partitions().count() as i32),
        leaderless: snapshot.map(|_| health.leaderless as i32),
        under_replicated: snapshot.map(|_| health.under_replicated as i32),
        moves: snapshot.is_some().then_some(balance::with_progress(moving, seen)),
        balancing: balance::status(seen),
        members: snapshot.map_or(before.members, members),
        absent_brokers: wave::absent_brokers(&before.absent_brokers, rolling, seen, now),
        rolling,
        ..before // versions, feature levels and security
    };
    if let Some(snapshot) = snapshot {
        upgrade::update_status(&mut status, snapshot);
    }
    let is_current = seen.template_observed && seen.pods.iter().all(|pod| pod.current);
    let has_all_pods = is_current && health.ready == pods && wanted.set == SetStep::Apply;
    let outlook = Outlook { cause, has_all_pods };
    let is_rolled_out = (is_current && health.complete)
        || lacks_only_excused(&before.absent_brokers, names, seen, pods, now);
    let mut plan = Plan {
        wanted,
        calls,
        claims,
        replace,
        finalizes_upgrade,
        status,
        conditions,
        outlook,
        is_rolled_out,
        rebuilt,
    };
    storage::growth(names, seen).into_iter().for_each(|growth| report_growth(&mut plan, growth));
    let (running, refused): (Vec<_>, Vec<_>) = repair.progress.into_iter().partition(|c| c.holds);
    running.into_iter().for_each(|update| plan.set_condition(update));
    refused.iter().for_each(|update| plan.report_blocked(update.reason, &update.message));
    lost.refusal.iter().for_each(|why| plan.report_blocked(Reason::RepairWaits, why));
    if let Some(why) = recovery_obstacle {
        plan.report_blocked(Reason::PromotionRefused, &why);
    }
    if !deleted.is_empty() {
        report_deleted_claims(&mut plan, &deleted);
    } else if spec.is_hibernated() {
        hibernate(&mut plan, &spec.storage, names, seen, now);
    }
    plan
}

fn report_deleted_claims(plan: &mut Plan, pods: &[String]) {
    let message = format!(
        "the volume claim of {} is deleted, and its data goes when the pod ends; no roll, restart or \
         hibernation stops that pod",
        weir_findings::words::listed(pods)
    );
    plan.report_blocked(Reason::ClaimDeleted, &message);
    plan.outlook.cause = Some(Blocked { reason: Reason::ClaimDeleted, message });
}

/// Leaves of a plan only the steps that need no broker, and stops the brokers. The number of `pods`
/// stays, and with it their Services and certificates.
fn hibernate(plan: &mut Plan, volumes: &Storage, names: &Names, seen: &Seen, now: Timestamp) {
    let hibernation = hibernation::plan(names, seen, now);
    plan.wanted.running = Some(hibernation.running);
    plan.wanted.disruption = Disruption::default();
    plan.calls.clear();
    plan.claims = Claims { steps: storage::marks(volumes, seen), occupied: Vec::new() };
    plan.wanted.exempt = None;
    plan.replace.clear();
    plan.finalizes_upgrade = false;
    plan.is_rolled_out = false;
    hibernation.conditions.into_iter().for_each(|update| plan.set_condition(update));
    let cause = cause::terminating(seen, now);
    cause.iter().for_each(|cause| explain(&mut plan.conditions, cause));
    plan.outlook = Outlook { cause, has_all_pods: seen.pods.is_empty() };
}

fn report_growth(plan: &mut Plan, Blocked { reason, message }: Blocked) {
    if reason == Reason::VolumeCannotGrow {
        plan.report_blocked(reason, &message);
    } else if plan.conditions.iter().any(|c| c.reason == Reason::Settled) {
        plan.set_condition(ConditionUpdate::new("Progressing", true, reason, message));
    }
}
