//! Decides which outdated pods a rolling update replaces next.

use super::health::Health;
use super::steps::Wanted;
use super::wave::{is_excused, wave};
use crate::cluster::names::Names;
use crate::cluster::outage::{Outage, groups, is_large};
use crate::cluster::redundancy::check_give_up;
use crate::cluster::seen::{BROKEN_AFTER_SECONDS, PodSeen, Seen};
use crate::reason::Reason;
use k8s_openapi::jiff::Timestamp;
use std::cmp::Reverse;
use weir_crds::StreamCluster;

/// A new pod that is not ready after this time stops a roll, which the status reports.
pub const STUCK_AFTER_SECONDS: i64 = 300;

pub(super) enum Roll {
    None,
    Running { left: usize, waits_for: String },
    Queued { behind: String },
    Stuck { pod: String },
}

/// Returns the outdated pods to replace now. Pods that serve are replaced only if the cluster can
/// do without them. A broken pod is replaced at once, unless it votes in place of an absent one.
pub(super) fn roll(
    cluster: &StreamCluster,
    names: &Names,
    seen: &Seen,
    health: &Health,
    wanted: &Wanted,
    now: Timestamp,
) -> (Vec<PodSeen>, Roll) {
    if !seen.template_observed {
        return (Vec::new(), Roll::None);
    }
    let old: Vec<&PodSeen> = seen.pods.iter().filter(|p| !p.current && !p.terminating).collect();
    let running = |waits_for: &str| Roll::Running { left: old.len(), waits_for: waits_for.into() };
    let replace = |pod: &PodSeen, waits_for: &str| (vec![pod.clone()], running(waits_for));
    let wait = |waits_for: &str| (Vec::new(), running(waits_for));

    let absent_before = cluster.status.as_ref().map_or(&[][..], |status| &status.absent_brokers);
    let has_excuse = |p: &PodSeen| is_excused(p, absent_before, names, seen, now);
    let awaited: Vec<&PodSeen> = seen.pods.iter().filter(|p| !has_excuse(p)).collect();

    // A pod that cannot start serves nobody, and the new pods may need it to become ready. It is
    // kept if the new template fails, too.
    if let Some(pod) = old.iter().find(|p| p.is_pending && p.fault.is_some())
        && awaited.iter().all(|p| !p.current || p.fault.is_none())
    {
        return replace(pod, &pod.name);
    }

    let unready = |p: &PodSeen| seen.failing_seconds(p, now);
    let probe = cluster.spec.probes.startup_timing();
    let startup_seconds = i64::from(probe.period_seconds) * i64::from(probe.failure_threshold);
    let may_start = |p: &PodSeen| p.is_starting && unready(p) <= startup_seconds;
    let is_stuck =
        |p: &PodSeen| is_trial(p, seen) && unready(p) > STUCK_AFTER_SECONDS && !may_start(p);
    if let Some(pod) = awaited.iter().find(|p| is_stuck(p)) {
        return (Vec::new(), Roll::Stuck { pod: pod.name.clone() });
    }
    let Some(highest) = old.last() else {
        let is_awaited =
            |name: &String| seen.pod(name).is_none_or(|p| !has_excuse(p)) && !seen.serves(name);
        let mut brokers = (0..seen.pods_wanted.unwrap_or_default()).map(|at| names.broker(at));
        return match brokers.find(is_awaited).filter(|_| was_rolling(cluster)) {
            Some(name) => wait(&format!("{name} to be ready")),
            None => (Vec::new(), Roll::None),
        };
    };

    // a pod may be unready for a moment because another one is missing; it is not broken
    let all_there = seen.pods.len() as i32 == wanted.pods && awaited.iter().all(|p| !p.terminating);
    let new_are_ready = awaited.iter().all(|p| p.ready || !p.current);
    // a broker that is too old cannot recover, so waiting would only keep the cluster degraded
    let is_broken = |p: &PodSeen| p.too_old.is_some() || unready(p) > BROKEN_AFTER_SECONDS;
    // An unready broker that responds may still vote. Outdated ones do not hold back each other,
    // since they may all need the new template.
    let is_passed =
        |p: &PodSeen| has_excuse(p) && (p.current || p.terminating || !responds(seen, p));
    let passes_any = seen.pods.iter().any(is_passed);
    // An excused pod does not show whether the template works, and a stalled broker may return.
    let is_doubtful = seen.pods.iter().any(|p| p.current && !p.ready);
    let may_vote = |p: &PodSeen| responds(seen, p) || is_doubtful && runs(p);
    let is_needed =
        |p: &PodSeen| passes_any && may_vote(p) && check_give_up(names, seen, &p.name).is_err();
    let may_go = |p: &PodSeen| all_there && new_are_ready && is_broken(p) && !is_needed(p);
    // Without a majority, good pods are unready too, so the least promising one tries the template.
    // The newest pod may be the victim of an earlier one.
    let promise = |p: &&&PodSeen| Reverse((!runs(p), p.created, unready(p)));
    let least_promising = old.iter().min_by_key(promise).unwrap_or(highest);
    let is_next = |p: &PodSeen| health.formed || p.name == least_promising.name;
    if let Some(broken) = old.iter().filter(|p| may_go(p) && is_next(p)).min_by_key(promise) {
        return replace(broken, &broken.name);
    }

    // Without a majority no broker responds. One that has just restarted may be restoring it.
    let is_useless = |p: &&PodSeen| !p.ready && (wanted.cluster_id.is_empty() || is_broken(p));
    if !health.formed && old.iter().all(is_useless) {
        if wanted.cluster_id.is_empty() {
            return replace(highest, "the first cluster");
        }
        if template_starts(seen, wanted, now) {
            return replace(least_promising, "a majority of the brokers");
        }
    }

    // A broker that has returned leaves the status first, or its next failure would be excused.
    let has_returned = |p: &PodSeen| absent_before.contains(&p.name);
    if let Some(pod) = awaited.iter().find(|p| !p.ready || p.terminating || has_returned(p)) {
        return wait(&format!("{} to be ready", pod.name));
    }
    if let Some(pod) = old.iter().find(|p| all_there && is_misaddressed(seen, p)) {
        return replace(pod, &pod.name);
    }
    let has_fixed_members = all_there && health.joining.is_empty() && health.draining.is_empty();
    let is_at_rest = if is_large(seen) { has_fixed_members } else { health.complete };
    if !is_at_rest {
        return wait("replicas to be in sync again");
    }
    if let Some(behind) = seen.ahead.clone() {
        return (Vec::new(), Roll::Queued { behind });
    }

    if !is_large(seen) {
        return replace(highest, "its replicas to be in sync again");
    }
    match wave(&cluster.spec, seen, &old, now) {
        Ok(pods) => (pods, running("replicas to be in sync again")),
        Err(why) => wait(&format!("a pod that can stop; {why}")),
    }
}

fn was_rolling(cluster: &StreamCluster) -> bool {
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|c| c.type_ == "Progressing" && c.reason == Reason::Rolling.name())
}

/// Returns true for a pod that shows whether the newest template works. After a change is taken back,
/// the pods that it never reached are current again, and may only lack the brokers that it broke.
fn is_trial(pod: &PodSeen, seen: &Seen) -> bool {
    let is_newer = |other: &PodSeen| !other.current && other.created > pod.created;
    pod.current && (seen.snapshot.is_some() || !seen.pods.iter().any(is_newer))
}

fn runs(pod: &PodSeen) -> bool {
    !pod.is_pending && !pod.is_starting && pod.fault.is_none()
}

/// Returns true if each pod that was replaced has a successor whose broker keeps running, and may lack
/// only a majority. Otherwise the old pods are the only ones that can serve again.
fn template_starts(seen: &Seen, wanted: &Wanted, now: Timestamp) -> bool {
    let pods = || seen.pods.iter().filter(|p| !p.is_overdue(now));
    let last_served = pods().filter(|p| !p.current).map(|p| p.unready_seconds(now)).min();
    let has_failed_beside_a_majority = |p: &PodSeen| {
        last_served.is_some_and(|old| p.unready_seconds(now) > old + BROKEN_AFTER_SECONDS)
    };
    let has_lasted = |p: &PodSeen| runs(p) && p.unready_seconds(now) > BROKEN_AFTER_SECONDS;
    let is_promising = |p: &PodSeen| has_lasted(p) && !has_failed_beside_a_majority(p);

    seen.pods.len() as i32 >= wanted.pods
        && pods().all(|p| !p.terminating)
        && pods().filter(|p| is_trial(p, seen) && !p.ready).all(is_promising)
}

fn responds(seen: &Seen, pod: &PodSeen) -> bool {
    let Some(snapshot) = seen.snapshot.as_deref() else { return false };
    snapshot
        .metadata
        .brokers
        .iter()
        .any(|b| b.name == pod.name && snapshot.answered.contains(&b.id))
}

/// Returns true for a broker that runs, and advertises an address in another domain, where it does not
/// respond. Its replicas never appear to be in sync, and no client reaches what it leads.
fn is_misaddressed(seen: &Seen, pod: &PodSeen) -> bool {
    let Some(snapshot) = seen.snapshot.as_deref() else { return false };
    let domain = |pod: &PodSeen| snapshot.broker(&pod.name)?.admin_address.strip_prefix(&pod.name);
    let has_right_domain = |other: &&PodSeen| other.current && responds(seen, other);

    seen.reports.contains_key(&pod.name)
        && !responds(seen, pod)
        && seen.pods.iter().find(has_right_domain).is_some_and(|right| domain(right) != domain(pod))
}

/// Returns true if a roll is complete except for pods that are absent for other reasons.
pub(super) fn lacks_only_excused(
    absent_before: &[String],
    names: &Names,
    seen: &Seen,
    pods: i32,
    now: Timestamp,
) -> bool {
    let Some(snapshot) = seen.snapshot.as_deref() else { return false };
    let has_excuse = |p: &PodSeen| is_excused(p, absent_before, names, seen, now);
    let is_done =
        |p: &PodSeen| (p.current || p.terminating) && (seen.serves(&p.name) || has_excuse(p));
    let may_lag =
        |id: u64| snapshot.name(id).and_then(|name| seen.pod(name)).is_some_and(has_excuse);

    seen.template_observed
        && seen.pods.len() as i32 == pods
        && seen.pods.iter().any(has_excuse)
        && seen.pods.iter().all(is_done)
        && Outage::of(seen, now).is_ok()
        && groups(snapshot).all(|(_, group)| {
            let in_sync = snapshot.in_sync(group);
            group.leader != 0
                && group.replicas.iter().all(|id| in_sync.contains(id) || may_lag(*id))
        })
}
