//! Keeps a transactional batch from being acknowledged directly after a refused one.
//!
//! librdkafka takes an acknowledgement as one of all earlier batches, too. That is wrong once it has
//! reused the sequence numbers of an aborted batch: the partition refuses the batches with those
//! numbers, but stores the one after them. The transaction would commit without its first records.

use super::check::Batch;
use std::collections::HashMap;
use weir_core::batch::{BatchHeader, ProducerStamp, is_transactional};
use weir_core::machine::partition::producer::sequence_add;

/// Limit of the gaps that a connection remembers.
const GAPS_MAX: usize = 2 * crate::transactions::PARTICIPANTS_MAX;

/// The sequence numbers of a transactional batch.
pub(super) struct Span {
    topic: String,
    partition: u32,
    stamp: ProducerStamp,
    count: u32,
}

impl Span {
    /// Returns `None` for a batch outside of transactions, or without a valid header.
    pub(super) fn of(batch: &Batch) -> Option<Self> {
        if !is_transactional(&batch.data) {
            return None;
        }

        let header = BatchHeader::check_stored(&batch.data).ok()?;
        Some(Self {
            topic: batch.topic.clone(),
            partition: batch.partition,
            stamp: header.producer?,
            count: header.count,
        })
    }
}

/// The stamp that follows a connection's last batch, if that batch was not acknowledged; by topic,
/// partition and producer id.
#[derive(Default)]
pub(super) struct Gaps(HashMap<(String, u32, u64), ProducerStamp>);

impl Gaps {
    /// Takes the outcomes of a connection in order. Returns true if the batch may be acknowledged.
    pub(super) fn acknowledges(&mut self, span: Span, is_stored: bool) -> bool {
        let Span { topic, partition, stamp, count } = span;
        let key = (topic, partition, stamp.id);
        let follows_gap = self.0.remove(&key) == Some(stamp);
        if is_stored && !follows_gap {
            return true;
        }

        if self.0.len() >= GAPS_MAX {
            self.0.extract_if(|_, _| true).next();
        }
        let sequence = sequence_add(stamp.sequence, count);
        self.0.insert(key, ProducerStamp { sequence, ..stamp });
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(partition: u32, sequence: i32) -> Span {
        let stamp = ProducerStamp { id: 1, epoch: 0, sequence };
        Span { topic: "t".into(), partition, stamp, count: 2 }
    }

    #[test]
    fn batches_behind_a_refused_one_are_acknowledged_only_when_they_are_repeated() {
        let mut gaps = Gaps::default();
        assert!(!gaps.acknowledges(span(0, 0), false));
        assert!(gaps.acknowledges(span(1, 2), true), "another partition");

        // Another leader has acknowledged the first batch, so it is not repeated here.
        let answers = [2, 4, 2, 4].map(|sequence| gaps.acknowledges(span(0, sequence), true));
        assert_eq!(answers, [false, false, true, true]);
        assert!(gaps.0.is_empty());
    }
}
