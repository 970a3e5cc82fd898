//! Lanes of the ordered modes. The messages of a lane are delivered in order, to one consumer at a
//! time. A lane contains all messages of the partition, or those of one key.
//!
//! A lane with a ready message is in the queue of the consumer that receives it. The ticket of the
//! lane identifies this entry. To remove a lane from a queue, only its ticket is changed, so that
//! no queue is searched.

use super::consumers::{ConsumerId, Consumers};
use std::collections::{BTreeSet, HashMap};

/// Limit of the entries in a consumer's queue, in addition to twice the number of lanes. Beyond it,
/// outdated entries are removed.
const OUTDATED_ENTRIES_MAX: usize = 64;

/// Messages that are delivered in order.
#[derive(Debug, Default)]
struct Lane {
    /// Offsets of ready messages.
    ready: BTreeSet<u64>,
    /// Offsets of messages that wait for the end of their backoff.
    waiting: BTreeSet<u64>,
    /// Number of leased messages.
    leased: u32,
    /// The consumer that holds the leased messages.
    holder: ConsumerId,
    /// Ticket of the entry in a consumer's queue; 0 if the lane is not queued.
    ticket: u64,
}

/// All lanes with messages that are ready, waiting or leased.
#[derive(Debug, Default)]
pub(super) struct Lanes {
    by_id: HashMap<u64, Lane>,
    last_ticket: u64,
}

impl Lanes {
    /// Adds a ready message to its lane.
    pub(super) fn add_ready(&mut self, id: u64, offset: u64) {
        self.by_id.entry(id).or_default().ready.insert(offset);
    }

    /// Number of ready messages in a lane.
    pub(super) fn ready(&self, id: u64) -> u64 {
        self.by_id.get(&id).map_or(0, |lane| lane.ready.len() as u64)
    }

    /// Adds a waiting message to its lane, which exists unless the mode is shared.
    pub(super) fn add_waiting(&mut self, id: u64, offset: u64) {
        if let Some(lane) = self.by_id.get_mut(&id) {
            lane.waiting.insert(offset);
        }
    }

    /// Returns true if an earlier message of a lane is waiting or reserved.
    pub(super) fn waits_before(&self, id: u64, offset: u64) -> bool {
        let first = self.by_id.get(&id).and_then(|lane| lane.waiting.first());
        first.is_some_and(|first| *first < offset)
    }

    /// Removes a ready or waiting message from its lane.
    pub(super) fn remove(&mut self, id: u64, offset: u64) {
        if let Some(lane) = self.by_id.get_mut(&id)
            && !lane.waiting.remove(&offset)
        {
            lane.ready.remove(&offset);
        }
    }

    /// Removes the first ready message of a lane, to lease it to `consumer`. Returns `None` if the
    /// ticket is outdated.
    pub(super) fn take_first(&mut self, id: u64, ticket: u64, consumer: ConsumerId) -> Option<u64> {
        let lane = self.by_id.get_mut(&id).filter(|lane| lane.ticket == ticket)?;
        lane.ticket = 0;
        let offset = lane.ready.pop_first()?;
        lane.leased += 1;
        lane.holder = consumer;
        Some(offset)
    }

    /// The message to which an entry in the queue of a consumer leads.
    pub(super) fn first(&self, id: u64, ticket: u64) -> Option<u64> {
        self.by_id.get(&id).filter(|lane| lane.ticket == ticket)?.ready.first().copied()
    }

    /// Counts a message that is no longer leased.
    pub(super) fn end_lease(&mut self, id: u64) {
        if let Some(lane) = self.by_id.get_mut(&id) {
            lane.leased -= 1;
        }
    }

    /// Adds a lane to the queue of the consumer that may receive its next message, unless it is
    /// queued already.
    pub(super) fn enqueue(&mut self, id: u64, consumers: &mut Consumers) {
        let Some(lane) = self.by_id.get_mut(&id) else { return };
        let Some(first) = lane.ready.first() else { return };
        // a waiting message delays the later ones of its lane
        let is_blocked = lane.waiting.first().is_some_and(|waiting| waiting < first);
        if lane.ticket > 0 || is_blocked {
            return;
        }
        let Some(owner) = consumers.owner_of(id) else { return };
        if lane.leased > 0 && lane.holder != owner {
            return; // the lane moves when its former consumer holds no message of it any more
        }
        if lane.leased > 0 && consumers.get(owner).is_some_and(|consumer| consumer.one_per_lane) {
            return;
        }
        self.last_ticket += 1;
        lane.ticket = self.last_ticket;
        let queue = &mut consumers.get_mut(owner).expect("the owner is attached").lanes;
        queue.push_back((id, self.last_ticket));
        if queue.len() > 2 * self.by_id.len() + OUTDATED_ENTRIES_MAX {
            let lanes = &self.by_id;
            queue.retain(|(id, ticket)| lanes.get(id).is_some_and(|lane| lane.ticket == *ticket));
        }
    }

    /// Queues a lane again after a change of its messages, or removes it if it is empty.
    pub(super) fn update(&mut self, id: u64, consumers: &mut Consumers) {
        let Some(lane) = self.by_id.get_mut(&id) else { return };
        if lane.ready.is_empty() && lane.waiting.is_empty() && lane.leased == 0 {
            self.by_id.remove(&id);
        } else {
            // the consumer in whose queue it is may not be its owner any more
            lane.ticket = 0;
            self.enqueue(id, consumers);
        }
    }

    /// Distributes all lanes after a change of the consumers, in the order of their first ready
    /// messages.
    pub(super) fn reassign(&mut self, consumers: &mut Consumers) {
        consumers.clear_lanes();
        let first = |(id, lane): (&u64, &Lane)| lane.ready.first().map(|first| (*first, *id));
        let mut ids: Vec<(u64, u64)> = self.by_id.iter().filter_map(first).collect();
        self.by_id.values_mut().for_each(|lane| lane.ticket = 0);
        ids.sort_unstable();
        ids.into_iter().for_each(|(_, id)| self.enqueue(id, consumers));
    }
}
