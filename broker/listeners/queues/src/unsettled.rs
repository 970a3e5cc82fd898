//! The deliveries that a client has not settled, by their tags.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

/// Deliveries by their ascending tags. Each can be taken once.
pub struct Unsettled<T>(BTreeMap<u64, T>);

impl<T> Default for Unsettled<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> Unsettled<T> {
    /// Adds a delivery, or puts a taken one back.
    pub fn insert(&mut self, tag: u64, delivery: T) {
        self.0.insert(tag, delivery);
    }

    /// Takes the delivery with a tag, and with `is_cumulative` all earlier ones. Takes nothing if
    /// the tag is unknown.
    pub fn take(&mut self, tag: u64, is_cumulative: bool) -> Option<Vec<(u64, T)>> {
        let last = self.0.remove_entry(&tag)?;
        let mut taken = if is_cumulative { self.take_range(..tag) } else { Vec::new() };
        taken.push(last);
        Some(taken)
    }

    /// Counts the deliveries in a range of tags.
    pub fn count(&self, tags: impl RangeBounds<u64>) -> usize {
        self.0.range(tags).count()
    }

    /// Takes the deliveries in a range of tags.
    pub fn take_range(&mut self, tags: impl RangeBounds<u64>) -> Vec<(u64, T)> {
        self.0.extract_if(tags, |_, _| true).collect()
    }

    /// Takes the deliveries for which a condition holds.
    pub fn take_if(&mut self, is_taken: impl Fn(&T) -> bool) -> Vec<(u64, T)> {
        self.0.extract_if(.., |_, delivery| is_taken(delivery)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_settlement_takes_no_later_delivery_and_a_repeated_one_takes_none() {
        let mut unsettled = Unsettled((1..).zip('a'..='e').collect());
        assert_eq!(unsettled.take(2, false), Some(vec![(2, 'b')]));
        assert_eq!(unsettled.take(2, true), None);
        assert_eq!(unsettled.take(4, true), Some(vec![(1, 'a'), (3, 'c'), (4, 'd')]));
        assert_eq!(unsettled.take_range(..), [(5, 'e')]);
    }
}
