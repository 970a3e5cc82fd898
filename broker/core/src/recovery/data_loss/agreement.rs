//! The agreement of the survivors. Each asks the others for their [`BrokerReport`] until it may start.
//!
//! The broker with the newest metadata makes the plan, once all others report the same request and
//! the same participants. Each broker stores the plan before it acts on it or reports it, so a
//! crash only repeats a step. No timeout decides who is absent: a slow broker would lose its
//! data, and two brokers that cannot reach each other would both continue.

use super::history::History;
use super::inventory::Inventory;
use super::plan::{LossPlan, Survivors};
use crate::ids::METADATA_GROUP;
use crate::machine::metadata::state::MetadataState;
use thiserror::Error;

/// What an administrator has asked for.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LossRequest {
    /// Names the request, so that it acts once.
    #[prost(string, tag = "1")]
    pub id: String,
    /// Sorted names of the brokers that are left out.
    #[prost(string, repeated, tag = "2")]
    pub absent: Vec<String>,
}

/// What a broker tells the others.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BrokerReport {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its store.
    #[prost(message, required, tag = "2")]
    pub inventory: Inventory,
    /// The request for which it waits.
    #[prost(message, required, tag = "3")]
    pub request: LossRequest,
    /// Sorted ids of the brokers that it has last seen waiting for that request.
    #[prost(uint64, repeated, tag = "4")]
    pub participants: Vec<u64>,
    /// The plan that it has carried out, until all survivors have.
    #[prost(message, optional, tag = "5")]
    pub plan: Option<LossPlan>,
    /// For a running broker, the ids of the requests that were carried out or refused.
    #[prost(string, repeated, tag = "6")]
    pub used_ids: Vec<String>,
    /// Whether it is still reading its store. It reports only its name then.
    #[prost(bool, tag = "7")]
    pub is_starting: bool,
}

/// The next step of a broker.
#[derive(Clone, Debug, PartialEq)]
pub enum LossDecision {
    /// Ask the others again.
    Wait(WaitReason),
    /// Store this plan, and carry it out.
    CarryOut(Box<LossPlan>),
    /// Start unchanged, because every group has a valid majority that can start.
    Refuse,
    /// Start, because the request has ended.
    Start,
}

/// Why a broker waits.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum WaitReason {
    /// Members neither answer nor are named as absent.
    #[error(
        "no answer from {0}; start each with WEIR_ACCEPT_DATA_LOSS, also on an empty disk, \
         or stop it for good and name it in WEIR_ABSENT_BROKERS"
    )]
    Silent(String),
    /// A broker of the cluster asks for this one's report, and cannot be asked for its own.
    #[error(
        "{0} waits as well, but this broker does not reach it; add it to WEIR_PEERS, or name it \
         in WEIR_ABSENT_BROKERS"
    )]
    Unreached(String),
    /// A broker answers, and cannot report yet.
    #[error("{0} is starting")]
    Starting(String),
    /// A member has missed an earlier accepted loss, so its logs may contradict those here.
    #[error(
        "the data of {0} lacks an earlier accepted loss that this broker has, so only one of them \
         can continue; name the other in WEIR_ABSENT_BROKERS"
    )]
    Diverged(String),
    /// A broker has started without the request.
    #[error("{0} is running; stop it, or restart it with WEIR_ACCEPT_DATA_LOSS")]
    Running(String),
    /// A broker has another request, or sees other participants.
    #[error(
        "{0} does not agree yet; all brokers must reach each other, and need the same \
         WEIR_ACCEPT_DATA_LOSS, WEIR_ABSENT_BROKERS and WEIR_PEERS"
    )]
    Disagrees(String),
    /// Another broker makes the plan.
    #[error("{0} has the newest metadata and decides; see its log")]
    OtherPlanner(String),
    /// The plan is made without this broker.
    #[error("this broker is left out; it joins as a new one once the others serve")]
    LeftOut,
    /// No plan can be made from this broker's metadata.
    #[error(
        "this broker has no readable metadata in which it is a member; \
         start the others, or name it in WEIR_ABSENT_BROKERS"
    )]
    NoMetadata,
    /// Records would be deleted that only a damaged copy has.
    #[error(
        "the newest copy of group {group} is damaged on {broker}; save its records with \
         `weir-broker export`, and name that broker in WEIR_ABSENT_BROKERS"
    )]
    Damaged { group: u64, broker: String },
    /// Survivors lack the plan.
    #[error(
        "the plan is not carried out on {0} yet; start each with WEIR_ACCEPT_DATA_LOSS, \
         or use a new id and name it in WEIR_ABSENT_BROKERS"
    )]
    Unfinished(String),
}

impl BrokerReport {
    /// Decides the next step from the reports of the `others` that answer, and updates the
    /// participants. `meta` is this broker's own metadata. `callers` have asked for this report.
    pub fn decide(
        &mut self,
        meta: &MetadataState,
        others: &[Self],
        callers: &[String],
    ) -> LossDecision {
        let all = others.iter().chain([&*self]);
        let waiting = all.filter(|other| other.request == self.request && !self.leaves_out(other));
        self.participants = waiting.map(|other| other.inventory.broker).collect();
        self.participants.sort_unstable();

        self.follow(meta, others).unwrap_or_else(|| self.lead(meta, others, callers))
    }

    fn leaves_out(&self, other: &Self) -> bool {
        other.inventory.broker == 0 || self.request.absent.contains(&other.name)
    }

    /// Returns the step that follows from an earlier decision, if there is one.
    fn follow(&self, meta: &MetadataState, others: &[Self]) -> Option<LossDecision> {
        let id = &self.request.id;
        let plans = || others.iter().filter_map(|other| other.plan.as_ref());
        // The unfinished plan of an earlier request comes first, too.
        if let Some(plan) = plans().find(|plan| plan.fits(&self.inventory)) {
            return Some(LossDecision::CarryOut(plan.clone().into()));
        }
        if others.iter().any(|other| other.used_ids.contains(id)) {
            return Some(LossDecision::Start);
        }

        if let Some(plan) = self.plan.as_ref().filter(|plan| plan.loss.id == *id) {
            let done = others.iter().filter(|other| plan.is_carried_out_by(&other.inventory));
            let lacking = self.members_except(meta, done.map(|other| &other.name));
            return Some(match lacking {
                Some(names) => LossDecision::Wait(WaitReason::Unfinished(names)),
                None => LossDecision::Start,
            });
        }
        if meta.losses.iter().any(|loss| loss.id == *id) {
            return Some(LossDecision::Start);
        }
        plans().any(|plan| plan.loss.id == *id).then_some(LossDecision::Wait(WaitReason::LeftOut))
    }

    /// Lists the other members that are not among `names`, if there are any.
    fn members_except<'a>(
        &self,
        meta: &MetadataState,
        names: impl Iterator<Item = &'a String>,
    ) -> Option<String> {
        let names = Vec::from_iter(names);
        let others = meta.running_brokers().filter(|member| member.id != self.inventory.broker);
        let rest = others.filter(|member| !names.contains(&&member.name));
        let rest = Vec::from_iter(rest.map(|member| member.name.as_str()));
        (!rest.is_empty()).then(|| rest.join(", "))
    }

    fn lead(&self, meta: &MetadataState, others: &[Self], callers: &[String]) -> LossDecision {
        if let Some(other) = others.iter().find(|other| other.is_starting) {
            return LossDecision::Wait(WaitReason::Starting(other.name.clone()));
        }

        let answering = others.iter().map(|other| &other.name);
        let silent = self.members_except(meta, answering.chain(&self.request.absent));
        let running = others.iter().find(|other| other.inventory.is_running);

        // While a whole cluster starts, a silent broker may know that the others are rolled back.
        let is_informed = silent.is_none() || running.is_some();
        let rank = self.inventory.metadata_rank();
        // Whoever would plan must also refuse, if brokers answer that are named as absent.
        let mut rivals =
            others.iter().filter(|other| self.leaves_out(self) || !self.leaves_out(other));
        let is_newest = rank.is_some() && rivals.all(|o| o.inventory.metadata_rank() < rank);
        let all = Vec::from_iter(others.iter().chain([self]).map(|report| &report.inventory));
        let survivors = Survivors::among(meta, &all);
        let can_start = running.is_some() || survivors.are_most_members();
        if is_informed && is_newest && can_start && survivors.have_all_majorities() {
            return LossDecision::Refuse;
        }

        let planned = match (running, silent) {
            (Some(running), _) => Err(WaitReason::Running(running.name.clone())),
            _ if self.leaves_out(self) => Err(WaitReason::LeftOut),
            (_, Some(names)) => Err(WaitReason::Silent(names)),
            (None, None) => {
                self.check_callers(others, callers).and_then(|()| self.make_plan(meta, others))
            }
        };
        planned.map_or_else(LossDecision::Wait, |plan| LossDecision::CarryOut(plan.into()))
    }

    /// A caller may have joined since this broker's metadata, and have newer data.
    fn check_callers(&self, others: &[Self], callers: &[String]) -> Result<(), WaitReason> {
        let is_known = |name: &&String| {
            others.iter().any(|other| other.name == **name) || self.request.absent.contains(name)
        };
        let unknown = callers.iter().find(|name| !is_known(name));
        unknown.map_or(Ok(()), |name| Err(WaitReason::Unreached(name.clone())))
    }

    fn make_plan(&self, meta: &MetadataState, others: &[Self]) -> Result<LossPlan, WaitReason> {
        let present = || others.iter().chain([self]).filter(|other| !self.leaves_out(other));
        let agrees = |other: &Self| {
            other.request == self.request
                && other.participants == self.participants
                && !self.plan.as_ref().is_some_and(|earlier| earlier.fits(&other.inventory))
        };
        if let Some(other) = present().find(|other| !agrees(other)) {
            return Err(WaitReason::Disagrees(other.name.clone()));
        }
        let planner = present().max_by_key(|other| other.inventory.metadata_rank());
        if let Some(other) = planner.filter(|other| other.name != self.name) {
            return Err(WaitReason::OtherPlanner(other.name.clone()));
        }

        let inventories = Vec::from_iter(present().map(|other| &other.inventory));
        let survivors = Survivors::among(meta, &inventories);
        if !survivors.contains(self.inventory.broker) {
            return Err(WaitReason::NoMetadata);
        }
        let has_diverged = |other: &&Self| {
            let id = other.inventory.broker;
            meta.running_brokers().any(|member| member.id == id) && !survivors.contains(id)
                || History::of(meta).contradicts(&other.inventory.history)
        };
        if let Some(other) = present().find(has_diverged) {
            return Err(WaitReason::Diverged(other.name.clone()));
        }
        if let Some((group, broker)) = survivors.damaged_newest() {
            return Err(WaitReason::Damaged { group, broker: meta.brokers[&broker].name.clone() });
        }
        Ok(survivors.plan(&self.request.id, &self.inventory.copies[&METADATA_GROUP.0]))
    }
}
