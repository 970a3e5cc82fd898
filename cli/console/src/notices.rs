//! The results of recent changes. An address names one by its number, so that no link can put its
//! own words on a page.

use parking_lot::Mutex;
use std::collections::BTreeMap;

/// Number of notices that are kept.
const NOTICES_MAX: usize = 64;

#[derive(Clone, Debug)]
pub(crate) enum Notice {
    Running(String),
    Done(String),
    Failed(String),
}

#[derive(Default)]
pub(crate) struct Notices(Mutex<BTreeMap<u64, Notice>>);

impl Notices {
    /// Adds a notice, and returns its number.
    pub(crate) fn add(&self, notice: Notice) -> u64 {
        let mut all = self.0.lock();
        let number = all.last_key_value().map_or(1, |(last, _)| last + 1);
        all.insert(number, notice);
        if all.len() > NOTICES_MAX {
            all.pop_first();
        }
        number
    }

    pub(crate) fn replace(&self, number: u64, notice: Notice) {
        if let Some(kept) = self.0.lock().get_mut(&number) {
            *kept = notice;
        }
    }

    pub(crate) fn get(&self, number: u64) -> Option<Notice> {
        self.0.lock().get(&number).cloned()
    }
}
