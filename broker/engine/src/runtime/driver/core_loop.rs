//! Passes events to the core, and executes its effects.

use super::event_log::{EventLog, log_lost_contact};
use super::event_text::EventText;
use super::requests::{AckTo, Append, Event, PendingRequest, Stopping};
use crate::metrics::Metrics;
use crate::runtime::exit::{fail_stop, too_old};
use crate::runtime::view::BrokerView;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::thread::JoinHandle;
use std::time::Instant;
use weir_core::effects::{Effects, Fetch, ReplicaEvent, Round};
use weir_core::ids::Ticket;
use weir_core::node::Node;
use weir_core::repair::reads::RepairRead;
use weir_core::replica::Replica;
use weir_core::shards::{FIRST_SHARD, Handoff};
use weir_core::storage::{Store, WriteOp};

/// Limit of a round that is written inline, in bytes.
const ROUND_BYTES_MAX: usize = 64 << 10;

/// Sends the messages of one shard to peers.
pub trait PeerSender: Send + 'static {
    /// Queues messages for other brokers, and drops those that do not fit, as a network may do.
    fn send(&mut self, effects: &mut Effects);
}

/// A shard of the core with its connections.
pub(super) struct CoreLoop {
    pub(super) node: Node,
    pub(super) store: Arc<dyn Store>,
    pub(super) view: Arc<BrokerView>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) busy_seconds: prometheus::Counter,
    pub(super) peers: Box<dyn PeerSender>,
    pub(super) disk: Disk,
    pub(super) waiting: HashMap<Ticket, PendingRequest>,
    pub(super) event_log: EventLog,
    pub(super) last_ticket: u64,
    pub(super) stop: Option<Arc<Stopping>>,
    /// Set from a pause until the gate admits the shard.
    pub(super) held_since: Option<Instant>,
}

impl CoreLoop {
    /// Writes checkpoints, then ends the disk threads.
    pub(super) fn end(mut self, disk_thread: JoinHandle<()>) {
        self.event_log.flush();
        self.node.checkpoint_all();
        if let Some(round) = self.node.take_effects().round {
            let _ = self.disk.rounds.send(round);
        }
        drop(self.disk);
        let _ = disk_thread.join();
        drop(self.stop);
    }

    pub(super) fn handle(&mut self, event: Event, ticket: Ticket) {
        let node = &mut self.node;
        match event {
            Event::Peer(from, messages) => messages.into_iter().for_each(|m| node.peer(from, m)),
            Event::LostContact(with) => {
                if node.shard() == FIRST_SHARD {
                    log_lost_contact(EventText::of(node), with, &self.metrics.log_limiter);
                }
                node.lost_contact(with);
            }
            Event::Handoff(handoff) => node.take_handoff(*handoff),
            Event::Append(Append { group, data, header, to, permit }) => {
                self.waiting.insert(ticket, PendingRequest::Append(group, to, permit));
                node.publish(ticket, group, data, &header);
            }
            Event::Control(at, record, to) => {
                if node.group(at.group).is_none_or(|g| g.term() != at.term) {
                    return drop(to.send(Err(self.view.not_leader(at.group))));
                }
                self.waiting.insert(ticket, PendingRequest::Control(at.group, to));
                node.control(ticket, at.group, &record);
            }
            Event::DeleteRecords(group, offset, to) => {
                self.waiting.insert(ticket, PendingRequest::Control(group, to));
                node.delete_records(ticket, group, offset);
            }
            Event::Restore(group, part, to) => {
                let (part, permit) = *part;
                let pending = PendingRequest::Append(group, AckTo::Promise(to), permit);
                self.waiting.insert(ticket, pending);
                node.restore(ticket, group, part);
            }
            Event::Seal { group, holder, copied_end, to } => {
                self.waiting.insert(ticket, PendingRequest::Control(group, to));
                node.seal(ticket, group, holder, copied_end);
            }
            Event::Command(mut command, to) => {
                self.waiting.insert(ticket, PendingRequest::Command(to));
                node.place_and_propose(ticket, &mut command);
            }
            Event::Coordinate(at, request, to) => {
                let (group, request, turn) = *request;
                self.waiting.insert(ticket, PendingRequest::Coordinate(at, to));
                let proposed = |node: &Node| node.group(at).map_or(0, Replica::uncommitted_bytes);
                let coordinate = || {
                    let before = proposed(node);
                    node.coordinate(ticket, at, &group, request);
                    proposed(node).saturating_sub(before)
                };
                match turn {
                    Some(turn) => turn.write(coordinate),
                    None => _ = coordinate(),
                }
            }
            Event::Transact(at, request, to) => {
                let (name, call) = *request;
                self.waiting.insert(ticket, PendingRequest::Transact(at, to));
                node.transact(ticket, at, &name, call);
            }
            Event::Written(round) => node.written(round),
            Event::Synced(round) => {
                self.disk.synced = round;
                node.synced(round);
            }
            Event::Fetched(fetch, read) => {
                let bytes = read.iter().flatten().map(|entry| entry.data.len() as u64).sum();
                self.metrics.store.catch_up_bytes.inc_by(bytes);
                node.fetched(fetch, read);
            }
            Event::RepairRead(outcome) => node.repair_read(*outcome),
            Event::Damage(group, error) => node.found_damage(group, error),
            Event::DiskSpace(space, bytes_max, stored) => node.set_disk(space, bytes_max, stored),
            Event::Resign => node.resign(),
            Event::Transfer(group, to) => node.transfer_leadership(group, to),
            Event::Inspect(read) => read(node),
            Event::Pause => self.held_since = Some(Instant::now()),
            Event::Stop(stopped) => self.stop = Some(stopped),
        }
    }

    /// Executes the core's effects. Returns true if a round was written inline.
    pub(super) fn execute_effects(
        &mut self,
        hand_off: impl Fn(&mut Vec<(usize, Handoff)>),
    ) -> bool {
        let mut effects = self.node.take_effects();
        if let Some(unsupported) = effects.fatal {
            too_old(unsupported);
        }
        let mut written = None;
        if let Some(round) = effects.round.take() {
            if self.try_write_inline(&round) {
                written = Some(round.id);
            } else {
                self.disk.handed = round.id;
                let _ = self.disk.rounds.send(round);
            }
        }
        for fetch in effects.fetches.drain(..) {
            let _ = self.disk.reads.send(Read::CatchUp(fetch));
        }
        for read in effects.repair_reads.drain(..) {
            let _ = self.disk.reads.send(Read::Repair(read));
        }
        for damage in effects.damage.drain(..) {
            self.metrics.damaged(&damage);
        }
        for event in &effects.transactions {
            self.metrics.count_transaction(event, self.node.metadata());
        }
        for (group, event) in &effects.events {
            let text = EventText::of(&self.node);
            if let ReplicaEvent::MemberEvicted(eviction) = event {
                if self.metrics.log_limiter.admit_burst("removed member", None, &eviction.group) {
                    tracing::warn!("{}", text.sentence(event));
                }
            } else {
                self.event_log.record(text, *group, event, self.view.now().mono_ms);
            }
        }
        for alarm in effects.alarms.drain(..) {
            self.metrics.alarm(&alarm);
            tracing::error!("{alarm}");
        }
        if effects.startup.is_some() || effects.rolled_back.is_some() {
            self.view.set_startup(effects.startup, effects.rolled_back.take());
        }
        if let Some(outages) = effects.outages.take() {
            self.event_log.set_outages(EventText::of(&self.node), &outages);
            self.view.set_outages(outages);
        }
        for (group, limit) in effects.paces.drain(..) {
            let partition = EventText::of(&self.node).group(group);
            tracing::info!(partition, bytes_per_second = limit, "changed the publish rate limit");
            self.view.set_pace(group, limit, self.view.now().mono_ms);
        }
        for group in effects.opened.drain(..) {
            self.view.set_partition(group, self.node.group(group).map(Replica::log));
        }
        for (group, offset) in effects.advanced.drain(..) {
            self.view.advanced(group, offset);
        }
        for group in effects.leaders.drain(..) {
            let leader = self.node.leader_of(group);
            // another leader may have announced itself in a newer term
            let own = self
                .node
                .group(group)
                .filter(|_| leader.is_some_and(|(_, b)| b == self.view.broker));
            let serving = own.filter(|g| g.serves()).map(Replica::term);
            tracing::debug!(%group, ?leader, ?serving, "the known leader changed");
            if serving.is_some() && !self.view.serves(group) {
                self.metrics.leader_changes.inc();
            }
            self.view.set_leader(group, leader, serving);
        }
        if effects.metadata.take().is_some() {
            self.publish_metadata(|| hand_off(&mut effects.handoffs));
        } else if !effects.handoffs.is_empty() {
            hand_off(&mut effects.handoffs);
        }
        self.metrics.zones.replicated(self.node.metadata(), self.view.broker, &effects.messages);
        self.peers.send(&mut effects);
        for (ticket, reply) in effects.replies {
            if let Some(waiting) = self.waiting.remove(&ticket) {
                self.respond(waiting, reply);
            }
        }
        let Some(round) = written else { return false };
        self.node.written(round);
        self.node.synced(round);
        true
    }

    /// Gives new metadata to the view and to the other shards at one moment. So a shard never
    /// handles a request with older metadata than its caller has seen, and nobody finds the
    /// results of a shard before the metadata that they follow from.
    fn publish_metadata(&self, tell_shards: impl FnOnce()) {
        let node = &self.node;
        let metadata = node.metadata().clone();
        self.view.set_metadata_with(
            metadata,
            node.has_outdated_metadata(),
            node.has_current_metadata(),
            tell_shards,
        );
    }

    /// Writes a round inline if it needs no sync, is small, no other round is pending, and the
    /// store does not block. Returns true if it was written.
    fn try_write_inline(&self, round: &Round) -> bool {
        let bytes = |op: &WriteOp| match op {
            WriteOp::Append { entries, .. } => entries.iter().map(|e| e.data.len()).sum(),
            _ => 0,
        };
        let apart = self.disk.handed == self.disk.synced;
        if round.sync || !apart || round.ops.iter().map(bytes).sum::<usize>() > ROUND_BYTES_MAX {
            return false;
        }
        self.store
            .try_write(&round.ops)
            .unwrap_or_else(|error| fail_stop(&format!("a write failed: {error}")))
    }
}

/// Work of the thread that reads old entries.
pub(super) enum Read {
    CatchUp(Fetch),
    Repair(RepairRead),
}

/// Channels to the threads that access the disk.
pub(super) struct Disk {
    pub(super) rounds: Sender<Round>,
    pub(super) reads: Sender<Read>,
    /// the newest round sent to the disk thread, and the newest that it has synced
    pub(super) handed: u64,
    pub(super) synced: u64,
}
