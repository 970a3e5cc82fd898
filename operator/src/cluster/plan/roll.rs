//! Decides which outdated pod a rolling update replaces next.

use super::health::{BROKEN_AFTER_SECONDS, Health, unready_seconds};
use super::timeouts::Timeouts;
use crate::cluster::seen::{PodSeen, Seen};
use k8s_openapi::jiff::Timestamp;

/// A new pod that is not ready after this time stops a roll, which the status reports.
pub const STUCK_AFTER_SECONDS: i64 = 300;

pub(super) enum Roll {
    None,
    Running { left: usize, waits_for: String },
    Queued { behind: String },
    Stuck { pod: String },
}

/// Returns the outdated pod to replace now. A pod that serves is replaced only if the cluster is
/// otherwise complete. A broken pod is replaced at once.
pub(super) fn roll(
    seen: &Seen,
    health: &Health,
    pods: i32,
    cluster_id: &str,
    timeouts: &Timeouts,
    now: Timestamp,
) -> (Option<PodSeen>, Roll) {
    // a broker whose replicas catch up becomes ready without help
    let unready = |p: &PodSeen| match &seen.snapshot {
        Some(snapshot)
            if snapshot.catches_up(&p.name)
                && unready_seconds(p, now) < timeouts.catch_up_seconds =>
        {
            0
        }
        _ => unready_seconds(p, now),
    };
    let may_start = |p: &PodSeen| p.is_starting && unready(p) <= timeouts.startup_seconds;
    let stuck = |p: &&PodSeen| p.current && unready(p) > STUCK_AFTER_SECONDS && !may_start(p);
    if !seen.template_observed {
        return (None, Roll::None);
    }
    let old: Vec<&PodSeen> = seen.pods.iter().filter(|p| !p.current && !p.terminating).collect();
    let running = |waits_for: String| Roll::Running { left: old.len(), waits_for };
    // A pod that cannot start serves nobody, and the new pods may need it to become ready. It is
    // kept if the new template fails, too.
    if let Some(pod) = old.iter().find(|p| p.is_pending && p.fault.is_some())
        && seen.pods.iter().all(|p| !p.current || p.fault.is_none())
    {
        return (Some((*pod).clone()), running(pod.name.clone()));
    }
    if let Some(pod) = seen.pods.iter().find(stuck) {
        return (None, Roll::Stuck { pod: pod.name.clone() });
    }
    if old.is_empty() {
        return (None, Roll::None);
    }
    // a pod may be unready for a moment because another one is missing; it is not broken
    let all_there = seen.pods.len() as i32 == pods && seen.pods.iter().all(|p| !p.terminating);
    let others = |p: &PodSeen| seen.pods.iter().all(|x| x.name == p.name || x.ready || !x.current);
    // a broker that is too old cannot recover, so waiting would only keep the cluster degraded
    let is_broken = |p: &PodSeen| p.too_old.is_some() || unready(p) > BROKEN_AFTER_SECONDS;
    if let Some(broken) = old.iter().find(|p| all_there && is_broken(p) && others(p)) {
        return (Some((*broken).clone()), running(broken.name.clone()));
    }
    // Without a majority no broker responds. One that has just restarted may be restoring it.
    let is_useless = |p: &&PodSeen| !p.ready && (cluster_id.is_empty() || is_broken(p));
    if !health.formed && old.iter().all(is_useless) {
        return (old.last().map(|p| (*p).clone()), running("the first cluster".to_owned()));
    }
    if !health.complete || health.ready != pods {
        let absent = seen.pods.iter().find(|p| !p.ready || p.terminating);
        let what = absent.map_or("replicas to be in sync again".to_owned(), |p| {
            format!("{} to be ready", p.name)
        });
        return (None, running(what));
    }
    if let Some(behind) = seen.ahead.clone() {
        return (None, Roll::Queued { behind });
    }
    (old.last().map(|p| (*p).clone()), running("its replicas to be in sync again".to_owned()))
}
