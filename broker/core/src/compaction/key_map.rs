//! The last offset of each key, in bounded memory.

use std::hash::BuildHasher;

/// A hash table with linear probing. Keys are represented by hashes of 128 bits, and two keys with
/// the same hash would cost a record. So the hasher must have a secret key.
pub(super) struct KeyMap<S> {
    hasher: S,
    /// The hash and the offset plus one of a key, or zeros.
    slots: Vec<[u64; 3]>,
    /// Number of further keys that are accepted.
    free: usize,
}

impl<S: BuildHasher> KeyMap<S> {
    /// Creates a table for `keys_max` keys, but at least one. A quarter of it remains empty.
    pub(super) fn new(hasher: S, keys_max: usize) -> Self {
        let free = keys_max.max(1);
        Self { hasher, slots: vec![[0; 3]; free + free / 3 + 1], free }
    }

    /// Sets the offset of a key. Returns false if the key is new and the table is full.
    pub(super) fn insert(&mut self, key: &[u8], offset: u64) -> bool {
        let (at, [high, low]) = self.find(key);
        if self.slots[at][2] == 0 {
            let Some(free) = self.free.checked_sub(1) else { return false };
            self.free = free;
        }
        self.slots[at] = [high, low, offset + 1];
        true
    }

    /// The offset that was set last for a key.
    pub(super) fn get(&self, key: &[u8]) -> Option<u64> {
        self.slots[self.find(key).0][2].checked_sub(1)
    }

    /// Returns the slot that has the key or would take it, and the hash of the key.
    fn find(&self, key: &[u8]) -> (usize, [u64; 2]) {
        let hash = [0u8, 1].map(|half| self.hasher.hash_one((half, key)));
        let mut at = (hash[0] % self.slots.len() as u64) as usize;
        while self.slots[at][2] != 0 && self.slots[at][..2] != hash {
            at = (at + 1) % self.slots.len();
        }
        (at, hash)
    }
}
