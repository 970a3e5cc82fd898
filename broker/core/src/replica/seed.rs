//! A replica takes the log of a recovered group as if a leader had sent it. All of it is committed,
//! and the same in every replica, so a real leader may continue at any entry.

use crate::replica::Replica;
use crate::replica::log::to_snapshot;
use crate::storage::Checkpoint;
use raft::eraftpb::Entry;

impl Replica {
    /// Returns true if the log has an entry of this term, or of a later one.
    pub(crate) fn has_reached(&self, term: u64) -> bool {
        self.raft.raft.raft_log.term(self.last_index()).unwrap_or(0) >= term
    }

    pub(crate) fn seed_base(&mut self, base: &Checkpoint) {
        if self.last_index() == 0 {
            self.raft.raft.restore(to_snapshot(base));
        }
    }

    pub(crate) fn seed_entries(&mut self, entries: &[Entry]) {
        let next = self.last_index() + 1;
        let Some(at) = entries.iter().position(|entry| entry.index == next) else { return };

        let log = &mut self.raft.raft.raft_log;
        let last = log.append(&entries[at..]);
        log.commit_to(last);
    }
}
