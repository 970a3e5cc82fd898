//! What a group must know about the other groups after an accepted loss of data.

use super::channel::{Source, Step, StepKind, Taken, TakenStep};
use crate::ids::RaftGroupId;
use std::collections::BTreeMap;

/// The end of a group that may have lost entries.
#[derive(Debug, Default)]
pub(crate) struct KeptEnd {
    pub(crate) offset: u64,
    /// Number of the seeks of each subscription.
    pub(crate) seeks: BTreeMap<u64, u64>,
}

/// What remains of the groups of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Remains {
    /// The groups that may have lost entries.
    pub(crate) ends: BTreeMap<u64, KeptEnd>,
    /// Their end offsets, by topic id and partition.
    pub(crate) partitions: BTreeMap<(u64, u32), u64>,
    /// The commits of Kafka's transactions that coordinators are going to send.
    pub(crate) commits: Vec<TakenStep>,
    /// No participant has taken a step with this number, or a higher one.
    pub(crate) last_step: u64,
}

impl Remains {
    /// Returns the step that aborts a producer's open transaction at a participant, or `None` if
    /// its commit is going to arrive. A participant that may have lost entries always aborts: it
    /// may have only a part of the committed transaction, or an earlier one.
    pub(crate) fn abort(
        &self,
        participant: RaftGroupId,
        consumer_group: &str,
        producer: u64,
        taken: &Taken,
    ) -> Option<TakenStep> {
        let commits = |TakenStep { source, step }: &TakenStep| {
            (step.target, &*step.group, step.key) == (participant.0, consumer_group, producer)
                && step.number > taken.last(*source)
        };
        if !self.ends.contains_key(&participant.0) && self.commits.iter().any(commits) {
            return None;
        }

        // With the last number of any channel, the step advances none.
        let kind = StepKind::End.into();
        let step = Step { number: taken.last(0), kind, key: producer, ..Default::default() };
        Some(TakenStep { source: 0, step })
    }

    /// Returns the offset from which the origins of a source may name other messages in future.
    pub(crate) fn reused_from(&self, source: &Source) -> Option<u64> {
        let end = self.ends.get(&source.group)?;
        let is_seek_kept = end.seeks.get(&source.subscription) >= Some(&source.seeks);
        Some(if is_seek_kept { end.offset } else { 0 })
    }
}
