//! The part of a replica in the archive: the segment that is due, and its piece of a journal.

use crate::archive::pieces::{Base, Chain, PieceOrder, PiecePlan};
use crate::archive::segments::Segment;
use crate::archive::uploads::{Batches, Material, Upload, full_index};
use crate::archive::{ArchiveLimits, LogSource};
use crate::machine::metadata::state::ArchiveClaim;
use crate::replica::Replica;
use crate::storage::WriteOp;
use raft::Storage as _;
use std::ops::Range;

/// What a replica remembers of the archive beside its replicated state.
#[derive(Default)]
pub(crate) struct ArchiveProgress {
    /// An end of the log that no segment has reached, and the monotonic time at which it was seen.
    waiting: Option<(u64, u64)>,
    /// Whether the last upload had new batches.
    has_appended: bool,
    /// A listed index, and the offsets of a damaged segment below it that are still local.
    pub(super) patch: Option<(Segment, Range<u64>)>,
    /// Whether a point needs the log as it is, so that it is neither truncated nor compacted.
    pub(crate) is_held: bool,
}

/// A checkpoint with which a piece may begin.
struct BaseChoice {
    index: u64,
    state_bytes: u64,
    /// Size of the state and of the entries after it.
    bytes: u64,
    is_applied: bool,
}

/// Segments.
impl Replica {
    /// Offset before which all kept records are in segments of an archive.
    pub fn covered_offset(&self, archive: u64) -> u64 {
        self.machine().partition().map_or(0, |state| state.covered_offset(archive))
    }

    /// Estimated bytes of log that are in no segment of an archive.
    pub(crate) fn unarchived_bytes(&self, archive: u64) -> u64 {
        let covered = self.covered_offset(archive);
        if covered < self.machine().next_offset() { self.bytes_from(covered) } else { 0 }
    }

    /// Returns the segment that this leader should upload now.
    pub(crate) fn plan_upload(
        &mut self,
        claim: &ArchiveClaim,
        limits: &ArchiveLimits,
        now_ms: u64,
        ops: &mut Vec<WriteOp>,
    ) -> Option<Upload> {
        let state = self.machine().partition()?;
        if state.has_cold_records() && state.segments.archive() != claim.archive {
            return None;
        }

        // An index would remove bounds at which a rewrite continues.
        let index =
            full_index(state.segments.segments_in(claim.archive), limits).map(<[_]>::to_vec);
        self.advance_rewrite();
        let material = match index.filter(|_| !self.is_rewriting()) {
            Some(segments) => Material::Index(segments),
            None if self.archive.patch.is_some() => self.patch(claim.archive)?,
            // They take turns, or a busy partition would never replace a segment.
            None if self.archive.has_appended => self
                .replacement(claim.archive, limits)
                .or_else(|| self.due_batches(claim.archive, limits, now_ms, ops))?,
            None => self
                .due_batches(claim.archive, limits, now_ms, ops)
                .or_else(|| self.replacement(claim.archive, limits))?,
        };
        self.archive.has_appended = matches!(material, Material::Batches { .. });

        let segments = &self.machine().partition()?.segments;
        let name = segments.next_name(claim.generation, self.term(), self.last_index());
        let bytes = match &material {
            Material::Index(_) => 0,
            Material::Replacement(batches) | Material::Patch { batches, .. } => {
                self.bytes_from(batches.offsets.start)
            }
            Material::Batches { merged, batches } => {
                let earlier = merged.map_or(0, |segment| segment.extent.bytes);
                earlier + self.bytes_from(batches.offsets.start)
            }
        };
        Some(Upload { group: self.id, name, material, bytes })
    }

    fn patch(&mut self, archive: u64) -> Option<Material> {
        let (index, offsets) = self.archive.patch.take()?;
        let is_listed = self.machine().partition()?.segments.segments_in(archive).contains(&index);
        Some(Material::Patch { index, batches: self.batches(offsets).filter(|_| is_listed)? })
    }

    fn replacement(&mut self, archive: u64, limits: &ArchiveLimits) -> Option<Material> {
        let offsets = self.next_rewrite(archive, limits)?;
        self.batches(offsets).map(Material::Replacement)
    }

    fn due_batches(
        &mut self,
        archive: u64,
        limits: &ArchiveLimits,
        now_ms: u64,
        ops: &mut Vec<WriteOp>,
    ) -> Option<Material> {
        let start = self.covered_offset(archive);
        let stable = self.machine().partition()?.stable_offset();
        self.archive.waiting.take_if(|(end, _)| *end <= start);
        if stable <= start {
            return None;
        }

        // A segment ends at a checkpoint if it can, because a base then has few entries.
        let (_, since_ms) = *self.archive.waiting.get_or_insert((stable, now_ms));
        let is_old = now_ms.saturating_sub(since_ms) >= limits.segment_ms;
        let pending = self.bytes_from(start);
        let end = if is_old || start < self.wanted_offsets().end {
            // Only the last segment of a backlog reaches this checkpoint.
            if pending <= limits.object_bytes {
                self.checkpoint(ops);
            }
            stable
        } else if pending < limits.object_bytes / 2 {
            return None;
        } else {
            let is_large = |end: &u64| {
                pending.saturating_sub(self.bytes_from(*end)) >= limits.object_bytes / 2
            };
            let ends = self.log().checkpoints().iter().map(|c| c.next_offset);
            let at_checkpoint =
                ends.filter(|end| (start + 1..=stable).contains(end)).find(is_large);
            let is_overdue = pending >= 2 * limits.object_bytes;
            at_checkpoint.or(Some(stable).filter(|end| is_overdue && is_large(end)))?
        };

        let state = self.machine().partition()?;
        let last = state.segments.segments_in(archive).last();
        let merged = last.filter(|last| last.level == 0 && last.extent.bytes < limits.merge_bytes);
        Some(Material::Batches { merged: merged.copied(), batches: self.batches(start..end)? })
    }

    fn batches(&self, offsets: Range<u64>) -> Option<Batches> {
        let aborted = self.machine().partition()?.transactions.aborted().clone();
        Some(Batches { group: self.id, log: self.log_source(), offsets, aborted })
    }

    fn log_source(&self) -> LogSource {
        LogSource { tail: self.log().tail().clone(), store: self.log().store().clone() }
    }
}

/// Journals.
impl Replica {
    /// Returns what a journal gets of this group; `None` if that is too much.
    pub(crate) fn plan_piece(
        &self,
        order: &PieceOrder,
        limits: &ArchiveLimits,
    ) -> Option<PiecePlan> {
        if order.index > self.committed() {
            return None;
        }

        let is_affordable = |bytes| bytes <= limits.piece_bytes_max;
        let bytes_after = |chain: &Chain| self.bytes_of(order.index - chain.index);
        let chain = order.previous.filter(|(chain, _)| {
            self.may_continue(chain, order) && is_affordable(bytes_after(chain))
        });
        // Only the entries count, because no segment would make a state smaller.
        let base = self.newest_base(order).filter(|base| {
            is_affordable(base.bytes - base.state_bytes)
                && chain.is_none_or(|(chain, age_ms)| self.replaces(base, &chain, age_ms, limits))
        });

        let (after, bytes, tombstones_end, base) = match (base, chain) {
            (Some(base), _) => {
                (base.index, base.bytes, self.tombstones_end(), Some(self.to_base(&base)?))
            }
            (None, Some((chain, _))) => {
                (chain.index, bytes_after(&chain), chain.tombstones_end, None)
            }
            (None, None) => return None,
        };
        Some(PiecePlan {
            group: self.id,
            term: self.raft.raft.raft_log.term(order.index).ok().filter(|term| *term > 0)?,
            bytes,
            tombstones_end,
            base,
            indexes: after + 1..order.index + 1,
            log: self.log_source(),
        })
    }

    /// Committed entries are the same under every leader, unless data was lost. A record in the
    /// chain would return if its tombstone were neither in the log nor in a segment.
    fn may_continue(&self, chain: &Chain, order: &PieceOrder) -> bool {
        chain.index <= order.index
            && chain.base_offset <= order.covered_offset
            && self.tombstones_end() <= order.covered_offset.max(chain.tombstones_end)
            && self.log().term(chain.index).is_ok_and(|term| term == chain.term)
    }

    /// Offset before which the log may lack tombstones.
    fn tombstones_end(&self) -> u64 {
        self.compaction_limits().tombstones.next_offset
    }

    /// Returns true if a new base is smaller than the entries that it spares, or if the old one is
    /// due. A new leader may have no recent checkpoint yet, so a large base waits for one.
    fn replaces(
        &self,
        base: &BaseChoice,
        chain: &Chain,
        age_ms: u64,
        limits: &ArchiveLimits,
    ) -> bool {
        let spared = self.bytes_of(base.index.saturating_sub(chain.index));
        let is_smaller = !base.is_applied && (1..spared).contains(&base.state_bytes);
        let is_small = base.bytes <= chain.bytes + limits.merge_bytes;
        is_smaller || age_ms >= limits.rebase_ms * if is_small { 1 } else { 2 }
    }

    /// Finds the newest state at or before the noted index whose records are all in segments.
    fn newest_base(&self, order: &PieceOrder) -> Option<BaseChoice> {
        let is_covered =
            |index, next_offset| index <= order.index && next_offset <= order.covered_offset;
        let state_bytes = self.log().checkpoints().back()?.state_bytes;
        if is_covered(self.applied.index, self.machine().next_offset()) {
            let index = self.applied.index;
            let stored = self.sized_checkpoints().next_back()?;
            // Of a busy group, a recent checkpoint may be the smaller choice.
            if stored.index <= order.previous.map_or(u64::MAX, |(chain, _)| chain.index) {
                return Some(BaseChoice {
                    index,
                    state_bytes,
                    bytes: state_bytes,
                    is_applied: true,
                });
            }
        }

        // The store may not have a checkpoint of entries that are not persisted.
        let persisted = self.raft.raft.raft_log.persisted;
        let is_usable = |index, next_offset| index <= persisted && is_covered(index, next_offset);
        let stored = self.sized_checkpoints().rfind(|c| is_usable(c.index, c.next_offset))?;
        let bytes = stored.state_bytes + self.total_bytes().saturating_sub(stored.log_bytes);
        let state_bytes = stored.state_bytes;
        Some(BaseChoice { index: stored.index, state_bytes, bytes, is_applied: false })
    }

    fn to_base(&self, choice: &BaseChoice) -> Option<Base> {
        if !choice.is_applied {
            return Some(Base::Stored(choice.index));
        }

        match self.applied.to_write(self.id, self.log().term(choice.index).ok()?) {
            (_, WriteOp::PutCheckpoint { checkpoint, .. }) => {
                Some(Base::Applied(checkpoint.into()))
            }
            (_, WriteOp::PutUnencoded { checkpoint, .. }) => Some(Base::Unencoded(checkpoint)),
            _ => None,
        }
    }
}
