//! The producers that have aborted a transaction in a partition. A batch of that transaction may
//! still arrive, and be stored in a later one of the same epoch.

use std::collections::VecDeque;

/// Limit of the remembered producers. The oldest abort is forgotten first.
const PRODUCERS_MAX: usize = 1_000;

/// Ids and epochs of producers. No checkpoint has them, so replicas may differ in them. They may only
/// make a leader stricter, and never decide what applying an entry does.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentAborts(VecDeque<(u64, u32)>);

impl RecentAborts {
    pub(super) fn add(&mut self, producer: u64, epoch: u32) {
        self.0.retain(|(id, _)| *id != producer);
        self.0.push_back((producer, epoch));
        if self.0.len() > PRODUCERS_MAX {
            self.0.pop_front();
        }
    }

    pub(super) fn contains(&self, producer: u64, epoch: u32) -> bool {
        self.0.contains(&(producer, epoch))
    }
}

/// They are no part of the replicated state.
impl PartialEq for RecentAborts {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for RecentAborts {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_abort_is_forgotten_whatever_its_id() {
        let mut aborts = RecentAborts::default();
        (1..=PRODUCERS_MAX as u64).for_each(|id| aborts.add(id, 3));
        aborts.add(0, 3);

        assert!(aborts.contains(0, 3) && aborts.contains(2, 3));
        assert!(!aborts.contains(1, 3) && !aborts.contains(0, 4));
    }
}
