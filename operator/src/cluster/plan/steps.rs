//! The result of planning: the next steps for a cluster, and its new status.

use super::disruption::Disruption;
use crate::cluster::claims::Claims;
use crate::cluster::kstatus::Outlook;
use crate::cluster::seen::PodSeen;
use crate::cluster::storage::SetStep;
use crate::conditions::ConditionUpdate;
use crate::reason::{Blocked, Reason};
use weir_crds::cluster::{Storage, StreamClusterStatus};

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
    /// Id of the lost cluster in whose place the brokers form or have formed theirs.
    pub replaced_cluster: Option<String>,
    /// Volumes in the template; existing claims are enlarged separately.
    pub template_storage: Storage,
    /// Next step for the StatefulSet.
    pub set: SetStep,
    /// Pods that may be evicted when a node is drained.
    pub disruption: Disruption,
    /// Pod that may be evicted although `disruption` allows none.
    pub exempt: Option<String>,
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
    /// Pods to replace now. Any part of them is as safe as all.
    pub replace: Vec<PodSeen>,
    /// The feature level of the cluster is to be raised now.
    pub finalizes_upgrade: bool,
    /// New status without the new conditions.
    pub status: StreamClusterStatus,
    /// New values of the conditions.
    pub conditions: Vec<ConditionUpdate>,
    /// What the conditions `Reconciling` and `Stalled` need besides the others.
    pub outlook: Outlook,
    /// All pods but excused ones have the observed template, and their replicas are in sync.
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
