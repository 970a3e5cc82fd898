//! Begins a transfer of leadership, and aborts it in time: the leader refuses proposals meanwhile.

use crate::effects::TransferCause;
use crate::ids::{BrokerId, ReplicaId};
use crate::replica::Replica;

impl Replica {
    /// Transfers leadership to replica `to`.
    pub fn transfer(&mut self, to: u64, cause: TransferCause) {
        if !self.is_leader() || self.raft.raft.lead_transferee.is_some() {
            return;
        }

        self.wake(0);
        self.close_deliveries();
        self.raft.transfer_leader(to);
        self.history.transfer = Some((ReplicaId(to), cause));
        if let Some(lead) = &mut self.lead {
            lead.transfer_begun_at = self.election.backoff.now();
        }
    }

    /// Aborts a transfer after an ordinary election timeout; Raft would wait for the lengthened one.
    /// Each further attempt has twice the time, so that a starved broker can still be drained.
    pub(super) fn abort_late_transfer(&mut self) {
        let Some(target) = self.raft.raft.lead_transferee else { return };
        let Some(lead) = self.current_lead() else { return };

        let doublings = lead.aborted_transfers.min(self.limits.election_doublings_max);
        let ticks_max = (self.limits.election_ticks as u64) << doublings;
        if self.election.backoff.now() - lead.transfer_begun_at >= ticks_max {
            self.abort_transfer(target);
        }
    }

    /// Aborts a transfer to a broker whose connection has ended.
    pub(super) fn abort_transfer_to(&mut self, broker: BrokerId) {
        if let Some(target) = self.raft.raft.lead_transferee
            && self.brokers.get(&target) == Some(&broker)
        {
            self.abort_transfer(target);
        }
    }

    fn abort_transfer(&mut self, target: u64) {
        self.raft.raft.abort_leader_transfer();
        if let Some(lead) = &mut self.lead {
            lead.aborted_transfers += 1;
            lead.answered_at.remove(&target); // the target must answer before the next attempt
        }
    }
}
