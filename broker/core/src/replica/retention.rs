//! Retention: at which checkpoint the leader cuts a partition's log, and how each replica removes
//! the entries before the cut. Each replica truncates a log without readers on its own.

use crate::features::LEVEL_ASSIGNMENTS;
use crate::machine::metadata::state::TopicSpec;
use crate::replica::Replica;
use crate::replica::log::CheckpointInfo;
use crate::storage::{StoreError, WriteOp};
use std::borrow::Borrow;

/// Index of the newest checkpoint before which all entries may be removed: they have expired, the
/// log after them reaches the size limit, or they are kept only until they are acknowledged.
/// `keep_from` is the smallest position of a subscription; no entry from there on is removed.
/// Nothing expires if `now_ms` is not known.
pub fn cut(
    checkpoints: impl DoubleEndedIterator<Item = impl Borrow<CheckpointInfo>>,
    spec: &TopicSpec,
    log_bytes: u64,
    now_ms: Option<u64>,
    keep_from: Option<u64>,
) -> Option<u64> {
    if !spec.has_retention() {
        return None;
    }
    let age_ms = |c: &CheckpointInfo| now_ms?.checked_sub(c.append_time_ms);
    let expired = |c: &CheckpointInfo| {
        spec.retention_ms > 0 && age_ms(c).is_some_and(|age| age >= spec.retention_ms)
    };
    let behind = |c: &CheckpointInfo| log_bytes.saturating_sub(c.log_bytes);
    let too_much =
        |c: &CheckpointInfo| spec.retention_bytes > 0 && behind(c) >= spec.retention_bytes;
    // A scheduled message is not needed after it is published. The position of the schedule's
    // subscription shows which messages are.
    let is_queue = spec.until_acknowledged || !spec.schedule_for.is_empty();
    let consumed = is_queue && keep_from.is_some();
    let read = |c: &CheckpointInfo| keep_from.is_none_or(|from| c.next_offset <= from);
    let mut newest_first = checkpoints.rev().map(|c| *c.borrow());
    newest_first.find(|c| (expired(c) || too_much(c) || consumed) && read(c)).map(|c| c.index)
}

impl Replica {
    /// Removes entries after a new cut was applied.
    pub(super) fn follow_cut(&mut self, ops: &mut Vec<WriteOp>) {
        let Some(state) = self.machine().partition() else { return };
        let cut = (state.cut.index, state.segments.local_cut().removed_offset);
        if cut > self.cut_seen {
            self.cut_seen = cut;
            // If a read fails, the next periodic check of retention repeats the removal.
            let _ = self.remove_cut(ops);
        }
    }

    /// Removes the entries that are no longer needed, as far as a checkpoint replaces them.
    pub(crate) fn remove_cut(&mut self, ops: &mut Vec<WriteOp>) -> Result<(), StoreError> {
        let Some(index) = self.cut_point().filter(|_| !self.archive.is_held) else { return Ok(()) };
        let kept = self.kept_bytes();
        let state_bytes_max = if self.profile().has_readers {
            u64::MAX
        } else {
            self.limits.truncation_state_bytes_max
        };
        if let Some(info) = self.raft.mut_store().truncate(index, state_bytes_max)? {
            self.deleted_bytes += kept.saturating_sub(self.kept_bytes());
            ops.push(WriteOp::Truncate {
                group: self.id,
                index: info.index,
                offset: info.next_offset,
            });
        }
        Ok(())
    }

    /// Index of the newest checkpoint before which entries may be removed.
    fn cut_point(&self) -> Option<u64> {
        let mut points = self.log().checkpoints().iter().skip(1).rev();
        let point = if self.profile().has_readers {
            let state = self.machine().partition()?;
            let removed_offset = state.segments.local_cut().removed_offset;
            let local = state.cut.offset + 1..=removed_offset.max(self.tiering.abandoned_offset);
            points.find(|c| c.index <= state.cut.index || local.contains(&c.next_offset))
        } else if self.machine().level() >= LEVEL_ASSIGNMENTS {
            // Not the newest: a follower that lacks a few entries should not need the whole state.
            points.skip(1).find(|c| c.state_bytes <= self.limits.truncation_state_bytes_max)
        } else {
            None
        };
        point.map(|c| c.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::metadata::state::Cleanup;
    use crate::machine::metadata::state::CleanupPolicy::{Compact, CompactAndDelete};

    fn points() -> Vec<CheckpointInfo> {
        let point = |i: u64| CheckpointInfo {
            index: i * 10,
            term: 1,
            next_offset: i * 100,
            log_bytes: i * 1000,
            append_time_ms: i * 60_000,
            state_bytes: 0,
        };
        (1..=5).map(point).collect()
    }

    #[test]
    fn cuts_by_time_and_by_size_and_never_past_a_subscription() {
        let by_time = TopicSpec { retention_ms: 60_000, ..Default::default() };
        assert_eq!(cut(points().iter(), &by_time, 6000, Some(240_000), None), Some(30));
        assert_eq!(cut(points().iter(), &by_time, 6000, Some(240_000), Some(250)), Some(20));
        assert_eq!(cut(points().iter(), &by_time, 6000, Some(240_000), Some(99)), None);
        assert_eq!(
            cut(points().iter(), &by_time, 6000, None, None),
            None,
            "nothing expires without a confirmed clock"
        );
        let by_size = TopicSpec { retention_bytes: 2000, ..Default::default() };
        assert_eq!(cut(points().iter(), &by_size, 6000, None, None), Some(40));
        assert_eq!(
            cut(points().iter(), &TopicSpec::default(), 6000, Some(u64::MAX / 2), None),
            None
        );
    }

    #[test]
    fn a_topic_that_is_only_compacted_has_no_retention() {
        for (policy, expected) in [(Compact, None), (CompactAndDelete, Some(50))] {
            let cleanup = Some(Cleanup { policy: policy.into(), ..Default::default() });
            let spec =
                TopicSpec { retention_ms: 1, retention_bytes: 1, cleanup, ..Default::default() };
            assert_eq!(cut(points().iter(), &spec, 6000, Some(900_000), None), expected);
        }
    }

    #[test]
    fn scheduled_messages_are_removed_once_they_are_published() {
        let scheduled = TopicSpec { schedule_for: "default/t".into(), ..Default::default() };
        assert_eq!(
            cut(points().iter(), &scheduled, 6000, Some(0), None),
            None,
            "the position of the schedule is not known yet"
        );
        assert_eq!(cut(points().iter(), &scheduled, 6000, Some(0), Some(0)), None);
        assert_eq!(cut(points().iter(), &scheduled, 6000, Some(0), Some(399)), Some(30));
    }

    #[test]
    fn a_queue_keeps_what_is_not_acknowledged_and_all_while_it_has_no_position() {
        let queue = TopicSpec { until_acknowledged: true, ..Default::default() };
        let cuts = [None, Some(99), Some(399)].map(|at| cut(points().iter(), &queue, 0, None, at));
        assert_eq!(cuts, [None, None, Some(30)]);
    }

    #[test]
    fn a_retention_of_the_largest_values_keeps_everything() {
        for retention_ms in [u64::MAX, u64::MAX - 60_000, i64::MAX as u64] {
            let spec = TopicSpec { retention_ms, retention_bytes: u64::MAX, ..Default::default() };
            assert_eq!(
                cut(points().iter(), &spec, 6000, Some(240_000), None),
                None,
                "{retention_ms} ms"
            );
        }
        // The log is shorter than its checkpoints record, and the clock is behind their times.
        let spec = TopicSpec { retention_ms: 1, retention_bytes: 1, ..Default::default() };
        assert_eq!(cut(points().iter(), &spec, 500, Some(1), None), None);
    }
}
