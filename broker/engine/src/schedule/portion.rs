//! Messages that a scheduler holds in memory to publish them: as many of those that are due as fit,
//! and their batches. Pure.

use super::message::Message;
use crate::subscribe::response::owned;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use weir_core::replica::tail::LogBatch;
use weir_records::{self as records, Record};

/// Memory of a message, in bytes.
fn memory_bytes(record: &Record) -> usize {
    size_of::<Message>()
        + record.headers.len() * size_of::<(String, Option<Bytes>)>()
        + records::encoded_bytes_max(record)
}

/// The first messages of a list that fit in memory together, at least one. They are added in any
/// order, and never take more memory than the limit, or than one message.
pub(super) struct Portion {
    /// by position in the list
    messages: BTreeMap<usize, Message>,
    bytes: usize,
    bytes_max: usize,
    end: usize,
}

impl Portion {
    /// Creates an empty portion of a list of `count` messages.
    pub(super) fn new(count: usize, bytes_max: usize) -> Self {
        Self { messages: BTreeMap::new(), bytes: 0, bytes_max, end: count }
    }

    /// Position of the first message that does not fit.
    pub(super) fn end(&self) -> usize {
        self.end
    }

    /// Memory of the messages, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns true if the message at a position was added and fits.
    pub(super) fn contains(&self, position: usize) -> bool {
        self.messages.contains_key(&position)
    }

    /// The messages in the order of the list.
    pub(super) fn into_messages(self) -> impl Iterator<Item = Message> {
        self.messages.into_values()
    }

    /// Adds messages of a batch. `wanted` has their offsets, in order, and their positions.
    pub(super) fn add_batch(&mut self, batch: &LogBatch, wanted: &[(u64, usize)]) {
        // batches that cannot be decoded were acknowledged when they were first read
        let _ = records::decode_as(&batch.data, |index, record| {
            let offset = batch.base_offset + index as u64;
            if let Ok(at) = wanted.binary_search_by_key(&offset, |(offset, _)| *offset) {
                self.add(wanted[at].1, offset, record);
                if let Some(added) = self.messages.get_mut(&wanted[at].1) {
                    added.appended_ms = batch.append_time_ms;
                }
            }
        });
    }

    fn add(&mut self, position: usize, offset: u64, record: Record) {
        if position >= self.end {
            return;
        }
        let message = Message::new(offset, owned(record));
        self.bytes += memory_bytes(&message.record);
        self.messages.insert(position, message);
        while self.bytes > self.bytes_max
            && self.messages.len() > 1
            && let Some((last, message)) = self.messages.pop_last()
        {
            self.bytes -= memory_bytes(&message.record);
            self.end = last;
        }
    }
}

/// Messages that are published together.
pub(super) struct Batch {
    /// Offsets in the log of scheduled messages.
    pub(super) offsets: Vec<u64>,
    /// The messages as they are published.
    pub(super) records: Vec<Record>,
    /// Earliest time at which one of them could have been published, in ms since the epoch.
    pub(super) ready_ms: u64,
}

impl Batch {
    /// Divides the messages into two batches.
    pub(super) fn split(mut self) -> (Self, Self) {
        let half = self.offsets.len() / 2;
        let second = Self {
            offsets: self.offsets.split_off(half),
            records: self.records.split_off(half),
            ready_ms: self.ready_ms,
        };
        (self, second)
    }
}

/// Groups messages in order into batches within the limits; a larger message has its own batch.
pub(super) fn pack(
    messages: impl Iterator<Item = Message>,
    messages_max: usize,
    bytes_max: usize,
) -> VecDeque<Batch> {
    let mut out: VecDeque<Batch> = VecDeque::new();
    let mut bytes = 0;
    for Message { offset, record, due_ms, appended_ms, .. } in messages {
        let ready_ms = due_ms.max(appended_ms);
        let more = records::encoded_bytes_max(&record);
        let fits = |b: &&mut Batch| b.offsets.len() < messages_max && bytes + more <= bytes_max;
        match out.back_mut().filter(fits) {
            Some(batch) => {
                bytes += more;
                batch.offsets.push(offset);
                batch.records.push(record);
                batch.ready_ms = batch.ready_ms.min(ready_ms);
            }
            None => {
                bytes = weir_core::batch::HEADER_BYTES + more;
                out.push_back(Batch { offsets: vec![offset], records: vec![record], ready_ms });
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use weir_records::Compression;

    fn record(bytes: usize) -> Record {
        Record { value: Some(vec![1; bytes].into()), ..Default::default() }
    }

    proptest! {
        #[test]
        fn a_portion_has_as_many_of_the_first_messages_as_fit_in_whatever_order_they_are_read(
            list in proptest::collection::vec((0usize..3_000, any::<u32>(), any::<bool>()), 0..40),
            limit in 0usize..20_000,
        ) {
            let mut read: Vec<usize> = (0..list.len()).filter(|at| list[*at].2).collect();
            read.sort_by_key(|at| list[*at].1);
            let mut portion = Portion::new(list.len(), limit);
            for at in read {
                portion.add(at, at as u64, record(list[at].0));
                prop_assert!(portion.bytes() <= limit || portion.messages.len() == 1);
            }
            let (mut fitting, mut bytes, mut end) = (Vec::new(), 0, list.len());
            for at in (0..list.len()).filter(|at| list[*at].2) {
                bytes += memory_bytes(&record(list[at].0));
                if bytes > limit && !fitting.is_empty() {
                    end = at;
                    break;
                }
                fitting.push(at as u64);
            }
            prop_assert_eq!(portion.end(), end);
            let found: Vec<u64> = portion.into_messages().map(|message| message.offset).collect();
            prop_assert_eq!(found, fitting);
        }

        #[test]
        fn batches_keep_order_and_are_as_large_as_their_encoding(
            sizes in proptest::collection::vec((0usize..400, 0usize..5, 0usize..300), 0..60),
            limit in 100usize..2_000,
            most in 1usize..20,
        ) {
            let of_size = |(value, headers, header): &(usize, usize, usize)| Record {
                headers: vec![("name".to_owned(), Some(vec![2; *header].into())); *headers],
                ..record(*value)
            };
            let list: Vec<Record> = sizes.iter().map(of_size).collect();
            let messages = (0..).zip(list.clone()).map(|(at, record)| Message::new(at, record));
            let batches = pack(messages, most, limit);
            for Batch { offsets, records, .. } in &batches {
                let bytes = records::encode(records, Compression::None, None).unwrap().len();
                let count = offsets.len();
                prop_assert!(count == 1 || bytes <= limit, "{count} messages of {bytes} bytes");
                prop_assert!(count == records.len() && count <= most);
            }
            let offsets: Vec<u64> = batches.iter().flat_map(|b| b.offsets.clone()).collect();
            prop_assert_eq!(offsets, (0..list.len() as u64).collect::<Vec<_>>());
            let records: Vec<Record> =
                batches.iter().flat_map(|b| b.records.iter().cloned()).collect();
            prop_assert_eq!(&records, &list);

            let large = batches.into_iter().filter(|batch| batch.offsets.len() > 1);
            for (first, second) in large.map(Batch::split) {
                prop_assert!(!first.offsets.is_empty() && !second.offsets.is_empty());
                for Batch { offsets, records, .. } in [first, second] {
                    let expected = offsets.iter().map(|offset| list[*offset as usize].clone());
                    prop_assert_eq!(records, expected.collect::<Vec<_>>());
                }
            }
        }
    }

    #[test]
    fn a_message_does_not_keep_its_batch_in_memory() {
        let data = records::encode(&[record(9), record(1_000)], Compression::None, None).unwrap();
        let batch = LogBatch { base_offset: 5, count: 2, term: 1, append_time_ms: 0, data };
        let mut portion = Portion::new(1, usize::MAX);
        portion.add_batch(&batch, &[(5, 0)]);
        assert!(portion.contains(0) && batch.data.is_unique());
    }
}
