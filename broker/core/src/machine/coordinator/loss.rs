//! The records with which a coordinator continues after an accepted loss of data.

use super::CoordinatorState;
use super::records::{Change, Offset, Offsets, PendingOffsets, Record};
use crate::ids::RaftGroupId;
use crate::machine::loss::Remains;

impl CoordinatorState {
    /// Highest number of a step that it has sent or taken.
    pub(crate) fn highest_step(&self) -> u64 {
        self.taken.highest().max(self.transactions.last_number())
    }

    /// Returns the records that fence its producers, abort open transactions, and limit the offsets
    /// of its consumer groups to the kept ends.
    pub(crate) fn after_loss(
        &self,
        id: RaftGroupId,
        remains: &Remains,
        now_ms: u64,
    ) -> Vec<Record> {
        let mut records = Vec::new();
        let mut add = |name: &str, change: Change| {
            let level = change.level().stored();
            records.push(Record { group: name.to_owned(), change: Some(change), level });
        };

        for (name, update) in self.transactions.fence_all(remains.last_step, now_ms) {
            add(name, Change::Transaction(update.into()));
        }

        for group in self.groups() {
            let offsets = limited(&group.offsets, remains);
            if !offsets.is_empty() {
                add(&group.name, Change::Commit(Offsets { offsets }));
            }

            for &PendingOffsets { producer, ref offsets } in &group.pending {
                let change = match remains.abort(id, &group.name, producer.id, &self.taken) {
                    Some(abort) => Change::Step(abort),
                    None => Change::Pend(PendingOffsets {
                        producer,
                        offsets: limited(offsets, remains),
                    }),
                };
                add(&group.name, change);
            }
        }
        records
    }
}

/// Returns replacements for the offsets beyond a kept end, which would skip new records.
fn limited(offsets: &[Offset], remains: &Remains) -> Vec<Offset> {
    let limit = |offset: &Offset| {
        let end = *remains.partitions.get(&offset.key())? as i64;
        (offset.offset > end).then(|| Offset { offset: end, leader_epoch: -1, ..offset.clone() })
    };
    offsets.iter().filter_map(limit).collect()
}
