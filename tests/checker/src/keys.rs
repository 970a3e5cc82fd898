//! Compares the logs of a compacted topic with the last record of each key.

use crate::{Event, History, Log, RecordPosition, Report, Verdict};
use std::collections::BTreeMap;
use std::fmt::Debug;

impl<V: Clone + Ord + Debug> History<V> {
    /// Does the same as [`Self::check`] for a compacted topic, in which superseded records and
    /// tombstones may vanish. Each log must have the last record of every key, and must not have a
    /// deleted key without its tombstone. `key_of` returns the key of a record, and true for a
    /// tombstone. A log is compared only up to its own last record.
    pub fn check_compacted<K: Ord>(
        &self,
        logs: &[Log<V>],
        key_of: impl Fn(&V) -> (K, bool),
    ) -> Report<V> {
        let observed = self.0.iter().filter_map(|event| match event {
            Event::Acked { value, at } | Event::Read { at, value } => Some((*at, value)),
            _ => None,
        });
        let known: BTreeMap<RecordPosition, &V> =
            observed.chain(logs.iter().flat_map(of)).collect();
        let last = last_of_keys(known.into_iter(), &key_of);
        let Report(mut out) = self.check(logs);
        out.retain(|verdict| {
            let (Verdict::Lost { value, at } | Verdict::Vanished { value, at }) = verdict else {
                return true;
            };
            let (key, is_tombstone) = key_of(value);
            !is_tombstone && last.get(&(at.partition, key)).is_none_or(|(last, _)| last <= at)
        });
        for log in logs {
            let here = last_of_keys(of(log), &key_of);
            let offsets = log.start..log.records.last().map_or(0, |(offset, _)| *offset);
            for (key, (at, value)) in last.iter().filter(|(key, _)| key.0 == log.partition) {
                let found = here.get(key);
                if !offsets.contains(&at.offset) || found.is_some_and(|found| found.0 == *at) {
                    continue;
                }
                let of = log.of.clone();
                if !key_of(value).1 {
                    out.push(Verdict::LostKey { of, value: (*value).clone(), at: *at });
                } else if let Some((at, value)) = found.filter(|(_, value)| !key_of(value).1) {
                    out.push(Verdict::Risen { of, value: (*value).clone(), at: *at });
                }
            }
        }
        Report(out)
    }
}

/// The retained records of a log.
fn of<V>(log: &Log<V>) -> impl Iterator<Item = (RecordPosition, &V)> {
    let kept = log.records.iter().filter(|(offset, _)| *offset >= log.start);
    kept.map(|(offset, value)| {
        (RecordPosition { partition: log.partition, offset: *offset }, value)
    })
}

/// The last of ascending records, by partition and key.
fn last_of_keys<'a, K: Ord, V>(
    records: impl Iterator<Item = (RecordPosition, &'a V)>,
    key_of: impl Fn(&V) -> (K, bool),
) -> BTreeMap<(u32, K), (RecordPosition, &'a V)> {
    let mut last = BTreeMap::new();
    last.extend(records.map(|(at, value)| ((at.partition, key_of(value).0), (at, value))));
    last
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges logs of the acknowledged records `abAbc`, in which `A` deletes `a`. A dot is a gap.
    fn kinds(logs: &[&str]) -> Vec<&'static str> {
        let mut history = History::default();
        for value @ (offset, _) in (0..).zip("abAbc".chars()) {
            history.push(Event::Offered { producer: 0, value });
            history.push(Event::Acked { value, at: RecordPosition { partition: 0, offset } });
        }
        let log = |text: &&str| {
            let records = (0..).zip(text.chars()).filter(|(_, letter)| *letter != '.');
            let records = records.map(|value| (value.0, value)).collect();
            Log { of: String::new(), partition: 0, start: 0, records }
        };
        let logs: Vec<_> = logs.iter().map(log).collect();
        let key_of = |(_, key): &(u64, char)| (key.to_ascii_lowercase(), key.is_uppercase());
        history.check_compacted(&logs, key_of).0.iter().map(Verdict::kind).collect()
    }

    #[test]
    fn only_superseded_records_and_lone_tombstones_may_vanish() {
        for clean in [&["abAbc"][..], &["..Abc"], &["...bc"], &["...bc", "ab"]] {
            assert!(kinds(clean).is_empty(), "{clean:?}");
        }
        assert_eq!(kinds(&["...bc", "a..bc"]), ["risen"]);
        assert_eq!(kinds(&["...bc", ".b..c"]), ["lost-key"]);
        assert_eq!(kinds(&["...b."]), ["lost"]);
    }
}
