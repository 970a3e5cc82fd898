//! A compacted topic. Its batches have one real record, whose timestamp is the value of the history
//! and determines its key. Each broker runs its passes in steps, between which anything may happen.

use crate::state::{Cleaners, Hasher};
use crate::{World, first_state, small_limits};
use std::collections::BTreeSet;
use weir_core::batch::{ProducerStamp, synthetic};
use weir_core::compaction::Pass;
use weir_core::features::LEVEL_MAX;
use weir_core::hash::mix;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::limits::Limits;
use weir_core::machine::metadata::state::{Cleanup, CleanupPolicy, TopicSpec};
use weir_core::replica::tail::LogBatch;
use weir_core::storage::Store as _;
use weir_records::{Compression, Record, Stamp};

impl Cleaners {
    /// Forgets the pass of a broker's previous process.
    pub(crate) fn started(&mut self, id: BrokerId) {
        self.passes.remove(&id);
    }
}

/// The key of a value, and whether it is a tombstone. Each key is used for about a second, so that
/// its last record remains the last.
pub(crate) fn key_of(value: &u64) -> (u64, bool) {
    let hash = mix(*value);
    ((value + hash % 4 * 25) / 100 * 4 + hash % 4, (hash >> 8).is_multiple_of(2))
}

impl World {
    /// Creates a cluster whose topic has three replicas and is compacted every two seconds. With
    /// `has_retention`, its logs are so short that returning replicas need checkpoints.
    pub fn compacted(seed: u64, brokers: u64, has_retention: bool) -> Self {
        let policy =
            if has_retention { CleanupPolicy::CompactAndDelete } else { CleanupPolicy::Compact };
        let cleanup = Some(Cleanup {
            policy: policy.into(),
            max_lag_ms: Some(1_000),
            delete_retention_ms: Some(100),
            ..Default::default()
        });
        let topic = TopicSpec { cleanup, retention_bytes: 20_000, ..Default::default() };
        let limits = Limits {
            compaction_ticks: 5,
            compaction_keys_max: 12,
            compaction_step_bytes: if has_retention { 4_000 } else { 20_000 },
            message_bytes_max: 4_000,
            fetch_bytes: 4_000,
            ..small_limits()
        };
        Self::of(seed, first_state(brokers, 3, topic, LEVEL_MAX), limits)
    }

    /// The batch that publishes a value.
    pub(crate) fn batch_of(&self, value: u64, stamp: ProducerStamp) -> Vec<u8> {
        let Some(cleaners) = &self.compaction else {
            return synthetic(1, Some(stamp), &value.to_be_bytes());
        };
        let repetitions = if cleaners.has_large_values { 100 } else { 1 };
        let (key, is_tombstone) = key_of(&value);
        let record = Record {
            key: Some(key.to_string().into()),
            value: (!is_tombstone).then(|| "value".repeat(repetitions).into()),
            timestamp_ms: value as i64,
            ..Default::default()
        };
        let ProducerStamp { id, epoch, sequence } = stamp;
        let stamp = Stamp { id: id as i64, epoch: epoch as i16, sequence };
        weir_records::encode(&[record], Compression::None, Some(stamp)).expect("a record").into()
    }

    /// The value in a batch, unless compaction has removed it.
    pub(crate) fn value_in(&self, batch: &[u8]) -> Option<u64> {
        let at = if self.compaction.is_some() { 27 } else { 61 };
        let value = u64::from_be_bytes(*batch[at..].first_chunk().expect("it has a value"));
        (!weir_records::is_emptied(batch)).then_some(value)
    }

    /// Lets the pass of a broker begin, read or write.
    pub(crate) fn compact(&mut self, id: BrokerId) {
        let Some(cleaners) = self.compaction.as_mut() else { return };
        let host = self.hosts.get_mut(&id).expect("a host");
        let runs = !cleaners.idle.contains(&id) && self.dice.chance(60);
        if !runs || host.node().is_none() {
            return;
        }

        let shard = cleaners.shards.entry(id).or_default();
        let count = host.shards.len();
        let running = match cleaners.passes.remove(&id) {
            None => {
                // The shards take turns.
                let plan = (0..count).find_map(|_| {
                    *shard = (*shard + 1) % count;
                    host.shards[*shard].input().plan_pass()
                });
                plan.map(|plan| (Pass::new(plan, weir_records::retain, Hasher::default()), None))
            }
            Some((mut pass, None)) => {
                let node = &host.shards[*shard].node;
                let step = (!node.awaits_rewrites()).then(|| pass.step(&*host.store));
                Some((pass, step))
            }
            Some((mut pass, Some(step))) => {
                for (what, count) in [
                    ("removal of a superseded record", step.counts.superseded),
                    ("removal of a tombstone", step.counts.tombstones),
                ] {
                    (count > 0).then(|| *self.faults.entry(what).or_default() += count);
                }
                let first_index = host.shards[*shard].input().rewrite(step);
                first_index.inspect(|first| pass.skip_to(*first)).map(|_| (pass, None))
            }
        };
        cleaners.passes.extend(running.map(|running| (id, running)));
        for group in self.groups.clone() {
            self.check_cleaned(id, group);
        }
    }

    /// Checks that the synced log of a replica has each key once, as far as it claims to be clean.
    fn check_cleaned(&mut self, at: BrokerId, group: RaftGroupId) {
        let Some(end) = self.group_at(at, group).map(|g| g.cleaned_offset()) else { return };
        let cleaners = self.compaction.as_mut().expect("the topic is compacted");
        if cleaners.cleaned.insert((at, group), end).unwrap_or(0) >= end {
            return;
        }
        let synced = self.hosts[&at].store.copy();
        let first = synced.locate_offset(group, 0).expect("memory").unwrap_or(0);
        let entries = synced.entries(group, first, u64::MAX, u64::MAX).unwrap_or_default();
        let mut keys = BTreeSet::new();
        for batch in entries.iter().filter_map(LogBatch::of).filter(|b| b.base_offset < end) {
            let is_first = self.value_in(&batch.data).is_none_or(|v| keys.insert(key_of(&v).0));
            let offset = batch.base_offset;
            assert!(
                is_first,
                "{at} has cleaned {group} to {end}, but {offset} supersedes a record"
            );
        }
    }
}

#[cfg(test)]
mod tests;
