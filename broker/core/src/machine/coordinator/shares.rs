//! Bytes that the namespaces use of a limit. A namespace may use as much as remains free, so one
//! alone takes half of the limit, and it never leaves the others without space.

use crate::pattern::name::namespace;
use std::collections::BTreeMap;

/// Bytes in use, together and by namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Shares {
    total: usize,
    by_namespace: BTreeMap<String, usize>,
}

impl Shares {
    /// Records that a part of the group with a full name has changed its size.
    pub(super) fn replace(&mut self, group: &str, before: usize, after: usize) {
        if before == after {
            return;
        }
        self.total = self.total + after - before;
        let own = self.by_namespace.entry(namespace(group).to_owned()).or_default();
        *own = *own + after - before;
        if *own == 0 {
            self.by_namespace.remove(namespace(group));
        }
    }

    pub(super) fn total(&self) -> usize {
        self.total
    }

    /// Bytes by which the group with a full name may grow.
    pub(super) fn growth_max(&self, group: &str, bytes_max: usize) -> usize {
        bytes_max.saturating_sub(self.total + self.own(group)) / 2
    }

    /// Bytes that its namespace must free before the group may grow by `growth`.
    pub(super) fn missing(&self, group: &str, growth: usize, bytes_max: usize) -> usize {
        if growth == 0 {
            return 0;
        }
        (self.total + self.own(group) + 2 * growth).saturating_sub(bytes_max).div_ceil(2)
    }

    fn own(&self, group: &str) -> usize {
        self.by_namespace.get(namespace(group)).copied().unwrap_or(0)
    }
}
