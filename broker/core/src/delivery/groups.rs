//! Message groups: the lanes of keys in [`Mode::Shared`](super::Mode::Shared).
//!
//! A group *offers* only its oldest ready message to the pool, or for a selector the oldest one that
//! it selects. The consumer that takes the offer becomes the group's *owner*. A hash cannot choose
//! the owner, because that consumer may never ask for a message, or select none.
//!
//! A returned message ends no other lease. The protocols of queues cannot recall prefetched
//! messages, so their consumer would process them twice.

use super::consumers::ConsumerId;
use super::ranking::Ranking;
use super::window::{Slot, State};
use std::collections::{BTreeMap, BTreeSet};

/// Limit of the groups without messages whose owners are remembered. They take about 2 MB.
pub(super) const IDLE_GROUPS_MAX: usize = 10_000;

/// The consumers to which a message is offered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Audience {
    /// All consumers without a selector.
    Anyone,
    /// One consumer, unless it has a selector.
    Owner(ConsumerId),
    /// One consumer with a selector.
    Selector(ConsumerId),
}

/// The only consumer that receives the messages of a group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Owner {
    pub(super) id: ConsumerId,
    /// Whether it keeps the group while it holds no message of it.
    pub(super) is_sticky: bool,
    /// Whether it holds at most one message of the group.
    pub(super) one_per_lane: bool,
}

#[derive(Debug, Default)]
struct Group {
    /// Rank of each ready message, by offset.
    ready: BTreeMap<u64, u8>,
    /// The ready messages that each selector selects. No set is empty.
    selected: BTreeMap<ConsumerId, BTreeSet<u64>>,
    /// Offsets of the messages that wait for the end of their backoff.
    waiting: BTreeSet<u64>,
    /// Number of the leased and the reserved messages.
    held: u32,
    owner: Option<Owner>,
    /// Its key in [`Groups::idle`]; 0 while it has messages.
    idle_ticket: u64,
}

impl Group {
    /// Returns true if nobody may receive the message at an offset now.
    fn is_blocked(&self, offset: u64) -> bool {
        // A reservation from an earlier leader holds a message without an owner.
        let is_busy = self.held > 0 && self.owner.is_none_or(|owner| owner.one_per_lane);
        is_busy || self.waiting.first().is_some_and(|waiting| *waiting < offset)
    }

    fn is_open_to(&self, id: ConsumerId) -> bool {
        self.owner.is_none_or(|owner| owner.id == id)
    }

    /// Audience, rank and offset of each message that may be delivered next.
    fn offers(&self) -> impl Iterator<Item = (Audience, u8, u64)> {
        let audience = self.owner.map_or(Audience::Anyone, |owner| Audience::Owner(owner.id));
        let oldest = self.ready.first_key_value().map(|(offset, _)| (audience, *offset));

        let selectors = self.selected.iter().filter(|(id, _)| self.is_open_to(**id));
        selectors
            .filter_map(|(id, offsets)| Some((Audience::Selector(*id), *offsets.first()?)))
            .chain(oldest)
            .filter(|(_, offset)| !self.is_blocked(*offset))
            .map(|(audience, offset)| (audience, self.ready[&offset], offset))
    }

    fn remove(&mut self, slot: Slot) {
        match slot.state {
            State::Ready => {
                self.ready.remove(&slot.offset);
                self.selected.retain(|_, offsets| {
                    offsets.remove(&slot.offset);
                    !offsets.is_empty()
                });
            }
            State::Waiting { .. } => _ = self.waiting.remove(&slot.offset),
            State::Leased { .. } | State::Reserved => self.held -= 1,
            State::Finished => {}
        }
    }

    fn insert(&mut self, slot: Slot, selectors: impl Iterator<Item = ConsumerId>) {
        match slot.state {
            State::Ready => {
                self.ready.insert(slot.offset, slot.rank);
                for id in selectors {
                    self.selected.entry(id).or_default().insert(slot.offset);
                }
            }
            State::Waiting { .. } => _ = self.waiting.insert(slot.offset),
            State::Leased { .. } | State::Reserved => self.held += 1,
            State::Finished => {}
        }
    }
}

/// The groups that have an owner, or messages in the window.
#[derive(Debug, Default)]
pub(super) struct Groups {
    by_lane: BTreeMap<u64, Group>,
    /// The offers of all groups. No ranking is empty.
    offers: BTreeMap<Audience, Ranking>,
    /// Lanes of the groups without messages, in the order in which they became empty.
    idle: BTreeMap<u64, u64>,
    last_ticket: u64,
    ready: u64,
}

impl Groups {
    /// Number of the ready messages of all groups.
    pub(super) fn ready(&self) -> u64 {
        self.ready
    }

    pub(super) fn ready_in(&self, lane: u64) -> u64 {
        self.by_lane.get(&lane).map_or(0, |group| group.ready.len() as u64)
    }

    pub(super) fn has_offers(&self) -> bool {
        !self.offers.is_empty()
    }

    pub(super) fn offers_to(&self, audience: Audience) -> Option<&Ranking> {
        self.offers.get(&audience)
    }

    /// Returns true if another consumer holds messages of a group.
    pub(super) fn is_held_by_other(&self, lane: u64, id: ConsumerId) -> bool {
        self.by_lane.get(&lane).is_some_and(|group| group.held > 0 && !group.is_open_to(id))
    }

    /// Returns false if a group would not offer a parked message next, even if a consumer selects it.
    pub(super) fn would_offer(&self, lane: u64, offset: u64, id: ConsumerId) -> bool {
        self.by_lane.get(&lane).is_none_or(|group| {
            group.is_open_to(id) && !group.is_blocked(offset) && !group.selected.contains_key(&id)
        })
    }

    /// Changes the state of a message. From ready to ready, this adds the message, or updates its
    /// rank and its selectors.
    pub(super) fn set_state(
        &mut self,
        slot: Slot,
        state: State,
        owner: Option<Owner>,
        selectors: impl Iterator<Item = ConsumerId>,
    ) {
        self.change(slot.lane, |group| {
            group.remove(slot);
            group.insert(Slot { state, ..slot }, selectors);
            group.owner = owner.or(group.owner);
        });
    }

    /// Frees the groups of a consumer, each as soon as the consumer holds no message of it.
    pub(super) fn release(&mut self, id: ConsumerId) {
        for lane in self.lanes_with(|group| group.owner.is_some_and(|owner| owner.id == id)) {
            self.change(lane, |group| {
                group.owner = group.owner.map(|owner| Owner { is_sticky: false, ..owner });
            });
        }
    }

    pub(super) fn forget_selector(&mut self, id: ConsumerId) {
        for lane in self.lanes_with(|group| group.selected.contains_key(&id)) {
            self.change(lane, |group| _ = group.selected.remove(&id));
        }
    }

    fn lanes_with(&self, is_chosen: impl Fn(&Group) -> bool) -> Vec<u64> {
        self.by_lane.iter().filter(|(_, group)| is_chosen(group)).map(|(lane, _)| *lane).collect()
    }

    /// Every change of a group passes through here, so that its offers follow it.
    fn change(&mut self, lane: u64, apply: impl FnOnce(&mut Group)) {
        let group = self.by_lane.entry(lane).or_default();
        self.idle.remove(&std::mem::take(&mut group.idle_ticket));
        self.ready -= group.ready.len() as u64;
        for (audience, rank, offset) in group.offers() {
            let ranking = self.offers.get_mut(&audience).expect("each offer is ranked");
            ranking.remove(rank, offset);
            if ranking.len() == 0 {
                self.offers.remove(&audience);
            }
        }

        apply(group);
        group.owner = group.owner.filter(|owner| owner.is_sticky || group.held > 0);

        self.ready += group.ready.len() as u64;
        for (audience, rank, offset) in group.offers() {
            self.offers.entry(audience).or_insert_with(|| Ranking::new(true)).insert(rank, offset);
        }
        if group.held == 0 && group.ready.is_empty() && group.waiting.is_empty() {
            self.retire(lane);
        }
    }

    /// Keeps only the owner of a group without messages.
    fn retire(&mut self, lane: u64) {
        let owner = self.by_lane.remove(&lane).and_then(|group| group.owner);
        if owner.is_none() {
            return;
        }

        self.last_ticket += 1;
        self.idle.insert(self.last_ticket, lane);
        self.by_lane
            .insert(lane, Group { owner, idle_ticket: self.last_ticket, ..Group::default() });

        if self.idle.len() > IDLE_GROUPS_MAX
            && let Some((_, oldest)) = self.idle.pop_first()
        {
            self.by_lane.remove(&oldest);
        }
    }
}
