//! Decides which outdated pods a rolling update replaces next.

use super::health::Health;
use super::steps::Wanted;
use super::wave::{is_excused, wave};
use crate::cluster::names::Names;
use crate::cluster::outage::{Outage, groups, is_large};
use crate::cluster::redundancy::check_give_up;
use crate::cluster::seen::{BROKEN_AFTER_SECONDS, PodSeen, Seen};
use k8s_openapi::jiff::Timestamp;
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
    let is_stuck = |p: &PodSeen| p.current && unready(p) > STUCK_AFTER_SECONDS && !may_start(p);
    if let Some(pod) = awaited.iter().find(|p| is_stuck(p)) {
        return (Vec::new(), Roll::Stuck { pod: pod.name.clone() });
    }
    let Some(highest) = old.last() else { return (Vec::new(), Roll::None) };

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
    let is_needed = |p: &PodSeen| {
        passes_any && responds(seen, p) && check_give_up(names, seen, &p.name).is_err()
    };
    let may_go = |p: &PodSeen| all_there && new_are_ready && is_broken(p) && !is_needed(p);
    if let Some(broken) = old.iter().find(|p| may_go(p)) {
        return replace(broken, &broken.name);
    }

    // Without a majority no broker responds. One that has just restarted may be restoring it.
    let is_useless = |p: &&PodSeen| !p.ready && (wanted.cluster_id.is_empty() || is_broken(p));
    if !health.formed && old.iter().all(is_useless) {
        return replace(highest, "the first cluster");
    }

    // A broker that has returned leaves the status first, or its next failure would be excused.
    let has_returned = |p: &PodSeen| absent_before.contains(&p.name);
    if let Some(pod) = awaited.iter().find(|p| !p.ready || p.terminating || has_returned(p)) {
        return wait(&format!("{} to be ready", pod.name));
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

fn responds(seen: &Seen, pod: &PodSeen) -> bool {
    let Some(snapshot) = seen.snapshot.as_deref() else { return false };
    snapshot
        .metadata
        .brokers
        .iter()
        .any(|b| b.name == pod.name && snapshot.answered.contains(&b.id))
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
