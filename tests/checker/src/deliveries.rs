//! Compares the messages that the consumers of one subscription processed with the topic's records.

use crate::{Event, History, Log, Report, Verdict};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

impl<V: Clone + Ord + Debug> History<V> {
    /// Does the same as [`Self::check`], and checks that every stored record was delivered, and was
    /// redelivered only for a reason. With `is_ordered`, the first deliveries of each producer's
    /// records must be in order. The subscription must have no backlog left.
    pub fn check_deliveries(&self, logs: &[Log<V>], is_ordered: bool) -> Report<V> {
        let Report(mut out) = self.check(logs);
        let stored: BTreeSet<&V> = logs.iter().flat_map(|l| &l.records).map(|(_, v)| v).collect();
        let (mut delivered, mut returned, mut confirmed) =
            (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        let (mut offered, mut latest, mut has_failed) = (BTreeMap::new(), BTreeMap::new(), false);
        for (index, event) in self.0.iter().enumerate() {
            match event {
                Event::Offered { producer, value } => _ = offered.insert(value, (*producer, index)),
                Event::Returned { value } => _ = returned.insert(value),
                Event::NoBacklog => confirmed.clone_from(&delivered),
                Event::BrokerFailed => has_failed = true,
                Event::Delivered { value } if !stored.contains(value) => {
                    out.push(Verdict::NotStored { value: value.clone() });
                }
                Event::Delivered { value } if delivered.contains(value) => {
                    let has_reason = returned.remove(value) || has_failed;
                    if !has_reason || confirmed.contains(value) {
                        out.push(Verdict::Repeated { value: value.clone() });
                    }
                }
                Event::Delivered { value } => {
                    delivered.insert(value);
                    if let Some(&(producer, index)) = offered.get(value).filter(|_| is_ordered)
                        && let Some((before, later)) = latest.insert(producer, (index, value))
                        && before > index
                    {
                        let (earlier, later) = (value.clone(), later.clone());
                        out.push(Verdict::Reordered { producer, earlier, later });
                    }
                }
                _ => {}
            }
        }
        let missing = stored.difference(&delivered);
        out.extend(missing.map(|&value| Verdict::Undelivered { value: value.clone() }));
        Report(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges events about the stored records 1 and 2. A digit is a delivery.
    fn kinds(events: &str, is_ordered: bool) -> Vec<&'static str> {
        let offered = ['1', '2'].map(|value| Event::Offered { producer: 0, value });
        let events = events.chars().map(|value| match value {
            'r' => Event::Returned { value: '1' },
            's' => Event::Stored { value: '3' },
            'f' => Event::BrokerFailed,
            'n' => Event::NoBacklog,
            _ => Event::Delivered { value },
        });
        let records = vec![(0, '1'), (1, '2')];
        let log = Log { of: String::new(), partition: 0, start: 0, records };
        let history = History(offered.into_iter().chain(events).collect());
        history.check_deliveries(&[log], is_ordered).0.iter().map(Verdict::kind).collect()
    }

    #[test]
    fn each_violation_of_delivery_has_its_verdict() {
        for clean in ["12", "1r12", "12f12", "1nf22"] {
            assert!(kinds(clean, true).is_empty(), "{clean}");
        }
        assert!(kinds("21", false).is_empty());
        for (events, kind) in [
            ("21", "reordered"),
            ("1", "undelivered"),
            ("123", "lost"),
            ("12s", "lost"),
            ("121", "repeated"),
            ("1r112", "repeated"),
            ("1nf12", "repeated"),
        ] {
            assert_eq!(kinds(events, true), [kind], "{events}");
        }
    }
}
