//! What a replica and the threads that read its log tell each other about who may answer readers.

use crate::ids::BrokerId;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Says whether a follower may be read, and which followers a leader recommends.
#[derive(Default)]
pub struct ReadGate {
    is_open: AtomicBool,
    was_read: AtomicBool,
    has_long_timeout: AtomicBool,
    peers: Mutex<Peers>,
}

#[derive(Default)]
struct Peers {
    leader: Option<(BrokerId, u64)>,
    in_sync: Vec<BrokerId>,
}

impl ReadGate {
    /// Returns true if this follower may be read. A reader must ask again after its read, because
    /// the gate closes before the log is replaced.
    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::SeqCst)
    }

    /// Asks the leader to send its commits at once for a while.
    pub fn note_reader(&self) {
        self.was_read.store(true, Ordering::Relaxed);
    }

    /// The last leader that this replica has followed, and its term.
    pub fn last_leader(&self) -> Option<(BrokerId, u64)> {
        self.peers().leader
    }

    /// At a leader, the brokers of the followers that offer to be read.
    pub fn followers_in_sync(&self) -> Vec<BrokerId> {
        self.peers().in_sync.clone()
    }

    /// Returns true while the election timeout is lengthened. A leader may then have been replaced
    /// many seconds before it steps down.
    pub fn has_long_timeout(&self) -> bool {
        self.has_long_timeout.load(Ordering::SeqCst)
    }

    pub(super) fn set_long_timeout(&self, is_long: bool) {
        self.has_long_timeout.store(is_long, Ordering::SeqCst);
    }

    pub(super) fn set_open(&self, is_open: bool) {
        if is_open != self.is_open() {
            self.is_open.store(is_open, Ordering::SeqCst);
        }
    }

    pub(super) fn was_read(&self) -> bool {
        self.was_read.load(Ordering::Relaxed)
    }

    pub(super) fn forget_readers(&self) {
        self.was_read.store(false, Ordering::Relaxed);
    }

    pub(super) fn set_leader(&self, broker: BrokerId, term: u64) {
        self.peers().leader = Some((broker, term));
    }

    pub(super) fn set_followers_in_sync(&self, brokers: Vec<BrokerId>) {
        self.peers().in_sync = brokers;
    }

    fn peers(&self) -> MutexGuard<'_, Peers> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
