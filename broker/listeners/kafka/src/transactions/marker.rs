//! The control batch that stands in for a batch without records. Logs contain no control batches.

use bytes::Bytes;
use weir_engine::model::LogBatch;

/// A commit marker that belongs to no producer, in the order of a batch's fields: offset, length,
/// leader epoch, magic, checksum, attributes, last offset delta, two timestamps, producer id, epoch,
/// sequence, and count. Its record has the key `0, COMMIT` and the value `0, 0`.
const MARKER: &[u8] = b"\
    \0\0\0\0\0\0\0\0\
    \0\0\0\x42\
    \0\0\0\0\
    \x02\
    \x12\xb7\xad\x51\
    \0\x30\
    \0\0\0\0\
    \xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\
    \xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\
    \0\0\0\x01\
    \x20\0\0\0\x08\0\0\0\x01\x0c\0\0\0\0\0\0\0";

/// Replaces a batch that an abort or compaction has emptied by a marker at its last offset.
/// librdkafka moves its position and its committed offset only past records and markers, so a
/// consumer would otherwise never reach the end of a log that ends with such a batch.
pub(crate) fn mark_if_emptied(batch: &mut LogBatch) {
    if weir_records::is_emptied(&batch.data) {
        batch.base_offset = batch.end_offset() - 1;
        batch.count = 1;
        batch.data = Bytes::from_static(MARKER);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::records::RecordBatchDecoder;

    #[test]
    fn another_implementation_reads_the_marker_as_a_commit_without_a_producer() {
        let mut bytes = Bytes::from_static(MARKER);
        let records = RecordBatchDecoder::decode(&mut bytes).unwrap().records;
        let [record] = &records[..] else { panic!("{records:?}") };
        assert!(record.control && record.producer_id == -1 && bytes.is_empty());
        assert_eq!(record.key.as_deref(), Some(&[0, 0, 0, 1][..]));
    }
}
