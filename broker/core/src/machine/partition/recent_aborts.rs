//! The producers whose last transaction in a partition was aborted. A batch of that transaction may
//! still arrive, and be stored in the next one.

use std::collections::BTreeMap;

/// Limit of the remembered producers. The one with the lowest id is forgotten first.
const PRODUCERS_MAX: usize = 1_000;

/// Epochs by producer ids. No checkpoint has them, so replicas may differ in them. They may only
/// make a leader stricter, and never decide what applying an entry does.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentAborts(BTreeMap<u64, u32>);

impl RecentAborts {
    pub(super) fn add(&mut self, producer: u64, epoch: u32) {
        self.0.insert(producer, epoch);
        if self.0.len() > PRODUCERS_MAX {
            self.0.pop_first();
        }
    }

    pub(super) fn remove(&mut self, producer: u64) {
        self.0.remove(&producer);
    }

    pub(super) fn contains(&self, producer: u64, epoch: u32) -> bool {
        self.0.get(&producer) == Some(&epoch)
    }
}

/// They are no part of the replicated state.
impl PartialEq for RecentAborts {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for RecentAborts {}
