//! Orders ready messages by priority and by age.

use super::policy::{OLDEST_EVERY, PRIORITY_MAX};
use std::collections::{BTreeMap, BTreeSet};

/// Messages in the order of their delivery.
#[derive(Debug)]
pub(super) struct Ranking {
    /// Rank and offset of each message.
    by_rank: BTreeSet<(u8, u64)>,
    /// Rank of each message by its offset. Only maintained if the policy has priorities.
    by_age: Option<BTreeMap<u64, u8>>,
    /// Number of the messages of each rank.
    pub(super) counts: [u64; PRIORITY_MAX as usize + 1],
    /// Number of the chosen messages, without those that were not sent.
    pub(super) chosen: u64,
}

impl Ranking {
    pub(super) fn new(priorities: bool) -> Self {
        Self {
            by_rank: BTreeSet::new(),
            by_age: priorities.then(BTreeMap::new),
            counts: Default::default(),
            chosen: 0,
        }
    }

    pub(super) fn set_priorities(&mut self, priorities: bool) {
        let by_age = || self.by_rank.iter().map(|(rank, offset)| (*offset, *rank)).collect();
        self.by_age = priorities.then(by_age);
    }

    pub(super) fn insert(&mut self, rank: u8, offset: u64) {
        self.counts[usize::from(rank)] += u64::from(self.by_rank.insert((rank, offset)));
        if let Some(by_age) = &mut self.by_age {
            by_age.insert(offset, rank);
        }
    }

    pub(super) fn remove(&mut self, rank: u8, offset: u64) {
        self.counts[usize::from(rank)] -= u64::from(self.by_rank.remove(&(rank, offset)));
        if let Some(by_age) = &mut self.by_age {
            by_age.remove(&offset);
        }
    }

    pub(super) fn len(&self) -> u64 {
        self.by_rank.len() as u64
    }

    pub(super) fn has_priorities(&self) -> bool {
        self.by_age.is_some()
    }

    /// Returns true if the next delivery takes the oldest message, regardless of its rank.
    pub(super) fn is_turn_of_oldest(&self) -> bool {
        (self.chosen + 1).is_multiple_of(OLDEST_EVERY)
    }

    /// Rank and offset of the oldest or the most urgent message.
    pub(super) fn first(&self, takes_oldest: bool) -> Option<(u8, u64)> {
        match self.by_age.as_ref().filter(|_| takes_oldest) {
            Some(by_age) => by_age.first_key_value().map(|(offset, rank)| (*rank, *offset)),
            None => self.by_rank.first().copied(),
        }
    }
}
