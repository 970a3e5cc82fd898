//! Requests about transactions, and the [channels](crate::machine::channel) between the leaders of their
//! coordinators and participants.

use crate::effects::{HandoffKind, PeerMessage, Refusal, ReplicaEvent};
use crate::entry::ENTRY_BYTES_MORE;
use crate::features::{LEVEL_SAFEGUARDS, LEVEL_TRANSACTIONS};
use crate::ids::{RaftGroupId, Ticket};
use crate::machine::channel::{ChannelMessage, Content, Pressure, Settled, Source, Steps};
use crate::machine::coordinator::transactions::TransactionTable;
use crate::machine::coordinator::transactions::requests::{
    TransactionCall, TransactionCounts, TransactionSummary,
};
use crate::node::Node;
use crate::node::shards::receiving_participant;
use crate::replica::Outbox;

/// Limit of the ranges in a report of acknowledged messages.
const SETTLED_RANGES_MAX: usize = 256;

impl Node {
    /// Passes a request about the transaction with a name to its coordinator `id`.
    pub fn transact(
        &mut self,
        ticket: Ticket,
        id: RaftGroupId,
        name: &str,
        mut call: TransactionCall,
    ) {
        if self.meta.refuses_clients() && !call.only_reads() {
            return self.refuse_as_standby(ticket);
        }

        let now = self.stamped_now();
        let seed = self.seed;
        let level = self.meta.feature_level();
        if level < LEVEL_SAFEGUARDS {
            call.remove_author();
        }

        let refusal = if level < LEVEL_TRANSACTIONS {
            Some(Refusal::FeatureNotEnabled { level: level.number() })
        } else {
            call.needs_space().then(|| self.refuse_for_space(id)).flatten()
        };
        self.with_group(ticket, id, |replica| match refusal {
            Some(refusal) => Err(refusal),
            None => replica.transact(ticket, name, call, now, seed),
        });
    }

    /// Returns the applied transactions of a coordinator that this broker serves.
    pub fn served_transactions(&self, id: RaftGroupId) -> Option<&TransactionTable> {
        let replica = self.groups.get(&id).filter(|replica| replica.serves())?;
        Some(&replica.machine().coordinator()?.transactions)
    }

    /// Aborts an open transaction of a Kafka producer at its coordinator `id`, unless it has ended
    /// since it was read.
    pub fn abort_if_open(&mut self, id: RaftGroupId, open: TransactionSummary) {
        let now = self.stamped_now();
        let Some(replica) = self.groups.get_mut(&id) else { return };
        replica.run_coordinator(now, self.seed, |leader, _| {
            leader.transactions.abort_if_open(&open.name, open.head, now);
        });
        self.dirty.insert(id);
    }

    /// Counts the transactions of the coordinators and partitions that this broker leads.
    pub fn transaction_counts(&self) -> TransactionCounts {
        let mut counts = TransactionCounts::default();
        let tables = self.meta.coordinators().filter_map(|id| self.served_transactions(id));
        tables.for_each(|table| table.count(&mut counts));
        let led = self.groups.values().filter(|g| g.serves());
        for state in led.filter_map(|g| g.machine().partition()) {
            counts.reservations += state.transactions.reservations().count() as u64;
            counts.held_offsets += state.next_offset - state.stable_offset();
        }
        counts
    }

    /// Tells a partition that stores batches of a source which messages of it are acknowledged.
    pub fn report_settled(&mut self, source: Source, target: RaftGroupId) {
        let from = RaftGroupId(source.group);
        let state = self.groups.get(&from).and_then(|group| group.machine().partition());
        let cursor = state.and_then(|state| state.cursors.get(source.subscription));
        let Some(cursor) = cursor.filter(|cursor| cursor.seeks() == source.seeks) else { return };
        let above = cursor.acked_ranges().map(|range| (range.start, range.end));
        let offsets = above.take(SETTLED_RANGES_MAX).chain([(0, cursor.position())]).collect();
        let content = Some(Content::Settled(Settled { source, offsets }));
        let messages = vec![ChannelMessage { source: 0, target: target.0, content }];
        self.send_outbox(from, Outbox { messages, ..Default::default() });
    }

    /// Lets the partitions led here ask about reservations that remain.
    pub(super) fn doubt_reservations(&mut self) {
        for (id, group) in &mut self.groups {
            if group.doubt_reservations() {
                self.dirty.insert(*id);
            }
        }
    }

    /// Sends the messages of replica `from` to the leaders of their groups. Without a leader they
    /// are dropped, as the network might drop them.
    pub(super) fn send_outbox(&mut self, from: RaftGroupId, outbox: Outbox) {
        let Outbox { messages, events, evictions } = outbox;
        self.out.transactions.extend(events);
        for eviction in evictions {
            self.out.events.push((from, ReplicaEvent::MemberEvicted(Box::new(eviction))));
        }

        for mut message in messages {
            if matches!(message.content, Some(Content::Steps(_))) {
                let Some(source) = self.meta.coordinators().position(|id| id == from) else {
                    continue;
                };
                message.source = source as u32;
            }
            self.send_channel(message);
        }
    }

    pub(super) fn send_channel(&mut self, message: ChannelMessage) {
        let Some(id) = self.receiver_of(&message) else { return };
        if !self.owns(id) {
            return self.hand(self.shards.of(id), HandoffKind::SendChannel(Box::new(message)));
        }

        match self.leader_of(id) {
            Some((_, leader)) if leader == self.broker => self.take_channel(message),
            Some((_, leader)) => self.out.direct.push((leader, PeerMessage::Channel(message))),
            None => {}
        }
    }

    fn receiver_of(&self, message: &ChannelMessage) -> Option<RaftGroupId> {
        message.content.as_ref()?;
        receiving_participant(message)
            .or_else(|| self.meta.coordinators().nth(message.source as usize))
    }

    /// Handles a message for a group that is led here, and drops any other.
    pub(super) fn take_channel(&mut self, message: ChannelMessage) {
        let Some(id) = self.receiver_of(&message).filter(|_| self.takes_part()) else { return };
        if !self.owns(id) {
            return self.hand(self.shards.of(id), HandoffKind::TakeChannel(Box::new(message)));
        }

        let ChannelMessage { source, target, content } = message;
        let now = self.stamped_now();
        let seed = self.seed;
        let pressure = matches!(content, Some(Content::Steps(_))).then(|| self.pressure(id));
        let Some(replica) = self.groups.get_mut(&id).filter(|g| g.is_leader()) else { return };
        self.dirty.insert(id);
        match content {
            Some(Content::Steps(_) | Content::Settled(_)) if !self.disk.accepts_control() => {}
            Some(Content::Settled(settled)) => replica.take_settled(settled, now.log_ms),
            Some(Content::Steps(steps)) if replica.machine().partition().is_some() => {
                let pressure = pressure.unwrap_or(Pressure::None);
                // The transactions are committed, so their batches may use a part of the reserve.
                let has_space = !self.disk.is_full();
                let level = self.meta.feature_level();
                let bytes =
                    replica.take_steps(source, steps, pressure, has_space, level, now.log_ms);
                if bytes > 0 {
                    self.disk.admit_bytes(bytes as u64 + ENTRY_BYTES_MORE);
                    self.catch_up.published(bytes as u64);
                    self.react_to_disk();
                }
            }
            Some(Content::Steps(Steps { steps, .. })) => {
                replica.take_group_steps(source, steps, now, seed);
            }
            Some(Content::Emptied(report)) => {
                if let Some(emptying) = self.cleaner.emptying.get_mut(&id) {
                    emptying.record_report(replica, report.replica, report.offset);
                }
            }
            Some(Content::Receipt(receipt)) => replica.run_coordinator(now, seed, |leader, _| {
                leader.transactions.received(target, receipt, now);
            }),
            Some(Content::Doubt(attempt)) => replica.run_coordinator(now, seed, |leader, _| {
                leader.transactions.doubted(target, attempt, now);
            }),
            None => {}
        }
    }

    fn pressure(&self, id: RaftGroupId) -> Pressure {
        if self.refuse_for_space(id).is_some() {
            Pressure::Disk
        } else if self.refuse_for_backlog(id, None, 0).is_some() {
            Pressure::Backlog
        } else {
            Pressure::None
        }
    }
}
