//! Decides whether the copy of another replica may replace a damaged entry.
//!
//! Two entries are the same for Raft if they have one index and term, or if both are committed at
//! one index. Their records may still differ, because each replica compacts at its own pace. A copy
//! must bring back no record whose removal this replica has reported: a deleted key or an aborted
//! transaction would return.

use super::message::EntryCopy;
use crate::batch::{is_transactional, without_records};
use crate::entry::{EntryContext, EntryKind};
use crate::machine::partition::transactions::AbortedRanges;
use crate::storage::Fingerprint;
use raft::eraftpb::Entry;

/// What a replica knows of its damaged entry.
#[derive(Clone, Default)]
pub(crate) struct Wanted {
    pub(crate) index: u64,
    pub(crate) term: Option<u64>,
    pub(crate) checksum: Option<u32>,
    pub(crate) is_committed: bool,
    /// The aborted batches before the copy was requested. One that is forgotten later may have been
    /// emptied after the copy was read.
    pub(crate) aborted: AbortedRanges,
}

/// The state of compaction at the arrival of a copy.
#[derive(Clone, Copy, Default)]
pub(crate) struct Cleaning {
    /// Whether the partition is compacted, or has been.
    pub(crate) is_compacted: bool,
    /// The offset up to which this replica has cleaned.
    pub(crate) offset: u64,
    /// Whether the group still waits for the lender before it drops tombstones, or forgets aborts.
    pub(crate) awaits_lender: bool,
}

/// Why a copy is of no use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unfit {
    /// It may be another entry.
    OtherEntry,
    /// It may have records that this replica has removed.
    LessCompacted,
}

impl Wanted {
    /// Returns the entry to write.
    pub(crate) fn accept(&self, copy: &EntryCopy, cleaning: Cleaning) -> Result<Entry, Unfit> {
        let is_same = match self.term {
            Some(term) => term == copy.term,
            None => self.is_committed && copy.is_committed,
        };
        let mut entry = copy.entry(self.index).filter(|_| is_same).ok_or(Unfit::OtherEntry)?;

        let is_equal = self.checksum == Some(Fingerprint::of(&entry).checksum);
        let batch = EntryContext::of(&entry).filter(|context| context.kind == EntryKind::Batch);
        let Some(batch) = batch.filter(|_| !is_equal) else { return Ok(entry) };

        let is_in_transaction = is_transactional(&entry.data);
        let is_stale = !cleaning.awaits_lender && (cleaning.is_compacted || is_in_transaction);
        let is_behind =
            batch.base_offset < cleaning.offset && copy.cleaned_offset < cleaning.offset;
        if is_stale || is_behind {
            return Err(Unfit::LessCompacted);
        }

        if is_in_transaction && self.aborted.hides(batch.base_offset, batch.end_offset()) {
            entry.data = without_records(&entry.data).unwrap_or(entry.data);
        }
        Ok(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{HEADER_BYTES, ProducerStamp, in_transaction, synthetic};

    const MEMBER: Cleaning = Cleaning { is_compacted: false, offset: 0, awaits_lender: true };

    /// A batch of term 3 at the offset 10.
    fn copy() -> EntryCopy {
        let kind = EntryKind::Batch;
        let context = EntryContext { kind, base_offset: 10, count: 1, append_time_ms: 1 }.encode();
        let stamp = ProducerStamp { id: 1, epoch: 0, sequence: 0 };
        let data = synthetic(1, Some(stamp), b"value").into();
        EntryCopy { term: 3, context, data, ..Default::default() }
    }

    fn of_term(term: u64) -> Wanted {
        Wanted { term: Some(term), ..Default::default() }
    }

    #[test]
    fn a_copy_needs_the_same_term_or_must_be_committed_at_both_replicas() {
        assert_eq!(of_term(3).accept(&copy(), MEMBER).unwrap().data, copy().data);
        assert_eq!(of_term(2).accept(&copy(), MEMBER), Err(Unfit::OtherEntry));

        for (here, there) in [(true, true), (true, false), (false, true)] {
            let wanted = Wanted { is_committed: here, ..Default::default() };
            let copy = EntryCopy { is_committed: there, ..copy() };
            assert_eq!(wanted.accept(&copy, MEMBER).is_ok(), here && there);
        }
    }

    #[test]
    fn a_copy_brings_back_no_record_that_compaction_has_removed() {
        let fits = |wanted: &Wanted, offset, cleaned_offset, awaits_lender| {
            let cleaning = Cleaning { is_compacted: true, offset, awaits_lender };
            wanted.accept(&EntryCopy { cleaned_offset, ..copy() }, cleaning).is_ok()
        };
        assert!(fits(&of_term(3), 10, 0, true), "the entry was not cleaned here");
        assert!(fits(&of_term(3), 50, 50, true));
        assert!(!fits(&of_term(3), 50, 49, true));
        assert!(!fits(&of_term(3), 0, 0, false), "tombstones were dropped without the lender");

        let checksum = Some(Fingerprint::of(&copy().entry(0).unwrap()).checksum);
        assert!(fits(&Wanted { checksum, ..of_term(3) }, 50, 0, false), "it has the same records");
    }

    #[test]
    fn a_copy_brings_back_no_aborted_record() {
        let copy = EntryCopy { data: in_transaction(&copy().data), ..copy() };
        assert_eq!(of_term(3).accept(&copy, MEMBER).unwrap().data, copy.data);
        assert_eq!(of_term(3).accept(&copy, Cleaning::default()), Err(Unfit::LessCompacted));

        let wanted = Wanted { aborted: AbortedRanges::of(10, 11), ..of_term(3) };
        assert_eq!(wanted.accept(&copy, MEMBER).unwrap().data.len(), HEADER_BYTES);
    }
}
