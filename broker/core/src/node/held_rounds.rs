//! Keeps a shard from creating or removing a replica on disk before the first shard has written
//! the metadata that decides it. After a crash, the disk never has the one without the other.

use crate::effects::Round;
use crate::storage::WriteOp;
use std::collections::VecDeque;

/// The rounds of one shard that wait for rounds of the first shard.
#[derive(Default)]
pub(super) struct HeldRounds {
    /// The first shard's round with the metadata that is applied here.
    pub(super) metadata_round: u64,
    /// The last such round that the disk has confirmed.
    pub(super) confirmed_round: u64,
    /// Each with the round that it waits for. Later metadata must not make it wait longer.
    queue: VecDeque<(u64, Round)>,
}

impl HeldRounds {
    pub(super) fn push(&mut self, round: Round) {
        let is_decided =
            |op: &WriteOp| matches!(op, WriteOp::Create { .. } | WriteOp::Destroy { .. });
        let awaited = if round.ops.iter().any(is_decided) { self.metadata_round } else { 0 };
        self.queue.push_back((awaited, round));
    }

    /// Returns the oldest round if it may be written.
    pub(super) fn release(&mut self) -> Option<Round> {
        self.queue.front().filter(|(awaited, _)| *awaited <= self.confirmed_round)?;
        self.queue.pop_front().map(|(_, round)| round)
    }
}
