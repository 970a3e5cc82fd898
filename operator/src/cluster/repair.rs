//! Decides which broker is restarted or replaced. The functions are pure.
//!
//! A replacement begins with an annotation of the broker's claim, which names the cluster and the
//! broker's id. A spare broker joins if one is needed, and the broker is drained. Once it has left
//! the metadata, `claims` deletes its claim and its pod, and its name is registered again.

use super::claims::Step;
use super::names::{Names, REPLACEMENT_ANNOTATION};
use super::redundancy::{check_all_serve, check_give_up, check_others, check_stop};
use super::seen::{ClaimSeen, PodSeen, Replacement, Seen};
use super::status::human_bytes;
use super::storage::{self, SetStep};
use crate::brokers::ClusterSnapshot;
use crate::conditions::ConditionUpdate;
use crate::reason::Reason;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use weir_crds::cluster::REPLACE_ANNOTATION;
use weir_crds::{StreamClusterSpec, quantity};
use weir_proto::v1;

/// Without one of this many brokers, the metadata would survive no failure.
const SPARE_UP_TO_BROKERS: i32 = 3;
/// Part of a volume that a broker needs to start.
const RESERVED_BYTES: u64 = 512 << 20;
/// Share of the rest that records may take, which is below that of the alert for a full disk.
const FILLED_PERCENT_MAX: u64 = 80;

/// Next steps of restarts and replacements.
#[derive(Default)]
pub(super) struct Repair {
    /// One broker more than `spec.brokers` is needed.
    pub(super) has_spare: bool,
    /// The broker that is being replaced, and whose drain must not be cancelled.
    pub(super) leaving: Option<v1::Broker>,
    /// Its drain may begin.
    pub(super) drains: bool,
    /// Pod that may be deleted for a restart.
    pub(super) restart: Option<PodSeen>,
    pub(super) steps: Vec<Step>,
    /// What `Progressing` says.
    pub(super) progress: Vec<ConditionUpdate>,
}

impl Repair {
    fn report(&mut self, reason: Reason, text: String) {
        let holds = matches!(reason, Reason::Replacing | Reason::Restarting);
        self.progress.push(ConditionUpdate::new("Progressing", holds, reason, text));
    }
}

/// Decides the next step of a restart, and that of a replacement.
pub(super) fn plan(spec: &StreamClusterSpec, names: &Names, seen: &Seen, now: Timestamp) -> Repair {
    let mut repair = Repair::default();
    restart(names, seen, now, &mut repair);
    let Some(snapshot) = seen.snapshot.as_deref() else { return repair };
    let cluster = Cluster { spec, names, seen, snapshot, now };
    let marked = cluster.claims().find_map(|claim| {
        let replacement = claim.replacement.as_ref()?;
        (replacement.cluster_id == snapshot.metadata.cluster_id).then_some((claim, replacement))
    });
    match marked {
        Some((claim, replacement)) => cluster.advance(claim, replacement, &mut repair),
        None => cluster.begin(&mut repair),
    }
    repair
}

fn restart(names: &Names, seen: &Seen, now: Timestamp, repair: &mut Repair) {
    let mut requested = seen.pods.iter().filter(|pod| pod.asks_restart && !pod.terminating);
    // one that is not ready goes first, because the others wait for it
    let Some(pod) = requested.clone().find(|pod| !pod.ready).or_else(|| requested.next()) else {
        return;
    };
    let name = &pod.name;
    let responds = |s: &ClusterSnapshot| s.answered.iter().any(|id| s.name(*id) == Some(name));
    let is_down = !pod.ready && !seen.snapshot.as_deref().is_some_and(responds);
    let checked = if seen.serves(name) {
        check_stop(names, seen, name, now)
    } else {
        check_others(names, seen, name, now)
            .and_then(|()| if is_down { Ok(()) } else { check_give_up(names, seen, name) })
    };
    match checked {
        Ok(()) => {
            repair.restart = Some(pod.clone());
            repair.report(Reason::Restarting, format!("restarting {name}"));
        }
        Err(why) => repair.report(Reason::RepairWaits, format!("{name} is not restarted: {why}")),
    }
}

/// A cluster whose brokers respond.
struct Cluster<'a> {
    spec: &'a StreamClusterSpec,
    names: &'a Names,
    seen: &'a Seen,
    snapshot: &'a ClusterSnapshot,
    now: Timestamp,
}

impl Cluster<'_> {
    /// Returns the claims of the brokers that the spec wants.
    fn claims(&self) -> impl Iterator<Item = &ClaimSeen> {
        self.seen.claims.iter().filter(|claim| claim.ordinal < self.spec.brokers)
    }

    fn active(&self, ordinal: i32) -> Option<&v1::Broker> {
        self.snapshot.broker(&self.names.broker(ordinal)).filter(|b| b.phase == "active")
    }

    fn is_requested(&self, broker: &v1::Broker) -> bool {
        let asked = self.seen.pod(&broker.name).and_then(|pod| pod.asks_replacement_of.as_ref());
        asked == Some(&broker.id.to_string())
    }

    fn is_outdated(&self, claim: &ClaimSeen) -> bool {
        storage::is_outdated(&self.spec.storage, self.seen, claim)
    }

    /// Marks the claim of the next broker to replace, once the cluster is at rest.
    fn begin(&self, repair: &mut Repair) {
        self.report_wrong_ids(repair);
        let all = || self.claims().filter_map(|claim| Some((claim, self.active(claim.ordinal)?)));
        let requested = all().find(|(_, broker)| self.is_requested(broker));
        let outdated = all().find(|(claim, _)| self.is_outdated(claim));
        let Some((claim, broker)) = requested.or(outdated) else { return };
        let name = &broker.name;
        if let Err(why) = self.check_size(claim) {
            return repair.report(Reason::DataDoesNotFit, format!("{name} is not replaced: {why}"));
        }
        // a spare also shows that the new class provides volumes, before any data moves
        let has_spare = outdated.is_some() || self.needs_spare() || !self.fits_without_one();
        repair.has_spare = has_spare && self.active(self.spec.brokers).is_some();
        let checked = check_stop(self.names, self.seen, name, self.now);
        if let (Err(why), Some(_)) = (&checked, requested) {
            return repair.report(Reason::RepairWaits, format!("{name} is not replaced: {why}"));
        }
        if let Err(why) = checked.and_then(|()| self.check_rest()) {
            return repair.report(Reason::Replacing, format!("{name} is replaced next; {why}"));
        }
        let cluster_id = self.snapshot.metadata.cluster_id.clone();
        let mark = json!(Replacement { cluster_id, broker_id: broker.id, has_spare }).to_string();
        repair.steps.push(Step::annotate(claim, REPLACEMENT_ANNOTATION, Some(mark)));
        repair.report(Reason::Replacing, format!("replacing {name}"));
    }

    fn report_wrong_ids(&self, repair: &mut Repair) {
        for pod in self.seen.pods.iter().filter(|pod| !pod.terminating) {
            if let Some(asked) = &pod.asks_replacement_of
                && let Some(broker) = self.snapshot.broker(&pod.name)
                && !self.is_requested(broker)
            {
                let v1::Broker { name, id, .. } = broker;
                let text = format!(
                    "{name} is not replaced: its id is {id}, not '{asked:.20}'; correct or remove \
                     its annotation {REPLACE_ANNOTATION}"
                );
                repair.report(Reason::RepairWaits, text);
            }
        }
    }

    /// Fails while brokers join or leave, or while new claims would not be those of the spec.
    fn check_rest(&self) -> Result<(), String> {
        let mut all = self.snapshot.metadata.brokers.iter();
        if let Some(broker) = all.find(|b| b.phase != "active") {
            return Err(format!("{} is {}", broker.name, broker.phase));
        }
        if let Some(ordinal) = (0..self.spec.brokers).find(|at| self.active(*at).is_none()) {
            return Err(format!("{} has not joined", self.names.broker(ordinal)));
        }
        let is_applied = storage::plan(&self.spec.storage, self.seen) == SetStep::Apply;
        if !(is_applied && self.seen.template_observed) {
            return Err("the StatefulSet is not up to date".to_owned());
        }
        Ok(())
    }

    /// Continues the replacement that a claim records, or withdraws it.
    fn advance(&self, claim: &ClaimSeen, replacement: &Replacement, repair: &mut Repair) {
        let name = self.names.broker(claim.ordinal);
        let spare = self.names.broker(self.spec.brokers);
        repair.has_spare = replacement.has_spare || self.needs_spare();
        let Some(broker) = self.snapshot.broker(&name) else {
            let text = format!("replacing {name}: it has left, and its volume is deleted");
            return repair.report(Reason::Replacing, text);
        };
        let is_draining = broker.phase == "draining";
        let is_wanted = is_draining || self.is_requested(broker) || self.is_outdated(claim);
        if broker.id != replacement.broker_id || !is_wanted {
            repair.steps.push(Step::annotate(claim, REPLACEMENT_ANNOTATION, None));
            return repair.report(Reason::Replacing, format!("{name} is kept"));
        }
        repair.leaving = Some(broker.clone());
        let state = if is_draining {
            let held = self.snapshot.partitions().filter(|p| p.replicas.contains(&broker.id));
            format!("{} replicas are still to be moved", held.count())
        } else if repair.has_spare && self.active(self.spec.brokers).is_none() {
            format!("waiting for the spare broker {spare}")
        } else if let Err(why) = self.check_drain(&name) {
            why
        } else {
            repair.drains = true;
            "its drain begins".to_owned()
        };
        repair.report(Reason::Replacing, format!("replacing {name}: {state}"));
    }

    /// A broker that serves keeps its replicas until they are moved, so they need not be in sync.
    fn check_drain(&self, name: &str) -> Result<(), String> {
        check_all_serve(self.names, self.seen, name)
            .or_else(|_| check_stop(self.names, self.seen, name, self.now))
    }

    fn needs_spare(&self) -> bool {
        let needs_all = |p: &v1::Partition| p.replicas.len() as i32 >= self.spec.brokers;
        self.spec.brokers <= SPARE_UP_TO_BROKERS || self.snapshot.partitions().any(needs_all)
    }

    /// Returns the size of the records on each broker.
    fn stored_bytes(&self) -> impl Iterator<Item = u64> {
        let snapshot = self.snapshot;
        snapshot.metadata.brokers.iter().map(move |broker| {
            let held = snapshot.partitions().filter(|p| p.replicas.contains(&broker.id));
            held.filter_map(|p| snapshot.statuses.get(&p.group)).map(|s| s.log_bytes).sum::<u64>()
        })
    }

    /// Returns the size of the records that fit on a new volume.
    fn usable_bytes(&self) -> u64 {
        let size = quantity::bytes(&self.spec.storage.size).unwrap_or_default();
        size.saturating_sub(RESERVED_BYTES) / 100 * FILLED_PERCENT_MAX
    }

    fn fits_without_one(&self) -> bool {
        let others = (self.spec.brokers - 1).max(1) as u64;
        self.stored_bytes().sum::<u64>() / others <= self.usable_bytes()
    }

    /// Fails if the new volume is smaller, and too small for the fullest broker. Replicas are
    /// spread by their number, so any broker may get as much.
    fn check_size(&self, claim: &ClaimSeen) -> Result<(), String> {
        let size = &self.spec.storage.size;
        let fullest = self.stored_bytes().max().unwrap_or_default();
        if quantity::bytes(size).ok() >= claim.requested_bytes || fullest <= self.usable_bytes() {
            return Ok(());
        }
        let [stored, usable] = [fullest, self.usable_bytes()].map(human_bytes);
        Err(format!(
            "a broker stores {stored}, and a volume of {size} takes {usable}; raise \
             spec.storage.size, add brokers, or shorten the retention of topics"
        ))
    }
}
