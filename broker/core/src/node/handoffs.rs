//! What the shards of one broker tell each other. The first shard sends its [`Summary`], and
//! speaks for the others to all brokers. A broker with one shard needs none of this.

use crate::effects::{
    DamagedReplica, Effects, Handoff, HandoffKind, LeaderAnnouncement, PeerMessage, Startup,
    Summary,
};
use crate::ids::{BrokerId, Incarnation, METADATA_GROUP, RaftGroupId};
use crate::node::Node;
use crate::node::held_rounds::HeldRounds;
use crate::node::leaders::ANNOUNCE_TICKS;
use crate::node::shards::{FIRST_SHARD, Shards};
use crate::node::vitals::Vitals;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// What the first shard remembers about the others.
#[derive(Default)]
pub(super) struct FirstShard {
    /// The groups whose subscriptions have changed since the last summary.
    pub(super) with_other_readers: BTreeSet<RaftGroupId>,
    /// The state of the guard in the last summary.
    summarized: (Startup, Incarnation),
    /// The last round with metadata.
    metadata_round: u64,
    /// Rounds with metadata whose confirmation the others have not been told.
    unconfirmed_rounds: VecDeque<u64>,
    /// The tick in which brokers were lately asked for their leaders.
    queried: BTreeMap<BrokerId, u64>,
}

/// What a shard other than the first remembers.
#[derive(Default)]
pub(super) struct FurtherShard {
    held: HeldRounds,
    /// Whether the shard has begun to take part, and its stream has not named the incarnation.
    owes_pulse: bool,
}

/// Every shard.
impl Node {
    /// Number of this shard.
    pub fn shard(&self) -> usize {
        self.shard
    }

    /// The shards of this broker.
    pub fn shards(&self) -> Shards {
        self.shards
    }

    /// Returns true if a group belongs to this shard.
    pub fn owns(&self, group: RaftGroupId) -> bool {
        self.shards.of(group) == self.shard
    }

    pub(super) fn is_first_shard(&self) -> bool {
        self.shard == FIRST_SHARD
    }

    pub(super) fn is_sharded(&self) -> bool {
        self.shards != Shards::ONE
    }

    /// Handles one of the [`Effects::handoffs`] of a shard.
    pub fn take_handoff(&mut self, Handoff(kind): Handoff) {
        match kind {
            HandoffKind::Turn => {}
            HandoffKind::Summary(summary) => self.take_summary(&summary),
            HandoffKind::Confirmed(round) => self.further.held.confirmed_round = round,
            HandoffKind::Marked(incarnation) => self.guard.adopt(incarnation, self.now.mono_ms),
            HandoffKind::Announce(list) => self.announce_for_shard(list),
            HandoffKind::Damaged(list) => self.report_for_shard(list),
            HandoffKind::LeaderQuery(to) => self.out.direct.push((to, PeerMessage::LeaderQuery)),
            HandoffKind::SendChannel(message) => self.send_channel(*message),
            HandoffKind::TakeChannel(message) => self.take_channel(*message),
            HandoffKind::SampleQuery => {
                self.hand(FIRST_SHARD, HandoffKind::Samples(self.samples()))
            }
            HandoffKind::Samples(samples) => self.take_samples(samples),
        }
    }

    pub(super) fn hand(&mut self, to: usize, kind: HandoffKind) {
        self.out.handoffs.push((to, Handoff(kind)));
    }

    pub(super) fn hand_to_further_shards(&mut self, kind: &HandoffKind) {
        (1..self.shards.count()).for_each(|shard| self.hand(shard, kind.clone()));
    }

    /// [`Self::take_effects`] of one of several shards.
    pub(super) fn take_shard_effects(&mut self, may_write: bool) -> Effects {
        self.post_disk_use();
        self.react_to_disk();

        // Effects have one round, so new writes wait for the next turn.
        let released = self.further.held.release();
        let mut out = self.collect_effects(may_write && released.is_none());
        if out.fatal.is_some() {
            return out;
        }

        out.leaders.retain(|id| self.owns(*id));
        if self.is_first_shard() {
            self.inform_further_shards(out.metadata.is_some());
            self.speak_for_broker(&mut out);
        } else {
            self.hold_round(&mut out);
            self.leave_to_first_shard(&mut out);
        }
        if released.is_some() {
            out.round = released;
            self.hand(self.shard, HandoffKind::Turn);
        }
        if self.board.stalled_ticks > 0 {
            self.fall_silent(&mut out);
        }

        out.handoffs.append(&mut self.out.handoffs);
        out
    }

    /// Any message tells another broker that all quiescent leaders here still run. While a shard
    /// stalls, its followers wake only if the whole broker is silent.
    fn fall_silent(&self, out: &mut Effects) {
        out.messages.clear();
        out.direct.clear();
        out.asleep.clear();
        if self.is_first_shard() {
            out.announce.clear();
            out.damaged_replicas.clear();
            out.pulse = None;
            out.leaders_hash = None;
            out.disk_full = None;
        }
    }

    /// Posts this shard's condition, and adapts to that of the others.
    pub(super) fn exchange_vitals(&mut self) {
        let now_ms = self.now.mono_ms;
        let was_slow = self.is_slow();
        let vitals = Vitals {
            sync_ms: self.syncs.median_ms(now_ms),
            is_slow: self.syncs.is_slow(),
            has_damaged_store: self.has_damaged_store(self.broker),
            catching_up: self.catch_up.take_activity().into(),
            repairing: (!self.repairs.worklists.is_empty()).into(),
        };
        self.board.exchange(self.shard, self.ticks, vitals);

        let others = self.board.others;
        self.recheck_all |= was_slow != self.is_slow();
        if others.has_damaged_store {
            self.set_store_damage(self.broker, true);
        }

        self.set_balancing(self.balancing.settings);
        self.repairs.share_budget(others.repairing + 1, &self.limits, now_ms);
    }
}

/// The first shard.
impl Node {
    pub(super) fn summarize(&mut self) -> Summary {
        // No other broker tells a lone one that its last changes are not applied yet, and the
        // partitions of other shards may elect themselves before the metadata does.
        let metadata = self.groups.get(&METADATA_GROUP);
        let is_alone = metadata.is_some_and(|group| group.conf().voters == [group.replica().0]);

        self.first.summarized = (self.startup(), self.incarnation());
        Summary {
            meta: self.meta.clone(),
            with_other_readers: std::mem::take(&mut self.first.with_other_readers),
            metadata_round: self.first.metadata_round,
            startup: self.startup(),
            incarnation: self.incarnation(),
            is_outdated: self.is_outdated || is_alone && !self.has_caught_up,
            has_caught_up: self.has_caught_up,
            holds_memory_topics: self.volatile.may_create,
        }
    }

    fn inform_further_shards(&mut self, has_new_metadata: bool) {
        if has_new_metadata {
            self.first.metadata_round = self.rounds.next_id() - 1;
            self.first.unconfirmed_rounds.push_back(self.first.metadata_round);
        }

        let unconfirmed = &mut self.first.unconfirmed_rounds;
        let count = unconfirmed.partition_point(|round| self.rounds.is_synced(*round));
        let confirmed = unconfirmed.drain(..count).next_back();
        if let Some(round) = confirmed {
            self.hand_to_further_shards(&HandoffKind::Confirmed(round));
        }

        if has_new_metadata || self.first.summarized != (self.startup(), self.incarnation()) {
            let summary = Arc::new(self.summarize());
            self.hand_to_further_shards(&HandoffKind::Summary(summary));
        }
    }

    fn speak_for_broker(&mut self, out: &mut Effects) {
        // An older broker would take the end of a claim for a claim.
        out.announce.retain(|claim| !claim.has_ended || self.announces_changes());

        // All shards notice a wrong hash, and all receive the list.
        let queried = &mut self.first.queried;
        out.direct.retain(|(to, message)| {
            if !matches!(message, PeerMessage::LeaderQuery) {
                return true;
            }
            queried.retain(|_, tick| self.ticks - *tick < ANNOUNCE_TICKS / 2);
            let is_new = !queried.contains_key(to);
            queried.entry(*to).or_insert(self.ticks);
            is_new
        });
    }

    fn announce_for_shard(&mut self, list: Vec<LeaderAnnouncement>) {
        for claim in list.iter().filter(|claim| !claim.has_ended) {
            self.controller.set_blocked(claim.group, claim.is_blocked);
            if let Some(epoch) = claim.settled_epoch {
                self.controller.settled(claim.group, epoch);
            }
        }
        self.out.announce.extend(list);
    }

    fn report_for_shard(&mut self, list: Vec<DamagedReplica>) {
        for damaged in &list {
            self.controller.replace(damaged.group, damaged.replica);
        }
        self.out.damaged_replicas.extend(list);
    }
}

/// The further shards.
impl Node {
    pub(super) fn take_summary(&mut self, summary: &Summary) {
        self.further.held.metadata_round = summary.metadata_round;
        self.has_caught_up = summary.has_caught_up;
        self.volatile.may_create = summary.holds_memory_topics;

        let before = std::mem::replace(&mut self.meta, summary.meta.clone());
        self.set_outdated(summary.is_outdated);
        if !Arc::ptr_eq(&before, &self.meta) {
            self.follow_metadata(&before, &summary.with_other_readers);
        }

        let took_part = self.takes_part();
        self.guard.follow(summary.startup, summary.incarnation, self.now.mono_ms);
        if self.takes_part() && !took_part {
            self.further.owes_pulse = true;
            self.take_part();
        }
    }

    fn hold_round(&mut self, out: &mut Effects) {
        if let Some(round) = out.round.take() {
            self.further.held.push(round);
            out.round = self.further.held.release();
        }
    }

    /// Removes the effects that concern the whole broker.
    fn leave_to_first_shard(&mut self, out: &mut Effects) {
        if !out.announce.is_empty() {
            self.hand(FIRST_SHARD, HandoffKind::Announce(std::mem::take(&mut out.announce)));
        }
        if !out.damaged_replicas.is_empty() {
            self.hand(FIRST_SHARD, HandoffKind::Damaged(std::mem::take(&mut out.damaged_replicas)));
        }
        for (to, _) in out.direct.extract_if(.., |(_, m)| matches!(m, PeerMessage::LeaderQuery)) {
            self.hand(FIRST_SHARD, HandoffKind::LeaderQuery(to));
        }

        if !std::mem::take(&mut self.further.owes_pulse) {
            out.pulse = None;
        }
        out.leaders_hash = None;
        out.disk_full = None;
        out.outages = None;
    }
}
