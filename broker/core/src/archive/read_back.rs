//! The proof that the archive still has records whose last copy on a disk may be given up.

use std::ops::Range;

/// Time after the last question for which segments are read, and for which they count as read.
const ASKED_MS: u64 = 60_000;

/// Records that the archiver reads back from the bucket, and how far it has come.
#[derive(Default)]
pub(crate) struct ReadBack {
    /// Before a deletion, the epoch of its assignment.
    pub(crate) epoch: u64,
    start: u64,
    unread: Range<u64>,
    /// Monotonic time at which the question and its answer are forgotten.
    until_ms: u64,
}

impl ReadBack {
    /// Forgets what was found for another epoch, in which other replicas were to leave.
    pub(crate) fn in_epoch(&mut self, epoch: u64) -> &mut Self {
        if self.epoch != epoch {
            *self = Self { epoch, ..Default::default() };
        }
        self
    }

    /// Returns true once the bucket has returned all these records intact.
    pub(crate) fn ask(&mut self, offsets: Range<u64>, now_ms: u64) -> bool {
        if now_ms >= self.until_ms || offsets.start < self.start {
            self.unread.start = offsets.start;
        }

        self.start = offsets.start;
        self.unread = self.unread.start.max(offsets.start)..offsets.end;
        self.until_ms = now_ms + ASKED_MS;
        self.unread.is_empty()
    }

    /// Returns the records that are to be read next.
    pub(crate) fn unread(&self, now_ms: u64) -> Option<Range<u64>> {
        (now_ms < self.until_ms && !self.unread.is_empty()).then(|| self.unread.clone())
    }

    /// Takes records that the bucket has lost. They are read again, with all later ones.
    pub(crate) fn withdraw(&mut self, lost: &Range<u64>) {
        if lost.end > self.start {
            self.unread.start = self.unread.start.min(lost.start.max(self.start));
        }
    }

    /// Takes records that the bucket has just returned intact, or that are not at stake.
    pub(crate) fn advance(&mut self, read: &Range<u64>) {
        if read.contains(&self.unread.start) {
            self.unread.start = read.end;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_count_as_read_only_without_a_gap_and_not_for_long() {
        let mut proof = ReadBack::default();
        assert!(proof.ask(5..5, 0) && !proof.ask(10..30, 0));

        proof.advance(&(20..30));
        proof.advance(&(10..20));
        assert_eq!(proof.unread(1), Some(20..30));
        proof.advance(&(20..30));
        assert!(proof.ask(15..30, 2));

        proof.withdraw(&(0..15));
        assert_eq!(proof.unread(2), None);
        proof.withdraw(&(10..20));
        assert_eq!(proof.unread(2), Some(15..30), "contrary evidence wins");
        proof.advance(&(15..30));

        assert!(!proof.ask(15..40, 3), "later records are not read yet");
        proof.advance(&(30..40));
        assert!(proof.ask(15..40, 4) && !proof.ask(0..40, 5), "nor are earlier ones");
        proof.advance(&(0..40));
        assert!(!proof.ask(0..40, 5 + ASKED_MS), "the proof is old");
        assert_eq!(proof.unread(5 + 2 * ASKED_MS), None);

        proof.advance(&(0..40));
        assert!(proof.in_epoch(0).ask(0..40, 6) && !proof.in_epoch(1).ask(0..40, 6));
    }
}
