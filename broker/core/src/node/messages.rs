//! Messages of other brokers: each is passed to the part, or to the replica, that it concerns.

use crate::effects::{Alarm, DamagedReplica, Envelope, PeerMessage, Pulse};
use crate::ids::{BrokerId, METADATA_GROUP, RaftGroupId, ReplicaId};
use crate::machine::MachineProfile;
use crate::node::Node;
use crate::node::incarnation::{Incarnation, IncarnationAnswer, IncarnationQuery, Startup};
use crate::replica::Replica;
use raft::eraftpb::{Message, MessageType};

/// Limit of the messages kept for groups that the metadata does not contain yet.
const EARLY_MAX: usize = 256;

impl Node {
    /// Handles a message. `from` is the broker that the connection has proved.
    pub fn peer(&mut self, from: BrokerId, message: PeerMessage) {
        self.liveness.contact(from, self.now.mono_ms, self.ticks);
        match message {
            PeerMessage::Alive => {}
            PeerMessage::Pulse(pulse) => self.take_pulse(from, &pulse),
            PeerMessage::PacedPulse(paced) => self.take_paced_pulse(from, &paced),
            PeerMessage::Incarnation(incarnation) => self.take_incarnation(from, incarnation),
            PeerMessage::IncarnationQuery(query) => self.answer_query(from, query),
            PeerMessage::IncarnationAnswer(answer) => self.take_answer(from, answer),
            PeerMessage::Asleep(_) | PeerMessage::Raft(_) if !self.takes_part() => {}
            PeerMessage::Asleep(list) => {
                for asleep in &list {
                    self.quiescence.announced(
                        &mut self.groups,
                        from,
                        asleep,
                        self.ticks,
                        &mut self.ops,
                    );
                }
            }
            PeerMessage::Raft(envelope) => self.raft_message(from, envelope),
            PeerMessage::Leaders(list) => list.iter().for_each(|a| self.leader_announced(from, a)),
            PeerMessage::LeadersHash(hash) => self.take_leaders_hash(from, hash),
            PeerMessage::LeaderQuery => self.send_leader_list(from),
            PeerMessage::LeaderList(list) => self.take_leader_list(from, list),
            PeerMessage::DamagedReplicas(list) => {
                list.into_iter().for_each(|damaged| self.replica_damaged(damaged));
            }
            PeerMessage::Cleaned(list) => list.iter().for_each(|r| self.take_cleaned(from, r)),
            PeerMessage::Channel(message) => self.take_channel(message),
            PeerMessage::Repair(message) => self.take_repair(from, message),
            PeerMessage::Report(message) => self.take_report(from, message),
            PeerMessage::DiskFull(low) => self.recheck_all |= self.disk.peer_reported(from, low),
        }
    }

    /// Handles the end of the connection from a broker, whose process may have ended.
    pub fn lost_contact(&mut self, with: BrokerId) {
        self.liveness.end_pause(with, self.ticks);
        self.disk.peer_reported(with, false); // it reports again once it is connected
        self.quiescence.wake_with(&mut self.groups, with, 0);

        let salt = self.salt();
        let level = self.meta.feature_level();
        for (id, group) in &mut self.groups {
            group.lost_contact(with, level, salt);
            if !group.raft.raft.msgs.is_empty() {
                self.dirty.insert(*id);
            }
        }
    }

    pub(super) fn take_pulse(&mut self, from: BrokerId, pulse: &Pulse) {
        self.liveness.end_pause(from, self.ticks);
        self.take_incarnation(from, pulse.incarnation);
        self.compare_clocks(from, pulse.log_ms);
        if pulse.slow && !self.syncs.is_slow_at(from) {
            // A broker whose disk hangs cannot send the transfers of its quiescent groups.
            self.quiescence.wake_with(&mut self.groups, from, 0);
        }
        self.syncs.report(from, pulse.sync_ms, pulse.slow, self.now.mono_ms);
        self.set_store_damage(from, pulse.is_damaged);
    }

    fn take_incarnation(&mut self, from: BrokerId, incarnation: Incarnation) {
        self.place_mark(from, incarnation);
        if incarnation != Incarnation::default()
            && self.guard.learn(from, incarnation, &mut self.out)
        {
            self.clocks.forget(from);
            // The process that led these groups has ended.
            self.out.leaders.extend(self.known_leaders.forget(from));
        }
    }

    fn compare_clocks(&mut self, with: BrokerId, log_ms: u64) {
        let is_new = self.clocks.offset_ms(with).is_none();
        self.clocks.add_sample(with, log_ms, self.now.log_ms);
        // Known clocks are compared on a timer, because a comparison visits all brokers.
        if is_new && self.clocks.has_grown_notably() {
            self.find_skew();
        }
    }

    fn answer_query(&mut self, from: BrokerId, query: IncarnationQuery) {
        let rebuild = self.may_rebuild(from);
        let answer = self.guard.answer(from, query, &self.meta, &mut self.out);
        let witnesses = self.witnesses_of(from);
        let answer = IncarnationAnswer { rebuild, witnesses, log_ms: self.now.log_ms, ..answer };
        self.out.direct.push((from, PeerMessage::IncarnationAnswer(answer)));
    }

    /// As metadata leader: returns true if a broker may start without its data, because the others
    /// have all of it.
    fn may_rebuild(&self, broker: BrokerId) -> bool {
        if !self.groups.get(&METADATA_GROUP).is_some_and(Replica::serves) {
            return false;
        }
        let runs =
            |b| b == self.broker || self.has_recent_contact(b) && !self.rolled_back().contains(&b);
        self.group_needing(broker, runs).is_none()
    }

    fn take_answer(&mut self, from: BrokerId, answer: IncarnationAnswer) {
        if !self.guard.awaits(&answer) {
            return;
        }
        self.compare_clocks(from, answer.log_ms);
        if !self.is_first_shard() {
            return;
        }

        let rebuild = answer.rebuild;
        self.guard.add_answer(from, answer, &mut self.out);
        self.check_metadata_age();
        self.guard.decide(&self.meta, self.ticks, &mut self.ops, &mut self.out);
        if let Startup::RolledBack { newest, .. } = self.startup()
            && rebuild
        {
            self.out.start_without_data = Some(newest);
        }
    }

    fn replica_damaged(&mut self, DamagedReplica { group, replica }: DamagedReplica) {
        self.controller.replace(group, replica);
        self.wake(group);
    }

    pub(super) fn raft_message(&mut self, from: BrokerId, envelope: Envelope) {
        let Envelope { group: id, message } = envelope;
        let called = ReplicaId(message.to);
        let profile = self.profile_of(id, called).or_else(|| {
            self.create_called_replica(id, called);
            self.profile_of(id, called)
        });
        if id.0 > self.meta.last_id {
            // The group was just created, and the metadata that names it is in transit, often in
            // the same frame.
            if message.entries.is_empty() && message.msg_type != MessageType::MsgSnapshot {
                if self.early.len() == EARLY_MAX {
                    self.early.pop_front();
                }
                self.early.push_back((from, Envelope { group: id, message }));
            }
            return;
        }
        let Some(profile) = profile.filter(|_| self.may_send(from, id, &message)) else { return };
        if profile.needs_space {
            let admitted = self.disk.admit(&message);
            self.react_to_disk();
            if !admitted {
                return;
            }
        }
        let salt = self.salt();
        let Some(group) = self.groups.get_mut(&id) else { return };
        group.brokers.insert(message.from, from);
        if let Some(committed) = group.committed_beyond(&message) {
            let leads = group.is_leader();
            let (leader, follower) = if leads { (self.broker, from) } else { (from, self.broker) };
            if self.contradicted.insert(id, self.now.mono_ms).is_none() {
                let alarm = Alarm::CommittedLogLost { group: id, leader, follower, committed };
                self.out.alarms.push(alarm);
            }
            return;
        }
        let replica = group.replica();
        match group.step(message, salt) {
            Ok(()) => {
                self.dirty.insert(id);
            }
            Err(error) => self.quarantine(id, replica, error),
        }
    }

    /// Creates the replica `called` if a message to it is the first sign that this broker must have
    /// it: a broker that joins, or whose replica was damaged, learns the id from the group's
    /// leader.
    fn create_called_replica(&mut self, id: RaftGroupId, called: ReplicaId) {
        let held = self.held_replica(id);
        let is_successor = held.is_some_and(|held| {
            let mine = self.meta.assignment(id).and_then(|a| a.replica_on(self.broker));
            mine.is_some_and(|mine| mine.id == called.0 && called > held)
        });
        let is_new = !self.groups.contains_key(&id) && held.is_none_or(|held| held < called);
        if id == METADATA_GROUP && (is_new || is_successor) {
            self.destroy(id);
            self.create_metadata_replica(called, None);
        } else if is_successor && held != Some(ReplicaId(0)) {
            // The leader has read its whole log, and has a majority without this replica.
            self.destroy(id);
            self.create_group(id, called, None);
        }
    }

    /// Profile of a replica; `None` unless it is open here.
    fn profile_of(&self, id: RaftGroupId, replica: ReplicaId) -> Option<MachineProfile> {
        self.groups.get(&id).filter(|group| group.replica() == replica).map(Replica::profile)
    }

    /// Returns true if the sender of a message may be the replica that it claims to be.
    fn may_send(&self, from: BrokerId, id: RaftGroupId, message: &Message) -> bool {
        let Some(assignment) = self.meta.assignment(id) else { return true };
        match assignment.broker_of(ReplicaId(message.from)) {
            Some(broker) => broker == from,
            // The metadata here may be too old to contain the leader of the metadata group.
            None => id == METADATA_GROUP,
        }
    }
}
