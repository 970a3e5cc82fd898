//! Decides the next steps for a StreamCluster from its spec and its observed state. The functions
//! are pure: the same input gives the same plan.

use super::claims::{self, Claims};
use super::kstatus::Outlook;
use super::names::Names;
use super::network::external_addresses;
use super::redundancy::fully_replicated_without;
use super::repair::{self, Repair};
use super::seen::{PodSeen, Seen};
use super::status::{colocated, members, memory_unlimited, moves, rebuilt, rolled_back};
use super::storage::{self, SetStep};
use super::{cause, data_loss, hibernation, lost, upgrade};
use crate::brokers::ClusterSnapshot;
use crate::conditions::{ConditionUpdate, last_known};
use crate::reason::{Blocked, Reason};
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeSet;
use weir_crds::StreamCluster;
use weir_crds::cluster::{Moves, Storage, StreamClusterStatus};
use weir_proto::v1;

/// A new pod that is not ready after this time stops a roll, which the status reports.
pub const STUCK_AFTER_SECONDS: i64 = 300;

/// A broker whose replicas catch up may be unready for this time. Then its pod is treated like any
/// other one that does not become ready.
pub const CATCHES_UP_SECONDS_MAX: i64 = 1_800;

/// A pod that is not ready after this time counts as broken. It may be evicted if the other brokers
/// have in-sync replicas of all its partitions, and an outdated one is replaced although other
/// replicas are not in sync. A pod whose replicas catch up is not broken.
pub const BROKEN_AFTER_SECONDS: i64 = 30;

/// Decisions that determine the child objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    /// Brokers that have a pod, unless the cluster is hibernated.
    pub pods: i32,
    /// Replicas of the StatefulSet during a hibernation.
    pub running: Option<i32>,
    /// Number of brokers that a broker with an empty disk tries to reach.
    pub peers: i32,
    /// Id of the cluster that brokers join; empty before it is formed.
    pub cluster_id: String,
    /// Volumes in the template; existing claims are enlarged separately.
    pub template_storage: Storage,
    /// Next step for the StatefulSet.
    pub set: SetStep,
    /// Pods that may be evicted when a node is drained.
    pub disruption: Disruption,
}

/// Which pods may be evicted, for the PodDisruptionBudget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disruption {
    /// Pods that may be unavailable at the same time.
    pub pods_max: i32,
    /// Pods that are not ready may be evicted regardless of `pods_max`. This is only safe if the
    /// brokers have no data to lose: a pod may be unready for a moment while its broker still votes
    /// and holds a replica that is needed.
    pub unready_may_go: bool,
}

/// A call to the brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminCall {
    /// Registers a broker, so that it may join.
    Add(String),
    /// Drains a broker.
    Drain { id: u64, name: String },
    /// Cancels the drain of a broker.
    Keep { id: u64, name: String },
    /// Sets the failure domain of a broker.
    SetRack { id: u64, rack: String },
}

/// Next steps for a cluster, and its new status.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Decisions that determine the child objects.
    pub wanted: Wanted,
    /// Calls to the brokers, in this order.
    pub calls: Vec<AdminCall>,
    /// Next steps for the volume claims.
    pub claims: Claims,
    /// Pod to replace now.
    pub replace: Option<PodSeen>,
    /// The feature level of the cluster is to be raised now.
    pub finalizes_upgrade: bool,
    /// New status without the new conditions.
    pub status: StreamClusterStatus,
    /// New values of the conditions.
    pub conditions: Vec<ConditionUpdate>,
    /// What the conditions `Reconciling` and `Stalled` need besides the others.
    pub outlook: Outlook,
    /// All pods have the template that was observed, and all replicas are in sync.
    pub is_rolled_out: bool,
    /// Messages about brokers that have started with an empty disk since the last status.
    pub rebuilt: Vec<String>,
}

impl Plan {
    /// Replaces the condition of the same kind.
    pub fn set_condition(&mut self, new: ConditionUpdate) {
        self.conditions.iter_mut().filter(|c| c.kind == new.kind).for_each(|c| *c = new.clone());
    }

    /// Reports why a cluster that was never formed does not start.
    pub fn report_cause(&mut self, reason: Reason, text: &str) {
        if self.wanted.cluster_id.is_empty() {
            self.set_condition(ConditionUpdate::new("Ready", false, reason, text));
            self.outlook.cause = Some(Blocked { reason, message: text.to_owned() });
        }
    }

    /// Reports that a broker was added or drained. The metadata shows it only to the next plan.
    pub fn report_calls(&mut self) {
        let begun = self.calls.iter().find_map(|call| match call {
            AdminCall::Add(name) => Some((Reason::Joining, format!("waiting for {name}"))),
            AdminCall::Drain { name, .. } => Some((Reason::Draining, format!("draining {name}"))),
            AdminCall::Keep { .. } | AdminCall::SetRack { .. } => None,
        });
        let is_settled = self.conditions.iter().any(|c| c.reason == Reason::Settled);
        if let Some((reason, text)) = begun.filter(|_| is_settled) {
            self.set_condition(ConditionUpdate::new("Progressing", true, reason, text));
        }
    }

    /// Reports why a change is blocked. If `Progressing` already reports another change, the text
    /// is appended to its message.
    pub fn report_blocked(&mut self, reason: Reason, text: &str) {
        for condition in self.conditions.iter_mut().filter(|c| c.kind == "Progressing") {
            if condition.reason == Reason::Settled {
                *condition = ConditionUpdate::new("Progressing", false, reason, text);
            } else {
                condition.message = format!("{}; {text}", condition.message);
            }
        }
    }
}

/// Decides the next steps for a cluster.
pub fn plan(cluster: &StreamCluster, names: &Names, seen: &Seen, now: Timestamp) -> Plan {
    let spec = &cluster.spec;
    let before = cluster.status.clone().unwrap_or_default();
    let known_id = before.cluster_id.clone().unwrap_or_default();
    let snapshot = seen.snapshot.as_deref();
    let cluster_id = snapshot.map_or(known_id, |s| s.metadata.cluster_id.clone());
    let had = seen.pods_wanted.unwrap_or(spec.brokers);
    let mut repair = repair::plan(spec, names, seen);
    let brokers = spec.brokers + i32::from(repair.has_spare);
    let mut calls = Vec::new();
    let pods = match snapshot {
        Some(snapshot) => scale(brokers, had, names, snapshot, &mut calls),
        // no cluster is known, but one may have been formed: pods may be added, but not removed
        None if cluster_id.is_empty() => spec.brokers.max(had).max(claims::retained(seen)),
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
    for ordinal in &claims.occupied {
        calls.retain(|call| *call != AdminCall::Add(names.broker(*ordinal)));
    }
    let volumes = Storage { replace_lost_volumes: None, ..spec.storage.clone() };
    let wanted = Wanted {
        pods,
        running: None,
        peers: pods.max(spec.brokers),
        cluster_id: cluster_id.clone(),
        template_storage: seen.template_storage.clone().unwrap_or(volumes),
        set: storage::plan(&spec.storage, seen),
        disruption: Disruption::default(),
    };
    let mut health = Health::of(names, seen, pods);
    let deletion = |ordinal: &i32| format!("the deletion of the claim {}", names.claim(*ordinal));
    health.joining.extend(claims.occupied.iter().map(deletion));
    let (replace, roll) = roll(seen, &health, pods, now);
    let replace = replace.or(repair.restart.take());
    drain_replaced(&repair, replace.is_some(), &mut calls);
    let disruption = disruption(names, seen, pods, &wanted.cluster_id, replace.is_some(), now);
    let wanted = Wanted { disruption, ..wanted };
    let rebuilt = snapshot.map(|s| rebuilt(&before.members, s)).unwrap_or_default();
    let moving = snapshot.map(|s| moves(s, names)).unwrap_or_default();
    let mut conditions = conditions(&health, spec.brokers, seen, &moving, &roll);
    let cause = cause::first(names, seen, pods).or_else(|| cause::terminating(seen, now));
    cause.iter().for_each(|cause| explain(&mut conditions, cause));
    conditions.extend(colocated(seen, pods, &before.conditions));
    conditions.extend(memory_unlimited(seen));
    conditions.extend(data_loss::condition(spec, health.formed && health.leaderless == 0));
    conditions.extend(rolled_back(seen, &before.conditions));
    let (finalizes_upgrade, finalized) = upgrade::plan(cluster, seen, &conditions, now);
    conditions.extend(finalized);
    // these are replaced when the Secrets have been written
    let kept = ["Secured", "CertificateInvalid"].map(|kind| last_known(&before.conditions, kind));
    conditions.extend(kept.into_iter().flatten());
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
        moves: snapshot.is_some().then_some(moving),
        members: snapshot.map_or(before.members, members),
        ..before // versions, feature levels and security
    };
    if let Some(snapshot) = snapshot {
        upgrade::update_status(&mut status, snapshot);
    }
    let is_current = seen.template_observed && seen.pods.iter().all(|pod| pod.current);
    let has_all_pods = is_current && health.ready == pods && wanted.set == SetStep::Apply;
    let outlook = Outlook { cause, has_all_pods };
    let is_rolled_out = is_current && health.complete;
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
    if spec.is_hibernated() {
        hibernate(&mut plan, &spec.storage, names, seen, now);
    }
    plan
}

/// Drains the broker that is being replaced, unless another one stops now.
fn drain_replaced(repair: &Repair, replaces_pod: bool, calls: &mut Vec<AdminCall>) {
    let Some(v1::Broker { id, name, .. }) = repair.leaving.clone() else { return };
    calls.retain(|call| !matches!(call, AdminCall::Keep { id: kept, .. } if *kept == id));
    if repair.drains && !replaces_pod {
        calls.push(AdminCall::Drain { id, name });
    }
}

/// Leaves of a plan only the steps that need no broker, and stops the brokers. The number of `pods`
/// stays, and with it their Services and certificates.
fn hibernate(plan: &mut Plan, volumes: &Storage, names: &Names, seen: &Seen, now: Timestamp) {
    let hibernation = hibernation::plan(names, seen, now);
    plan.wanted.running = Some(hibernation.running);
    plan.wanted.disruption = Disruption::default();
    plan.calls.clear();
    plan.claims = Claims { steps: storage::marks(volumes, seen), occupied: Vec::new() };
    plan.replace = None;
    plan.finalizes_upgrade = false;
    plan.is_rolled_out = false;
    hibernation.conditions.into_iter().for_each(|update| plan.set_condition(update));
    let cause = cause::terminating(seen, now);
    cause.iter().for_each(|cause| explain(&mut plan.conditions, cause));
    plan.outlook = Outlook { cause, has_all_pods: seen.pods.is_empty() };
}

/// Adds to the conditions why a broker does not run. It is the reason if no broker responds.
fn explain(conditions: &mut [ConditionUpdate], cause: &Blocked) {
    for condition in conditions {
        if condition.reason == Reason::Unreachable {
            (condition.reason, condition.message) = (cause.reason, cause.message.clone());
        } else if condition.kind == "Ready" {
            condition.message = format!("{}; {}", condition.message, cause.message);
        }
    }
}

fn report_growth(plan: &mut Plan, Blocked { reason, message }: Blocked) {
    if reason == Reason::VolumeCannotGrow {
        plan.report_blocked(reason, &message);
    } else if plan.conditions.iter().any(|c| c.reason == Reason::Settled) {
        plan.set_condition(ConditionUpdate::new("Progressing", true, reason, message));
    }
}

/// Returns how many pods the brokers of the last known status need.
fn known_brokers(status: &StreamClusterStatus, names: &Names) -> i32 {
    let ordinals = status.members.iter().filter_map(|m| names.ordinal(&m.name));
    ordinals.max().map_or(0, |highest| highest + 1)
}

/// Returns the number of pods for now, and adds the calls that lead to the wanted number. A pod is
/// removed only after its broker was removed from the metadata.
fn scale(
    wanted: i32,
    had: i32,
    names: &Names,
    snapshot: &ClusterSnapshot,
    calls: &mut Vec<AdminCall>,
) -> i32 {
    for ordinal in 0..wanted {
        let name = names.broker(ordinal);
        match snapshot.broker(&name) {
            None => calls.push(AdminCall::Add(name)),
            Some(b) if b.phase == "draining" => calls.push(AdminCall::Keep { id: b.id, name }),
            Some(_) => {}
        }
    }
    // the spare broker of a replacement stays until the successor has joined
    let has_joined = |at| snapshot.broker(&names.broker(at)).is_some_and(|b| b.phase != "expected");
    let have_joined = (0..wanted).all(has_joined);
    let mut keep = wanted;
    // brokers may exist beyond the StatefulSet if it was created again with fewer replicas
    let ordinals = snapshot.metadata.brokers.iter().filter_map(|b| names.ordinal(&b.name));
    let beyond = ordinals.max().map_or(0, |highest| highest + 1);
    // a StatefulSet removes its highest pods first, so brokers are drained in the same order
    for ordinal in (wanted..had.max(beyond)).rev() {
        let name = names.broker(ordinal);
        // this includes lost brokers, whose replicas are still being replaced
        if let Some(b) = snapshot.metadata.brokers.iter().find(|b| b.name == name) {
            keep = keep.max(ordinal + 1);
            if b.phase == "active" && have_joined || b.phase == "expected" {
                calls.push(AdminCall::Drain { id: b.id, name });
            }
        }
    }
    keep
}

/// Returns the message of a scale-down that is blocked because a topic needs a broker. `why` is the
/// message of the brokers.
pub fn drain_refused(wanted: i32, names: &Names, broker: &str, why: &str) -> String {
    let needed = names.ordinal(broker).map_or(wanted, |ordinal| ordinal + 1);
    format!(
        "spec.brokers of the StreamCluster is {wanted}, but at least {needed} are needed: {why}"
    )
}

fn racks(seen: &Seen, snapshot: &ClusterSnapshot) -> Vec<AdminCall> {
    let set = |pod: &PodSeen| {
        let zone = pod.zone.clone().filter(|z| !z.is_empty())?;
        let broker =
            snapshot.broker(&pod.name).filter(|b| b.rack != zone && b.phase != "expected")?;
        Some(AdminCall::SetRack { id: broker.id, rack: zone })
    };
    seen.pods.iter().filter_map(set).collect()
}

struct Health {
    formed: bool,
    ready: i32,
    leaderless: usize,
    under_replicated: usize,
    /// every broker is ready and active, and every partition has all its replicas in sync
    complete: bool,
    draining: Vec<String>,
    joining: Vec<String>,
}

impl Health {
    fn of(names: &Names, seen: &Seen, pods: i32) -> Self {
        let ready = seen.pods.iter().filter(|p| p.ready && !p.terminating).count() as i32;
        let Some(snapshot) = seen.snapshot.as_deref() else {
            return Self {
                formed: false,
                ready,
                leaderless: 0,
                under_replicated: 0,
                complete: false,
                draining: Vec::new(),
                joining: Vec::new(),
            };
        };
        let all = || snapshot.partitions().chain(&snapshot.metadata.metadata_group);
        let in_phase = |phase: &str| {
            let brokers = snapshot.metadata.brokers.iter().filter(|b| b.phase == phase);
            brokers.map(|b| b.name.clone()).collect::<Vec<_>>()
        };
        let active = (0..pods)
            .filter(|o| snapshot.broker(&names.broker(*o)).is_some_and(|b| b.phase == "active"));
        let leaderless = snapshot.leaderless(all());
        let under_replicated = snapshot.shown_under_replicated(all());
        let all_there =
            ready == pods && seen.pods.len() as i32 == pods && active.count() as i32 == pods;
        let complete = all_there && leaderless == 0 && snapshot.under_replicated(all()) == 0;
        let draining = in_phase("draining");
        Self {
            formed: true,
            ready,
            leaderless,
            under_replicated,
            complete,
            draining,
            joining: in_phase("expected"),
        }
    }
}

enum Roll {
    None,
    Running { left: usize, waits_for: String },
    Queued { behind: String },
    Stuck { pod: String },
}

/// Returns the outdated pod to replace now. A pod that serves is replaced only if the cluster is
/// otherwise complete. A broken pod is replaced at once.
fn roll(seen: &Seen, health: &Health, pods: i32, now: Timestamp) -> (Option<PodSeen>, Roll) {
    // a broker whose replicas catch up becomes ready without help
    let unready = |p: &PodSeen| match &seen.snapshot {
        Some(snapshot)
            if snapshot.catches_up(&p.name) && unready_seconds(p, now) < CATCHES_UP_SECONDS_MAX =>
        {
            0
        }
        _ => unready_seconds(p, now),
    };
    let stuck = |p: &&PodSeen| p.current && unready(p) > STUCK_AFTER_SECONDS;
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
    if !health.formed && old.iter().all(|p| !p.ready) {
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

/// Decides which pods may be evicted. Kubernetes only counts pods that are ready, and a broker
/// becomes ready when its replicas are in sync. Replicas that have fallen behind since then, or
/// that are moving, are known only to the brokers.
fn disruption(
    names: &Names,
    seen: &Seen,
    pods: i32,
    cluster_id: &str,
    replaces: bool,
    now: Timestamp,
) -> Disruption {
    const ANY: Disruption = Disruption { pods_max: 1, unready_may_go: true };
    if pods <= 1 || (cluster_id.is_empty() && seen.snapshot.is_none()) {
        // a drain must stop a single broker, and brokers hold no data before the cluster is formed
        return ANY;
    }
    let Some(snapshot) = seen.snapshot.as_deref() else { return Disruption::default() };
    let all = || snapshot.partitions().chain(&snapshot.metadata.metadata_group);
    let holds = |id: u64| all().any(|p| p.replicas.contains(&id));
    let ours =
        |b: &&v1::Broker| names.ordinal(&b.name).is_some() && b.phase != "expected" && holds(b.id);
    let away = snapshot.metadata.brokers.iter().filter(ours).filter(|b| !seen.serves(&b.name));
    // a broker whose disk was lost is listed twice: with its old and with its new replicas
    let away: BTreeSet<&str> = away.map(|b| b.name.as_str()).collect();
    let allows = match Vec::from_iter(away)[..] {
        [] => snapshot.leaderless(all()) == 0 && snapshot.under_replicated(all()) == 0,
        // a budget of one allows the eviction of this pod, but not of a pod that is ready
        [name] => {
            let is_broken =
                |p: &PodSeen| p.name == name && unready_seconds(p, now) > BROKEN_AFTER_SECONDS;
            seen.pods.iter().any(is_broken)
                && snapshot.leaderless(all()) == 0
                && all().all(|p| fully_replicated_without(snapshot, p, name))
        }
        _ => false,
    };
    Disruption { pods_max: i32::from(allows && !replaces), unready_may_go: false }
}

/// Returns for how many seconds a pod has not been ready; 0 if it is ready.
fn unready_seconds(pod: &PodSeen, now: Timestamp) -> i64 {
    match pod.unready_since {
        Some(since) if !pod.ready => now.as_second() - since.as_second(),
        _ => 0,
    }
}

fn conditions(
    health: &Health,
    brokers: i32,
    seen: &Seen,
    moving: &Moves,
    roll: &Roll,
) -> Vec<ConditionUpdate> {
    let ready = if !health.formed {
        let text = format!("{} of {brokers} brokers are ready; {}", health.ready, seen.unreachable);
        ConditionUpdate::new("Ready", false, Reason::Unreachable, text)
    } else if health.leaderless > 0 {
        ConditionUpdate::leaderless(health.leaderless)
    } else if health.ready == 0 {
        let text = format!("0 of {brokers} brokers are ready");
        ConditionUpdate::new("Ready", false, Reason::Starting, text)
    } else {
        ConditionUpdate::serving(format!("{} of {brokers} brokers are ready", health.ready))
    };
    let progressing = match roll {
        Roll::Stuck { pod } => {
            let text = format!(
                "the roll has stopped: {pod} is not ready after {STUCK_AFTER_SECONDS} s; \
                 check its log"
            );
            ConditionUpdate::new("Progressing", false, Reason::RollStuck, text)
        }
        Roll::Running { left, waits_for } => ConditionUpdate::new(
            "Progressing",
            true,
            Reason::Rolling,
            format!("{left} brokers are still to be replaced; waiting for {waits_for}"),
        ),
        Roll::Queued { behind } => {
            let text = format!("the new operator replaces the pods of {behind} first");
            ConditionUpdate::new("Progressing", true, Reason::RollQueued, text)
        }
        Roll::None if !health.draining.is_empty() => {
            let text = format!(
                "draining {}; {} replicas are still to be moved",
                health.draining.join(", "),
                moving.planned
            );
            ConditionUpdate::new("Progressing", true, Reason::Draining, text)
        }
        Roll::None if !health.joining.is_empty() => ConditionUpdate::new(
            "Progressing",
            true,
            Reason::Joining,
            format!("waiting for {}", health.joining.join(", ")),
        ),
        Roll::None if moving.running > 0 => {
            let text = format!("replicas of {} partitions are being moved", moving.running);
            ConditionUpdate::new("Progressing", true, Reason::Balancing, text)
        }
        Roll::None if !health.formed => {
            ConditionUpdate::new("Progressing", true, Reason::Forming, "waiting for the brokers")
        }
        Roll::None => ConditionUpdate::new("Progressing", false, Reason::Settled, ""),
    };
    vec![ready, progressing, degraded(health, seen, roll)]
}

fn degraded(health: &Health, seen: &Seen, roll: &Roll) -> ConditionUpdate {
    let too_old = seen.pods.iter().find_map(|p| Some((&p.name, p.too_old.as_ref()?)));
    let (reason, text) = if let Some((pod, explanation)) = too_old {
        (Reason::VersionTooOld, format!("{pod}: {explanation}"))
    } else if health.formed && (health.leaderless > 0 || health.under_replicated > 0) {
        let text = format!(
            "{} partitions lack a replica, {} lack a leader",
            health.under_replicated, health.leaderless
        );
        (Reason::UnderReplicated, text)
    } else if matches!(roll, Roll::Stuck { .. }) {
        (Reason::RollStuck, "a broker does not become ready".to_owned())
    } else if !health.formed {
        (Reason::Unreachable, "no broker reports its replicas".to_owned())
    } else {
        return ConditionUpdate::new("Degraded", false, Reason::FullyReplicated, "");
    };
    ConditionUpdate::new("Degraded", true, reason, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::seen::ClaimSeen;
    use std::sync::Arc;
    use weir_crds::StreamClusterSpec;

    const NAMES: fn() -> Names = || Names::new("shop", "default");

    fn cluster(brokers: i32) -> StreamCluster {
        StreamCluster::new("default", StreamClusterSpec { brokers, ..Default::default() })
    }

    fn pods(count: i32) -> Vec<PodSeen> {
        let pod = |o| PodSeen {
            name: NAMES().broker(o),
            uid: format!("uid-{o}"),
            ready: true,
            current: true,
            zone: Some(format!("z{}", o % 3)),
            ..Default::default()
        };
        (0..count).map(pod).collect()
    }

    /// `count` brokers with ids that are not their ordinals, and one partition on the first three.
    fn snapshot(count: i32) -> ClusterSnapshot {
        let broker = |o: i32| v1::Broker {
            id: 10 + o as u64,
            name: NAMES().broker(o),
            rack: format!("z{}", o % 3),
            phase: "active".into(),
            ..Default::default()
        };
        let partition = v1::Partition {
            group: 7,
            leader: 10,
            replicas: vec![10, 11, 12],
            settled: true,
            ..Default::default()
        };
        let replica =
            |broker| v1::ReplicaStatus { broker, in_sync: true, voter: true, ..Default::default() };
        let status = v1::PartitionStatus {
            group: 7,
            replicas: [10, 11, 12].map(replica).into(),
            ..Default::default()
        };
        let metadata = v1::GetMetadataResponse {
            cluster_id: "c1".into(),
            brokers: (0..count).map(broker).collect(),
            topics: vec![v1::Topic { partitions: vec![partition], ..Default::default() }],
            ..Default::default()
        };
        ClusterSnapshot { metadata, statuses: [(7, status)].into(), ..Default::default() }
    }

    fn seen(count: i32, snapshot: ClusterSnapshot) -> Seen {
        Seen {
            pods_wanted: Some(count),
            template_observed: true,
            template_storage: Some(Storage::default()),
            pods: pods(count),
            snapshot: Some(Arc::new(snapshot)),
            ..Default::default()
        }
    }

    fn decide(brokers: i32, seen: &Seen) -> Plan {
        plan(&cluster(brokers), &NAMES(), seen, Timestamp::from_second(10_000).unwrap())
    }

    fn reason(plan: &Plan, kind: &str) -> &'static str {
        plan.conditions.iter().find(|c| c.kind == kind).unwrap().reason.name()
    }

    #[test]
    fn a_new_cluster_starts_a_broker_for_each_retained_volume() {
        let pods = |ordinals: &[i32], pods_wanted| {
            let claim = |&ordinal| ClaimSeen { ordinal, is_bound: true, ..Default::default() };
            let claims = ordinals.iter().map(claim).collect();
            decide(3, &Seen { claims, pods_wanted, ..Default::default() }).wanted.pods
        };
        assert_eq!(pods(&[0, 1, 2, 3, 4, 5, 6], None), 7);
        assert_eq!(pods(&[3, 4], None), 3, "volumes that are kept for a rescue");
        assert_eq!(pods(&[0, 1, 2, 3, 4], Some(3)), 3, "the first three are new");
    }

    #[test]
    fn a_complete_cluster_needs_no_steps() {
        let plan = decide(3, &seen(3, snapshot(3)));
        assert_eq!((plan.wanted.pods, plan.calls.len(), plan.replace.as_ref()), (3, 0, None));
        assert_eq!(plan.wanted.cluster_id, "c1");
        assert_eq!((reason(&plan, "Ready"), reason(&plan, "Progressing")), ("Serving", "Settled"));
    }

    #[test]
    fn volumes_that_were_rolled_back_are_reported_even_if_the_cluster_has_stopped() {
        let kinds = |plan: &Plan| plan.conditions.iter().map(|c| c.kind).collect::<Vec<_>>();
        assert!(!kinds(&decide(3, &seen(3, snapshot(3)))).contains(&"VolumesRolledBack"));
        let mut stopped = seen(3, snapshot(3));
        (stopped.snapshot, stopped.rolled_back) =
            (None, vec![NAMES().broker(0), NAMES().broker(2)]);
        let plan = decide(3, &stopped);
        let find =
            |plan: &Plan| plan.conditions.iter().find(|c| c.kind == "VolumesRolledBack").cloned();
        let found = find(&plan).unwrap();
        assert!(
            found.holds
                && found.message.contains(&format!("{}, {}", NAMES().broker(0), NAMES().broker(2)))
        );
        // the condition is kept until a broker responds
        let mut known = cluster(3);
        let now = Timestamp::from_second(10_000).unwrap();
        let conditions = crate::conditions::merge(&[], plan.conditions, None, now);
        known.status = Some(StreamClusterStatus { conditions, ..Default::default() });
        stopped.rolled_back.clear();
        assert_eq!(find(&super::plan(&known, &NAMES(), &stopped, now)), Some(found));
        assert_eq!(find(&super::plan(&known, &NAMES(), &seen(3, snapshot(3)), now)), None);
    }

    #[test]
    fn brokers_are_registered_before_their_pods_start() {
        let plan = decide(5, &seen(3, snapshot(3)));
        assert_eq!(plan.wanted.pods, 5);
        assert_eq!(
            plan.calls,
            vec![AdminCall::Add(NAMES().broker(3)), AdminCall::Add(NAMES().broker(4))]
        );
    }

    #[test]
    fn a_pod_is_removed_only_after_its_broker_was_removed_from_the_metadata() {
        let mut s = seen(5, snapshot(5));
        let first = decide(3, &s);
        assert_eq!(first.wanted.pods, 5);
        let drain = |o: i32| AdminCall::Drain { id: 10 + o as u64, name: NAMES().broker(o) };
        assert_eq!(first.calls, vec![drain(4), drain(3)]);
        let mut later = snapshot(5);
        later.metadata.brokers[3].phase = "draining".into();
        later.metadata.brokers.remove(4);
        s.snapshot = Some(Arc::new(later.clone()));
        let second = decide(3, &s);
        assert_eq!((second.wanted.pods, second.calls.len()), (4, 0));
        later.metadata.brokers.remove(3);
        s.snapshot = Some(Arc::new(later));
        assert_eq!(decide(3, &s).wanted.pods, 3);
    }

    #[test]
    fn a_higher_ordinal_that_still_holds_replicas_keeps_the_lower_pods() {
        let mut state = snapshot(5);
        state.metadata.brokers.remove(3);
        assert_eq!(decide(3, &seen(5, state)).wanted.pods, 5);
    }

    #[test]
    fn brokers_beyond_the_stateful_set_are_drained() {
        let recreated = decide(3, &seen(3, snapshot(5)));
        assert_eq!(recreated.wanted.pods, 5, "their volumes hold replicas");
        assert_eq!(recreated.calls.len(), 2, "both brokers are drained");
    }

    #[test]
    fn a_broker_that_never_joined_is_removed() {
        let mut state = snapshot(4);
        state.metadata.brokers[3].phase = "expected".into();
        let plan = decide(3, &seen(4, state));
        assert_eq!(plan.calls, vec![AdminCall::Drain { id: 13, name: NAMES().broker(3) }]);
    }

    #[test]
    fn no_pod_is_removed_while_no_broker_responds_even_if_no_cluster_is_known() {
        let mut s = seen(5, snapshot(5));
        s.snapshot = None;
        assert_eq!(decide(3, &s).wanted.pods, 5);
    }

    #[test]
    fn a_drain_is_cancelled_if_the_broker_is_needed_again() {
        let mut state = snapshot(5);
        state.metadata.brokers[4].phase = "draining".into();
        let plan = decide(5, &seen(5, state));
        assert_eq!(plan.calls, vec![AdminCall::Keep { id: 14, name: NAMES().broker(4) }]);
    }

    #[test]
    fn while_no_broker_responds_only_a_cluster_that_is_not_formed_gets_more_pods() {
        let mut s = seen(3, snapshot(3));
        s.snapshot = None;
        let mut formed = cluster(5);
        formed.status =
            Some(StreamClusterStatus { cluster_id: Some("c1".into()), ..Default::default() });
        let now = Timestamp::from_second(10_000).unwrap();
        let kept = plan(&formed, &NAMES(), &s, now);
        assert_eq!((kept.wanted.pods, kept.wanted.cluster_id.as_str()), (3, "c1"));
        assert_eq!(reason(&kept, "Ready"), "Unreachable");
        assert_eq!(plan(&cluster(5), &NAMES(), &s, now).wanted.pods, 5);
    }

    #[test]
    fn a_roll_replaces_one_pod_and_waits_until_all_replicas_are_in_sync() {
        let mut s = seen(3, snapshot(3));
        s.pods.iter_mut().for_each(|p| p.current = false);
        let first = decide(3, &s);
        assert_eq!(first.replace.as_ref().map(|p| p.uid.as_str()), Some("uid-2"));
        s.pods[2].current = true;
        s.pods[2].ready = false;
        assert_eq!(decide(3, &s).replace, None, "its successor is not ready");
        s.pods[2].ready = true;
        let mut behind = snapshot(3);
        behind.statuses.get_mut(&7).unwrap().replicas[2].in_sync = false;
        s.snapshot = Some(Arc::new(behind));
        let waiting = decide(3, &s);
        assert_eq!((waiting.replace.as_ref(), reason(&waiting, "Progressing")), (None, "Rolling"));
        s.snapshot = Some(Arc::new(snapshot(3)));
        assert_eq!(decide(3, &s).replace.map(|p| p.uid), Some("uid-1".into()));
    }

    #[test]
    fn a_roll_stops_at_a_broken_pod_which_a_corrected_template_replaces() {
        let mut s = seen(3, snapshot(3));
        s.pods[0].current = false;
        s.pods[2].ready = false;
        s.pods[2].unready_since =
            Some(Timestamp::from_second(10_000 - STUCK_AFTER_SECONDS - 1).unwrap());
        let stuck = decide(3, &s);
        assert_eq!((stuck.replace.as_ref(), reason(&stuck, "Progressing")), (None, "RollStuck"));
        s.pods[2].current = false; // the template was corrected
        assert_eq!(decide(3, &s).replace.map(|p| p.uid), Some("uid-2".into()));
    }

    fn cannot_start(pod: &mut PodSeen) {
        let fault = Blocked { reason: Reason::ImagePullFailed, message: "no image".into() };
        (pod.ready, pod.is_pending, pod.fault) = (false, true, Some(fault));
    }

    #[test]
    fn ready_names_the_cause_and_has_its_reason_if_no_broker_responds() {
        let mut s = seen(3, snapshot(3));
        cannot_start(&mut s.pods[1]);
        let ready = |s: &Seen| decide(3, s).conditions.remove(0);
        let serves = "2 of 3 brokers are ready; no image";
        assert_eq!(ready(&s), ConditionUpdate::serving(serves));
        s.snapshot = None;
        let fails = ConditionUpdate::new("Ready", false, Reason::ImagePullFailed, "no image");
        assert_eq!(ready(&s), fails);
    }

    #[test]
    fn an_outdated_pod_that_cannot_start_is_replaced_although_a_new_one_waits_for_it() {
        let mut s = seen(3, snapshot(3));
        s.snapshot = None;
        (s.pods[2].ready, s.pods[2].unready_since) = (false, ago(STUCK_AFTER_SECONDS + 1));
        cannot_start(&mut s.pods[0]);
        assert_eq!(decide(3, &s).replace, None, "a new pod would be the same");
        s.pods[0].current = false;
        assert_eq!(decide(3, &s).replace.map(|p| p.uid), Some("uid-0".into()));
        cannot_start(&mut s.pods[2]);
        assert_eq!(decide(3, &s).replace, None, "the new template is no better");
    }

    #[test]
    fn only_a_broken_pod_is_replaced_while_another_cluster_is_rolled() {
        let mut s = seen(3, snapshot(3));
        s.ahead = Some("bank/default".into());
        assert!(decide(3, &s).is_rolled_out);
        s.pods.iter_mut().for_each(|p| p.current = false);
        let queued = decide(3, &s);
        assert_eq!((reason(&queued, "Progressing"), queued.is_rolled_out), ("RollQueued", false));
        assert_eq!(queued.replace, None);
        cannot_start(&mut s.pods[1]);
        assert_eq!(decide(3, &s).replace.map(|p| p.uid), Some("uid-1".into()));
    }

    /// Returns a time before the time of [`decide`].
    fn ago(seconds: i64) -> Option<Timestamp> {
        Some(Timestamp::from_second(10_000 - seconds).unwrap())
    }

    #[test]
    fn nothing_may_be_evicted_while_a_replica_is_missing_though_every_pod_is_ready() {
        let allowed = |s: &Seen, brokers| decide(brokers, s).wanted.disruption;
        let (one, none) =
            (Disruption { pods_max: 1, unready_may_go: false }, Disruption::default());
        assert_eq!(allowed(&seen(3, snapshot(3)), 3), one);
        let mut behind = snapshot(3);
        behind.statuses.get_mut(&7).unwrap().replicas[2].in_sync = false;
        assert_eq!(allowed(&seen(3, behind.clone()), 3), none);
        let mut moving = snapshot(3);
        moving.metadata.topics[0].partitions[0].settled = false;
        assert_eq!(allowed(&seen(3, moving), 3), none);
        let mut leaderless = snapshot(3);
        leaderless.metadata.topics[0].partitions[0].leader = 0;
        assert_eq!(allowed(&seen(3, leaderless), 3), none);
        let mut unformed = seen(3, snapshot(3));
        unformed.snapshot = None;
        let any = Disruption { pods_max: 1, unready_may_go: true };
        assert_eq!(allowed(&unformed, 3), any, "no cluster was formed yet");
        let mut known = cluster(3);
        known.status =
            Some(StreamClusterStatus { cluster_id: Some("c1".into()), ..Default::default() });
        let now = Timestamp::from_second(10_000).unwrap();
        let unknown = plan(&known, &NAMES(), &unformed, now).wanted.disruption;
        assert_eq!(unknown, none, "the state of the replicas is unknown");
        let mut rolling = seen(3, snapshot(3));
        rolling.pods[0].current = false;
        let step = decide(3, &rolling);
        assert_eq!((step.replace.is_some(), step.wanted.disruption), (true, none), "one at a time");
        let mut joining = seen(4, snapshot(4));
        joining.pods.pop();
        joining.snapshot = Some(Arc::new({
            let mut state = snapshot(4);
            state.metadata.brokers[3].phase = "expected".into();
            state
        }));
        assert_eq!(allowed(&joining, 4), one, "a broker that never joined holds no replicas");
    }

    #[test]
    fn a_broken_pod_alone_may_be_evicted_while_the_other_brokers_have_all_its_replicas() {
        let allowed = |s: &Seen| decide(3, s).wanted.disruption;
        // this budget counts pods that are not ready, so it allows the eviction of the broken pod
        // only
        let (that_one, none) =
            (Disruption { pods_max: 1, unready_may_go: false }, Disruption::default());
        let mut behind = snapshot(3);
        behind.statuses.get_mut(&7).unwrap().replicas[1].in_sync = false;
        let mut away = seen(3, behind.clone());
        (away.pods[1].ready, away.pods[1].unready_since) = (false, ago(BROKEN_AFTER_SECONDS));
        assert_eq!(allowed(&away), none, "it may recover");
        away.pods[1].unready_since = ago(BROKEN_AFTER_SECONDS + 1);
        assert_eq!(allowed(&away), that_one);
        let mut other = away.clone();
        (other.pods[2].ready, other.pods[2].unready_since) = (false, ago(100));
        assert_eq!(allowed(&other), none, "two pods are not ready");
        behind.statuses.get_mut(&7).unwrap().replicas[2].in_sync = false;
        away.snapshot = Some(Arc::new(behind));
        assert_eq!(allowed(&away), none, "only the leader's replica is known to be complete");
        let mut single = snapshot(3);
        single.metadata.topics[0].partitions[0].replicas = vec![11];
        away.snapshot = Some(Arc::new(single));
        assert_eq!(allowed(&away), none, "it holds the only replica");
        // its disk was lost, and the broker with the new disk takes over the replicas
        let mut rebuilt = snapshot(3);
        rebuilt.metadata.brokers[1].phase = "lost".into();
        let new =
            v1::Broker { id: 20, phase: "active".into(), ..rebuilt.metadata.brokers[1].clone() };
        rebuilt.metadata.brokers.push(new);
        let mut second = rebuilt.metadata.topics[0].partitions[0].clone();
        (second.group, second.replicas[1]) = (8, 20);
        rebuilt.metadata.topics[0].partitions.push(second);
        let mut status = rebuilt.statuses[&7].clone();
        status.replicas.remove(1);
        rebuilt.statuses = [(7, status.clone()), (8, status)].into();
        away.snapshot = Some(Arc::new(rebuilt));
        assert_eq!(allowed(&away), that_one, "both entries are one broker");
    }

    #[test]
    fn a_pod_whose_replicas_catch_up_is_neither_stuck_nor_broken() {
        let mut behind = snapshot(3);
        behind.statuses.get_mut(&7).unwrap().replicas[2].in_sync = false;
        let mut s = seen(3, behind.clone());
        (s.pods[2].ready, s.pods[2].unready_since) = (false, ago(STUCK_AFTER_SECONDS + 1));
        assert_eq!(
            reason(&decide(3, &s), "Progressing"),
            "RollStuck",
            "its broker does not respond"
        );
        behind.answered = [10, 12].into();
        s.snapshot = Some(Arc::new(behind));
        assert_eq!(reason(&decide(3, &s), "Progressing"), "Settled");
        assert_eq!(reason(&decide(3, &s), "Degraded"), "UnderReplicated");
        s.pods[2].current = false;
        assert_eq!(decide(3, &s).replace, None, "its replicas would have to start again");
    }

    #[test]
    fn a_single_broker_may_always_be_evicted() {
        let mut state = snapshot(1);
        state.metadata.topics[0].partitions[0].leader = 0;
        let mut alone = seen(1, state);
        alone.pods[0].ready = false;
        assert_eq!(
            decide(1, &alone).wanted.disruption,
            Disruption { pods_max: 1, unready_may_go: true }
        );
    }

    #[test]
    fn the_zone_of_a_pod_is_set_at_its_broker() {
        let mut state = snapshot(3);
        state.metadata.brokers[1].rack.clear();
        assert_eq!(
            decide(3, &seen(3, state)).calls,
            vec![AdminCall::SetRack { id: 11, rack: "z1".into() }]
        );
    }

    #[test]
    fn a_broker_that_replaces_one_of_the_same_name_is_reported_once_with_the_cause() {
        let mut known = cluster(3);
        let at = |known: &StreamCluster, s: &Seen| {
            plan(known, &NAMES(), s, Timestamp::from_second(10_000).unwrap())
        };
        let before = at(&known, &seen(3, snapshot(3)));
        assert!(before.rebuilt.is_empty(), "the cluster has just been formed");
        known.status = Some(before.status);
        let mut state = snapshot(3);
        state.metadata.brokers[1].phase = "lost".into();
        let why = "its store was damaged: 000012.sst".to_owned();
        let new = v1::Broker {
            id: 20,
            phase: "active".into(),
            rebuilt_because: why,
            ..state.metadata.brokers[1].clone()
        };
        state.metadata.brokers.push(new);
        let after = at(&known, &seen(3, state.clone()));
        let message = "default-broker-1 is rebuilt from the other brokers, under id 20: \
            its store was damaged: 000012.sst";
        assert_eq!(after.rebuilt, [message]);
        known.status = Some(after.status);
        assert_eq!(at(&known, &seen(3, state.clone())).rebuilt.len(), 0, "once");
        state.metadata.brokers.remove(1);
        assert_eq!(at(&known, &seen(3, state)).rebuilt.len(), 0);
        assert_eq!(at(&known, &seen(5, snapshot(5))).rebuilt.len(), 0, "these brokers are new");
    }
}
