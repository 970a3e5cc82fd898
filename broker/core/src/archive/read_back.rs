//! The proof that the archive still has records whose last copy on a disk may be given up.

use std::ops::Range;

/// Time after the last question for which segments are read, and for which they count as read.
const ASKED_MS: u64 = 60_000;

/// Records that the archiver reads back from the bucket, and how far it has come.
#[derive(Default)]
pub(crate) struct ReadBack {
    start: u64,
    unread: Range<u64>,
    /// Monotonic time at which the question and its answer are forgotten.
    until_ms: u64,
}

impl ReadBack {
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

    /// Takes records that the bucket has just returned intact.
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

        assert!(!proof.ask(15..40, 3), "later records are not read yet");
        proof.advance(&(30..40));
        assert!(proof.ask(15..40, 4) && !proof.ask(0..40, 5), "nor are earlier ones");
        proof.advance(&(0..40));
        assert!(!proof.ask(0..40, 5 + ASKED_MS), "the proof is old");
        assert_eq!(proof.unread(5 + 2 * ASKED_MS), None);
    }
}
