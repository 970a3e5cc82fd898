//! The limits of compaction in the state of a partition.

use crate::entry::{CompactionLimits, DelayedLimit};

impl DelayedLimit {
    fn advance(&mut self, to: &Self, offset_max: u64) {
        self.offset = self.offset.max(to.offset.min(self.next_offset));
        if to.next_offset.min(offset_max) > self.next_offset {
            self.next_offset = to.next_offset.min(offset_max);
            self.since_ms = to.since_ms;
        }
    }
}

impl CompactionLimits {
    /// Applies a decision of the leader to a log that ends at `end_offset`. No limit moves back,
    /// and each takes effect only as far as an earlier record has announced it. The last record of
    /// the log is never removed, so that a reader finds a record from any offset on.
    pub(super) fn advance(&mut self, to: &Self, end_offset: u64) {
        self.records.advance(&to.records, end_offset);
        let offset_max = self.records.offset.min(end_offset.saturating_sub(1));
        self.tombstones.advance(&to.tombstones, offset_max);
    }
}

#[cfg(test)]
mod tests {
    use crate::batch::{HEADER_BYTES, ProducerStamp, synthetic};
    use crate::entry::{CompactionLimits, Control, DelayedLimit, EntryContext, EntryKind};
    use crate::features::{LEVEL_MAX, LEVEL_REACH};
    use crate::machine::StateMachine as _;
    use crate::machine::partition::PartitionState;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use raft::eraftpb::Entry;

    fn entry(kind: EntryKind, base_offset: u64, count: u32, data: Vec<u8>) -> Entry {
        let context = EntryContext { kind, base_offset, count, append_time_ms: 9 }.encode();
        Entry { context, data: data.into(), ..Default::default() }
    }

    proptest! {
        #[test]
        fn a_rewritten_entry_has_the_same_effect_as_the_original(
            batches in vec((0u64..4, 1u32..9, 0u32..9), 1..50),
        ) {
            let [mut of_originals, mut of_rewritten] = [(); 2].map(|()| PartitionState::default());
            let mut sequences = [0; 2];
            for (producer, count, left) in batches {
                let base_offset = of_originals.next_offset;
                let stamp = match sequences.get_mut(producer as usize) {
                    Some(next) => {
                        let sequence = std::mem::replace(next, *next + count as i32);
                        Some(ProducerStamp { id: producer, epoch: 0, sequence })
                    }
                    None if producer == 2 => Some(ProducerStamp::of_message_id(base_offset.into())),
                    None => None,
                };
                let (original, left) = (synthetic(count, stamp, &[]), left.min(count));
                let mut rewritten = original[..HEADER_BYTES + 7 * left as usize].to_vec();
                let length = rewritten.len() as u32 - 12;
                rewritten[8..12].copy_from_slice(&length.to_be_bytes());
                rewritten[57..61].copy_from_slice(&left.to_be_bytes());
                let both = [(&mut of_originals, original), (&mut of_rewritten, rewritten)];
                for (state, data) in both {
                    let entry = entry(EntryKind::Batch, base_offset, count, data);
                    state.apply(&entry, LEVEL_MAX).unwrap();
                }
                prop_assert_eq!(&of_originals, &of_rewritten);
            }
        }

        #[test]
        fn limits_are_announced_first_never_move_back_and_survive_a_checkpoint(
            decisions in vec(any::<[u8; 4]>(), 1..30),
            end in 1u64..200,
        ) {
            let mut state = PartitionState { next_offset: end, ..Default::default() };
            for decision in decisions {
                let [records, tombstones] = [0, 2].map(|at| DelayedLimit {
                    offset: decision[at].into(),
                    next_offset: decision[at + 1].into(),
                    since_ms: 5,
                });
                let compaction = Some(CompactionLimits { records, tombstones });
                let data = Control { compaction, ..Default::default() }.to_bytes().to_vec();
                let (entry, before) = (entry(EntryKind::Control, end, 0, data), state.compaction);
                prop_assert!(state.apply(&entry, LEVEL_REACH).is_err());
                state.apply(&entry, LEVEL_MAX).unwrap();
                let CompactionLimits { records, tombstones } = state.compaction;
                for (old, new) in [(before.records, records), (before.tombstones, tombstones)] {
                    prop_assert!((old.offset..=old.next_offset).contains(&new.offset));
                    prop_assert!((old.next_offset..=end).contains(&new.next_offset));
                }
                prop_assert!(tombstones.next_offset <= records.offset.min(end - 1));
                prop_assert_eq!(&PartitionState::decode(&state.encode(), end).unwrap(), &state);
            }
        }
    }
}
