//! Pool of the ready messages in [`Mode::Shared`](super::Mode::Shared). They are delivered by
//! priority and then by age. A consumer with a selector has a pool of its own, with the ready
//! messages that it wants.

use super::consumers::ConsumerId;
use super::policy::{OLDEST_EVERY, PRIORITY_MAX};
use roaring::RoaringTreemap;
use std::collections::{BTreeMap, BTreeSet};

/// Messages in the order of their delivery.
#[derive(Debug)]
struct Ranking {
    /// Rank and offset of each message.
    by_rank: BTreeSet<(u8, u64)>,
    /// Rank of each message by its offset. Only maintained if the policy has priorities.
    by_age: Option<BTreeMap<u64, u8>>,
    /// Number of the messages of each rank.
    counts: [u64; PRIORITY_MAX as usize + 1],
    /// Number of the chosen messages, without those that were not sent.
    chosen: u64,
}

impl Ranking {
    fn new(priorities: bool) -> Self {
        Self {
            by_rank: BTreeSet::new(),
            by_age: priorities.then(BTreeMap::new),
            counts: Default::default(),
            chosen: 0,
        }
    }

    fn set_priorities(&mut self, priorities: bool) {
        let by_age = || self.by_rank.iter().map(|(rank, offset)| (*offset, *rank)).collect();
        self.by_age = priorities.then(by_age);
    }

    fn insert(&mut self, rank: u8, offset: u64) {
        self.counts[usize::from(rank)] += u64::from(self.by_rank.insert((rank, offset)));
        if let Some(by_age) = &mut self.by_age {
            by_age.insert(offset, rank);
        }
    }

    fn remove(&mut self, rank: u8, offset: u64) {
        self.counts[usize::from(rank)] -= u64::from(self.by_rank.remove(&(rank, offset)));
        if let Some(by_age) = &mut self.by_age {
            by_age.remove(&offset);
        }
    }

    /// Returns [`Self::peek`], and counts the delivery.
    fn choose(&mut self) -> Option<(u8, u64)> {
        let next = self.peek();
        self.chosen += 1;
        next
    }

    /// Rank and offset of the message that is delivered next.
    fn peek(&self) -> Option<(u8, u64)> {
        let by_age =
            self.by_age.as_ref().filter(|_| (self.chosen + 1).is_multiple_of(OLDEST_EVERY));
        let oldest =
            by_age.and_then(BTreeMap::first_key_value).map(|(offset, rank)| (*rank, *offset));
        oldest.or_else(|| self.by_rank.first().copied())
    }
}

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

    /// Number of the ready messages that it selects.
    pub(super) fn ready(&self) -> u64 {
        self.ready.by_rank.len() as u64
    }

    /// Adds a selected message, with its rank if it is ready.
    pub(super) fn want(&mut self, offset: u64, ready_rank: Option<u8>) {
        self.wanted.insert(offset);
        ready_rank.into_iter().for_each(|rank| self.ready.insert(rank, offset));
    }
}

/// See the module.
#[derive(Debug)]
pub(super) struct Pool {
    all: Ranking,
    pub(super) choices: BTreeMap<ConsumerId, Choice>,
}

impl Pool {
    pub(super) fn new(priorities: bool) -> Self {
        Self { all: Ranking::new(priorities), choices: BTreeMap::new() }
    }

    pub(super) fn set_priorities(&mut self, priorities: bool) {
        self.all.set_priorities(priorities);
        self.choices.values_mut().for_each(|choice| choice.ready.set_priorities(priorities));
    }

    /// Gives a consumer a choice in which nothing is judged.
    pub(super) fn begin_choice(&mut self, id: ConsumerId) {
        self.choices.insert(id, Choice::new(self.all.by_age.is_some()));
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

    /// Number of the ready messages of a rank.
    pub(super) fn ready_of(&self, rank: u8) -> u64 {
        self.all.counts[usize::from(rank)]
    }

    /// Offset of the message that a consumer receives next.
    pub(super) fn peek(&self, id: ConsumerId) -> Option<u64> {
        let own = self.choices.get(&id).map(|choice| &choice.ready);
        own.unwrap_or(&self.all).peek().map(|(_, offset)| offset)
    }

    /// Removes the message that a consumer receives next, and returns its offset.
    pub(super) fn take(&mut self, id: ConsumerId) -> Option<u64> {
        let own = self.choices.get_mut(&id).map(|choice| &mut choice.ready);
        let (rank, offset) = own.unwrap_or(&mut self.all).choose()?;
        self.remove(rank, offset);
        Some(offset)
    }

    /// Does not count a message that was taken for a consumer, but not sent, as a delivery.
    pub(super) fn note_unsent(&mut self, id: ConsumerId) {
        let own = self.choices.get_mut(&id).map(|choice| &mut choice.ready);
        let ranking = own.unwrap_or(&mut self.all);
        ranking.chosen = ranking.chosen.saturating_sub(1);
    }
}
