//! Quiescence: an idle Raft group sends no heartbeats and takes part in no ticks, so that thousands
//! of idle groups cost next to nothing. Instead, each broker sends one message
//! ([`PeerMessage::Alive`](crate::effects::PeerMessage::Alive)) for all its groups. CockroachDB
//! uses the same technique under the same name.
//!
//! A leader makes its group quiescent once every replica has the whole log, nothing was proposed
//! for a while, and the brokers of all replicas were active recently. It announces that with
//! [`Asleep`]. A follower whose log or term differs does not become quiescent: it misses the
//! heartbeats, starts an election, and so wakes the others. A replica wakes when:
//! - it receives a message of the group, except for acknowledgements that the leader already has;
//! - its leader is asked for an entry, a membership change or a transfer of leadership;
//! - the leader's broker, or for a leader the broker of any replica, is silent or loses its
//!   connection. If that broker was only silent, and is active again before any replica has started
//!   an election, the followers become quiescent again;
//! - the leader's broker no longer lists the group, in the current term, among those that it leads
//!   (its pulses carry a hash of that list), or reports the replica there as damaged.
//!
//! An error in this file can only delay a group. Raft alone decides what is acknowledged.

use crate::effects::Asleep;
use crate::entry::{Control, CursorUpdate};
use crate::ids::BrokerId;
use crate::replica::Replica;
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

/// Age of the last entry from which a follower counts as unused, ms.
const FOLLOWER_UNUSED_MS: u64 = 3_000;
/// The same for a leader. It keeps its pace until its followers have slowed theirs.
const LEADER_UNUSED_MS: u64 = 5_000;

/// Returns true for a record that a consumer causes merely by attaching, as it does after each
/// election. If that counted as use, thousands of idle queues would tick at full pace after a
/// failover, lose their leaders to late heartbeats, and be attached to again.
pub(super) fn is_of_attachment(control: &Control) -> bool {
    let [update] = &control.cursors[..] else { return false };
    if update.delivered.is_none() && update.active_consumer.is_none() {
        return false;
    }

    let attachment = CursorUpdate {
        subscription: update.subscription,
        delivered: update.delivered.clone(),
        active_consumer: update.active_consumer,
        ..Default::default()
    };
    *control == Control { cursors: vec![attachment], level: control.level, ..Default::default() }
}

impl Replica {
    /// Returns true if this is a partition to which no client has written lately. Elections do not
    /// count. `now_ms` is the time since the epoch.
    pub(crate) fn is_unused(&self, now_ms: u64) -> bool {
        let age_ms = now_ms.saturating_sub(self.applied.log_totals.append_time_ms);
        let after_ms = if self.is_leader() { LEADER_UNUSED_MS } else { FOLLOWER_UNUSED_MS };
        self.profile().may_quiesce && age_ms >= after_ms
    }

    /// Returns true if this replica is quiescent.
    pub fn is_asleep(&self) -> bool {
        self.sleep.asleep
    }

    /// Ends quiescence. `elapsed` is the number of ticks for which a broker was silent, if that is
    /// the reason, and otherwise 0. A leader then determines again which followers are active.
    pub(crate) fn wake(&mut self, elapsed: usize) {
        self.sleep.idle = 0;
        self.sleep.announced = None;
        if !std::mem::take(&mut self.sleep.asleep) {
            return;
        }
        let leads = self.is_leader();
        if elapsed > 0 && !leads {
            // If the broker is active again, its group is still quiescent and sends no heartbeats.
            let asleep = Asleep { group: self.id(), term: self.term(), index: self.last_index() };
            let leader = self.leader().and_then(|l| self.brokers.get(&l.0).copied());
            self.sleep.announced = leader.map(|broker| (broker, asleep));
        }
        let counted = elapsed / self.election.backoff.factor() as usize;
        self.raft.raft.election_elapsed = if leads { 0 } else { counted };
        if leads && elapsed == 0 {
            // The brokers of all followers were active during quiescence.
            let members: Vec<u64> = self.raft.raft.prs().iter().map(|(id, _)| *id).collect();
            for id in members {
                if let Some(progress) = self.raft.raft.mut_prs().get_mut(id) {
                    progress.recent_active = true;
                }
                if let Some(lead) = &mut self.lead {
                    lead.answered_at.insert(id, self.election.backoff.now());
                }
            }
        }
    }

    /// Returns true if this replica leads, has no work, and every replica has the whole log.
    fn is_idle(&self) -> bool {
        let raft = &self.raft.raft;
        let last = raft.raft_log.last_index();
        self.is_leader()
            && self.is_complete_at(last)
            && !self.has_work()
            && raft.lead_transferee.is_none()
            && self.conf().voters_outgoing.is_empty()
            && raft.prs().iter().all(|(_, p)| p.matched == last)
    }

    /// Returns true if the log ends at `index`, all of it is persisted and applied, and nothing is
    /// under way.
    fn is_complete_at(&self, index: u64) -> bool {
        let log = &self.raft.raft.raft_log;
        log.last_index() == index
            && log.persisted == index
            && self.applied() == index
            && self.has_nothing_under_way()
    }

    /// Counts one tick of an idle leader.
    pub(super) fn count_idle(&mut self) {
        self.sleep.idle = if self.is_idle() { self.sleep.idle.saturating_add(1) } else { 0 };
    }

    /// Returns true for an acknowledgement to this leader. A quiescent leader has received all of
    /// them before, so a repeated one does not wake it.
    pub(super) fn is_acknowledgement(&self, message: &Message) -> bool {
        let ack = matches!(
            message.msg_type,
            MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse
        );
        ack && !message.reject && message.term == self.term() && self.is_leader()
    }

    /// Returns true if this replica is a follower whose leader, log and term match an announcement.
    /// Its answer to a heartbeat of the same frame may still be in transit.
    fn matches(&self, from: BrokerId, asleep: &Asleep) -> bool {
        self.raft.raft.state == StateRole::Follower
            && self.term() == asleep.term
            && self.leader_is_on(from)
            && self.is_complete_at(asleep.index)
    }

    /// The broker whose announcement allows this follower to become quiescent now.
    pub(crate) fn may_sleep_by(&self) -> Option<BrokerId> {
        let (from, asleep) = self.sleep.announced.as_ref()?;
        self.matches(*from, asleep).then_some(*from)
    }

    /// Returns true if the leader that this replica follows is on `broker`.
    pub(crate) fn leader_is_on(&self, broker: BrokerId) -> bool {
        self.leader().is_some_and(|l| self.brokers.get(&l.0) == Some(&broker))
    }

    /// Records that broker `by` has announced to lead the group in `term`. Returns false if this
    /// replica is quiescent and knows another leader or an older term, so that it must wake.
    pub(crate) fn still_led(&mut self, by: BrokerId, term: u64, tick: u64) -> bool {
        if !self.is_asleep() || term < self.term() {
            return true;
        }
        self.sleep.named = tick;
        term == self.term() && self.leader_is_on(by)
    }
}
