//! Offsets that transactions commit for consumer groups. They wait in their group until the
//! decision arrives through its [channel](crate::machine::channel).
//!
//! Of two offsets of a partition, the one that was written later wins, whichever is decided later.
//! [`Offset::committed_ms`] records that order.

use super::records::{Group, Offset, PendingOffsets, bytes_of};
use super::transactions::records::ProducerEpoch;
use super::{CoordinatorState, put};
use crate::machine::channel::{Step, StepKind, TakenStep};
use std::collections::BTreeSet;

impl Group {
    /// Returns the earliest time that orders a new offset after the pending ones of its partition.
    pub(super) fn after_pending_ms(&self, new: &Offset) -> u64 {
        let earlier = self.pending.iter().filter_map(|all| all.offset(new.topic, new.partition));
        earlier.map(|offset| offset.committed_ms + 1).max().unwrap_or(0)
    }

    /// Returns the committed offsets that a step would replace by older ones, if there are any. The
    /// leader adds them to the transaction first, so that its commit leaves them as they are.
    pub(super) fn newer_than_commit(&self, step: &Step) -> Option<PendingOffsets> {
        let ending = self.pending.iter().find(|all| step.commits && all.producer.id == step.key)?;
        let newer = |pending: &Offset| {
            let committed = self.offset(pending.topic, pending.partition)?;
            (committed.committed_ms > pending.committed_ms).then(|| committed.clone())
        };

        let offsets = Vec::from_iter(ending.offsets.iter().filter_map(newer));
        (!offsets.is_empty()).then_some(PendingOffsets { producer: ending.producer, offsets })
    }

    /// Returns replacements for the pending offsets of partitions whose offsets are deleted, so
    /// that no commit brings them back. An offset of -1 means none.
    pub(super) fn void_pending(&self, deleted: &BTreeSet<(u64, u32)>) -> Vec<PendingOffsets> {
        let void =
            |old: &Offset| Offset { offset: -1, leader_epoch: -1, metadata: String::new(), ..*old };
        let replacements = self.pending.iter().map(|all| {
            let affected = all.offsets.iter().filter(|offset| deleted.contains(&offset.key()));
            PendingOffsets { producer: all.producer, offsets: affected.map(void).collect() }
        });
        replacements.filter(|all| !all.offsets.is_empty()).collect()
    }
}

impl CoordinatorState {
    /// Takes a step outside the log, as its leader would, unless it is taken already.
    pub fn catch_up(&mut self, taken: &TakenStep) {
        let TakenStep { source, step } = taken;
        if step.number <= self.taken.last(*source) {
            return;
        }

        let group = self.group(&step.group);
        if let Some(newer) = group.and_then(|group| group.newer_than_commit(step)) {
            self.add_pending(&step.group, newer.producer, &newer.offsets);
        }
        self.take_step(&step.group, taken);
    }

    /// Applies a step for the group with a full name.
    pub(super) fn take_step(&mut self, name: &str, TakenStep { source, step }: &TakenStep) {
        self.taken.record(*source, step.number);
        let group = self.edit(name);
        let before = group.bytes();
        let at = group.pending.iter().position(|pending| pending.producer.id == step.key);
        let ended = at.map(|at| group.pending.remove(at));
        if step.kind() == StepKind::Join {
            let producer = ProducerEpoch { id: step.key, epoch: step.epoch.into() };
            group.pending.push(PendingOffsets { producer, offsets: Vec::new() });
        } else if let Some(ended) = ended.filter(|_| step.commits) {
            put(&mut group.offsets, &ended.offsets);
        }
        let after = group.bytes();
        self.bytes.replace(name, before, after);
    }

    /// Adds offsets to those of a producer that has joined the group with a full name.
    pub(super) fn add_pending(&mut self, name: &str, producer: ProducerEpoch, offsets: &[Offset]) {
        let mut all = self.edit(name).pending.iter_mut();
        if let Some(pending) = all.find(|pending| pending.producer == producer) {
            let replaced = put(&mut pending.offsets, offsets);
            self.bytes.replace(name, replaced, bytes_of(offsets));
        }
    }
}
