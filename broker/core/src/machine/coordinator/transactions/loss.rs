//! The transactions of a coordinator after an accepted loss of data.

use super::idle::KEPT_MS;
use super::records::{Head, ProducerEpoch, TransactionUpdate};
use super::table::TransactionTable;
use crate::machine::channel::{Step, StepKind};

impl TransactionTable {
    /// The steps in its channels that commit transactions of Kafka's producers.
    pub(crate) fn unconfirmed_commits(&self) -> Vec<Step> {
        let steps = self.channels.values().flatten().map(|queued| &queued.step);
        steps.filter(|step| step.kind() == StepKind::End && step.commits).cloned().collect()
    }

    /// Returns true if a participant may still lack a step.
    pub(crate) fn has_unconfirmed_steps(&self) -> bool {
        self.channels.values().flatten().next().is_some()
    }

    /// Returns the updates that give every transactional id to a native producer that does not
    /// exist. This aborts open transactions, and fences the producers of all protocols. The next
    /// steps are numbered above `epoch`. Half messages stay as they are.
    pub(crate) fn fence_all(&self, epoch: u64, now_ms: u64) -> Vec<(&str, TransactionUpdate)> {
        let producer = ProducerEpoch { id: 0, epoch };
        let head = Some(Head { producer, due_ms: now_ms + KEPT_MS, ..Default::default() });
        let fence = TransactionUpdate { head, decision: Some(false), ..Default::default() };

        // The numbers must also rise in a table without ids.
        let raise = TransactionUpdate { forget: vec![String::new()], ..fence.clone() };
        let ids = self.by_name.iter().filter(|(_, transaction)| transaction.head.policy.is_none());
        let fences = ids.map(|(name, _)| (name.as_str(), fence.clone()));
        [("", raise)].into_iter().chain(fences).collect()
    }
}
