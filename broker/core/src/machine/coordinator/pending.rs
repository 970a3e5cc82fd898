//! Offsets that transactions commit for consumer groups. They wait in their group until the
//! decision arrives through its [channel](crate::machine::channel).

use super::records::{Offset, PendingOffsets, bytes_of};
use super::transactions::records::ProducerEpoch;
use super::{CoordinatorState, put};
use crate::machine::channel::{StepKind, TakenStep};

impl CoordinatorState {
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
