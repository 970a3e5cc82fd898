//! Offsets of transactions that overlap with each other, with plain commits and with deletions.

use super::*;
use crate::machine::channel::{Step, StepKind};
use crate::machine::coordinator::transactions::records::ProducerEpoch;
use proptest::prelude::*;

const TOPIC: u64 = 1;

impl Shard {
    fn take_step(&mut self, kind: StepKind, producer: u64, commits: bool) {
        let step = Step {
            number: self.follower.taken.last(0) + 1,
            kind: kind.into(),
            key: producer,
            commits,
            group: GROUP.into(),
            ..Default::default()
        };
        self.act(|leader, _, out| _ = leader.take_steps(0, vec![step], out));
    }
}

proptest! {
    /// Each write has a higher offset than all before it, so the model is the highest committed one.
    #[test]
    fn the_offset_that_was_written_last_wins_in_any_order_of_decisions_and_with_any_clock(
        steps in prop::collection::vec((0..10u8, 0..3usize, 0..2usize), 1..80),
    ) {
        let mut shard = Shard::new();
        let mut committed = [-1; 2];
        let mut pending = [[-1; 2]; 3];
        (0..3).for_each(|id| shard.take_step(StepKind::Join, id, false));

        for (offset, (kind, writer, index)) in (0i64..).zip(steps) {
            let producer = ProducerEpoch { id: writer as u64, epoch: 0 };
            let partition = index as u32;
            let offsets = vec![Offset { topic: TOPIC, partition, offset, ..Default::default() }];
            match kind {
                0 => {
                    shard.ask(GroupRequest::Commit(caller("", -1), offsets)).unwrap();
                    committed[index] = offset;
                }
                1..=3 => {
                    let request = GroupRequest::CommitPending(caller("", -1), offsets, producer);
                    shard.ask(request).unwrap();
                    pending[writer][index] = offset;
                }
                4..=6 => {
                    let commits = kind != 6;
                    shard.take_step(StepKind::End, producer.id, commits);
                    shard.take_step(StepKind::Join, producer.id, false);
                    let ended = std::mem::replace(&mut pending[writer], [-1; 2]);
                    if commits {
                        committed = [0, 1].map(|at| committed[at].max(ended[at]));
                    }
                }
                7 => {
                    let partitions = vec![partition];
                    let named = NamedPartitions { topic: TOPIC, name: "t".into(), partitions };
                    shard.ask(GroupRequest::DeleteOffsets(vec![named])).unwrap();
                    committed[index] = -1;
                    pending.iter_mut().for_each(|offsets| offsets[index] = -1);
                }
                8 => shard.wait(5),
                _ => {
                    shard.now.log_ms -= 7;
                    shard.fail_over();
                }
            }

            let group = shard.follower.group(GROUP).unwrap();
            let stored = [0, 1].map(|at| group.offset(TOPIC, at).map_or(-1, |found| found.offset));
            prop_assert_eq!(stored, committed);
        }
    }
}
