//! Pool of the ready messages in [`Mode::Shared`](super::Mode::Shared). They are delivered by
//! priority and then by age. A consumer with a selector has a pool of its own, with the ready
//! messages that it wants. Of each message group, only the next message competes with the others.

use super::consumers::ConsumerId;
use super::groups::{Audience, Groups, Owner};
use super::ranking::Ranking;
use super::window::{Slot, State};
use roaring::RoaringTreemap;
use std::collections::BTreeMap;

/// What is known about the selector of one consumer.
#[derive(Debug)]
pub(super) struct Choice {
    /// Offset from which messages are not judged yet.
    pub(super) unjudged_from: u64,
    /// Earlier messages that are not judged, because they were parked.
    pub(super) unparked: RoaringTreemap,
    /// The messages that it selects and that are not finished, in any state.
    wanted: RoaringTreemap,
    ready: Ranking,
}

impl Choice {
    fn new(priorities: bool) -> Self {
        Self {
            unjudged_from: 0,
            unparked: RoaringTreemap::new(),
            wanted: RoaringTreemap::new(),
            ready: Ranking::new(priorities),
        }
    }

    /// Adds a selected message, with its rank if it is ready and in no group.
    pub(super) fn want(&mut self, offset: u64, ready_rank: Option<u8>) {
        self.wanted.insert(offset);
        ready_rank.into_iter().for_each(|rank| self.ready.insert(rank, offset));
    }
}

/// The ready messages, and which consumers may receive them.
#[derive(Debug)]
pub(super) struct Pool {
    /// The messages without a group.
    all: Ranking,
    pub(super) groups: Groups,
    pub(super) choices: BTreeMap<ConsumerId, Choice>,
}

impl Pool {
    pub(super) fn new(priorities: bool) -> Self {
        Self { all: Ranking::new(priorities), groups: Groups::default(), choices: BTreeMap::new() }
    }

    pub(super) fn set_priorities(&mut self, priorities: bool) {
        self.all.set_priorities(priorities);
        self.choices.values_mut().for_each(|choice| choice.ready.set_priorities(priorities));
    }

    /// Gives a consumer a choice in which nothing is judged.
    pub(super) fn begin_choice(&mut self, id: ConsumerId) {
        self.end_choice(id);
        self.choices.insert(id, Choice::new(self.all.has_priorities()));
    }

    pub(super) fn end_choice(&mut self, id: ConsumerId) {
        if self.choices.remove(&id).is_some() {
            self.groups.forget_selector(id);
        }
    }

    /// Passes the next state of a grouped message to its group. A lease comes with its `owner`.
    pub(super) fn regroup(&mut self, slot: Slot, state: State, owner: Option<Owner>) {
        let selecting =
            self.choices.iter().filter(|(_, choice)| choice.wanted.contains(slot.offset));
        self.groups.set_state(slot, state, owner, selecting.map(|(id, _)| *id));
    }

    pub(super) fn insert(&mut self, rank: u8, offset: u64) {
        self.all.insert(rank, offset);
        for choice in self.choices.values_mut().filter(|choice| choice.wanted.contains(offset)) {
            choice.ready.insert(rank, offset);
        }
    }

    pub(super) fn remove(&mut self, rank: u8, offset: u64) {
        self.all.remove(rank, offset);
        self.choices.values_mut().for_each(|choice| choice.ready.remove(rank, offset));
    }

    /// Forgets who has selected a finished message.
    pub(super) fn forget(&mut self, offset: u64) {
        for choice in self.choices.values_mut() {
            choice.wanted.remove(offset);
            choice.unparked.remove(offset);
        }
    }

    /// Lets the selectors judge a message that has entered the window behind later ones.
    pub(super) fn note_unparked(&mut self, offset: u64) {
        for choice in self.choices.values_mut().filter(|choice| offset < choice.unjudged_from) {
            choice.unparked.insert(offset);
        }
    }

    /// Number of the ready messages of a rank that are in no group.
    pub(super) fn ready_of(&self, rank: u8) -> u64 {
        self.all.counts[usize::from(rank)]
    }

    /// Number of the messages among which the next one for a consumer is chosen.
    pub(super) fn candidates(&self, id: ConsumerId) -> u64 {
        let ungrouped = self.ranking_of(id).len();
        if !self.groups.has_offers() {
            return ungrouped;
        }
        ungrouped + self.offers_to(id).map(Ranking::len).sum::<u64>()
    }

    /// Offset of the message that a consumer receives next.
    pub(super) fn peek(&self, id: ConsumerId) -> Option<u64> {
        self.next_for(id).map(|(_, offset)| offset)
    }

    /// Removes the message that a consumer receives next, and returns its offset. A grouped message
    /// stays until its lease begins.
    pub(super) fn take(&mut self, id: ConsumerId) -> Option<u64> {
        let (rank, offset) = self.next_for(id)?;
        let own = self.choices.get_mut(&id).map(|choice| &mut choice.ready);
        own.unwrap_or(&mut self.all).chosen += 1;
        self.remove(rank, offset);
        Some(offset)
    }

    fn next_for(&self, id: ConsumerId) -> Option<(u8, u64)> {
        let ranking = self.ranking_of(id);
        let takes_oldest = ranking.is_turn_of_oldest();
        let ungrouped = ranking.first(takes_oldest);
        if !self.groups.has_offers() {
            return ungrouped;
        }

        let grouped = self.offers_to(id).filter_map(|offers| offers.first(takes_oldest));
        let firsts = grouped.chain(ungrouped);
        if takes_oldest { firsts.min_by_key(|(_, offset)| *offset) } else { firsts.min() }
    }

    fn ranking_of(&self, id: ConsumerId) -> &Ranking {
        self.choices.get(&id).map_or(&self.all, |choice| &choice.ready)
    }

    fn offers_to(&self, id: ConsumerId) -> impl Iterator<Item = &Ranking> {
        let offers = if self.choices.contains_key(&id) {
            [self.groups.offers_to(Audience::Selector(id)), None]
        } else {
            [Audience::Anyone, Audience::Owner(id)].map(|audience| self.groups.offers_to(audience))
        };
        offers.into_iter().flatten()
    }

    /// Does not count a message that was taken for a consumer, but not sent, as a delivery.
    pub(super) fn note_unsent(&mut self, id: ConsumerId) {
        let own = self.choices.get_mut(&id).map(|choice| &mut choice.ready);
        let ranking = own.unwrap_or(&mut self.all);
        ranking.chosen = ranking.chosen.saturating_sub(1);
    }
}
