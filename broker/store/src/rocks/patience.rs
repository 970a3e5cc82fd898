//! How long a write may take.

use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard};

/// What the writer of a round waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Patience {
    /// Nothing; the round is refused instead.
    None,
    /// The write.
    Write,
    /// The write, and a sync after it.
    Sync,
}

impl Patience {
    /// Takes a lock; `None` if the writer would have to wait and must not.
    pub(super) fn lock<T>(self, lock: &Mutex<T>) -> Option<MutexGuard<'_, T>> {
        if self == Self::None { lock.try_lock() } else { Some(lock.lock()) }
    }

    /// As [`Self::lock`], for a lock that writers share.
    pub(super) fn share<T>(self, lock: &RwLock<T>) -> Option<RwLockReadGuard<'_, T>> {
        if self == Self::None { lock.try_read() } else { Some(lock.read()) }
    }
}
