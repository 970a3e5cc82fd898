//! The attempts of native producers to reserve messages, which only one leader knows.

use super::super::requests::Numbered;
use crate::hash::mix;
use crate::ids::Now;
use std::collections::BTreeMap;

/// Time within which an attempt must be decided, ms.
const ATTEMPT_MS: u64 = 10_000;

pub(super) struct Attempt {
    pub(super) id: u64,
    pub(super) numbered: Numbered,
    /// Size of the steps that it was admitted with.
    pub(super) bytes: usize,
    pub(super) begun: Now,
}

/// The attempts that may be committed, by their transactional ids.
pub(super) struct Attempts {
    pub(super) by_name: BTreeMap<String, Attempt>,
    seed: u64,
}

impl Attempts {
    pub(super) fn new(seed: u64) -> Self {
        Self { by_name: BTreeMap::new(), seed }
    }

    pub(super) fn next_id(&mut self) -> u64 {
        self.seed = self.seed.wrapping_add(1);
        mix(self.seed).max(1)
    }

    pub(super) fn bytes(&self) -> usize {
        self.by_name.values().map(|attempt| attempt.bytes).sum()
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.by_name.retain(|_, attempt| attempt.begun.mono_ms + ATTEMPT_MS > now_ms);
    }

    pub(super) fn take(&mut self, name: &str, id: u64) -> Option<Attempt> {
        self.by_name.get(name).filter(|attempt| attempt.id == id)?;
        self.by_name.remove(name)
    }
}
