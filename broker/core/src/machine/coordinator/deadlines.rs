//! Groups in the order of their next deadlines, so that a tick visits only those that are due.

use std::collections::BTreeSet;

/// Full names of groups, each with a time in monotonic ms. The owner of a group remembers its time.
#[derive(Default)]
pub(super) struct Deadlines(BTreeSet<(u64, String)>);

impl Deadlines {
    pub(super) fn insert(&mut self, group: &str, ms: u64) {
        self.0.insert((ms, group.to_owned()));
    }

    pub(super) fn remove(&mut self, group: &str, ms: u64) {
        let was_there = self.0.remove(&(ms, group.to_owned()));
        assert!(was_there, "a group has one deadline");
    }

    /// Changes the deadline `ms` of a group.
    pub(super) fn change(&mut self, group: &str, ms: &mut u64, new_ms: u64) {
        if *ms != new_ms {
            self.remove(group, std::mem::replace(ms, new_ms));
            self.insert(group, new_ms);
        }
    }

    /// Returns the groups whose deadlines are not after `now_ms`, by name.
    pub(super) fn due(&self, now_ms: u64) -> BTreeSet<String> {
        self.0.iter().take_while(|(ms, _)| *ms <= now_ms).map(|(_, group)| group.clone()).collect()
    }
}
