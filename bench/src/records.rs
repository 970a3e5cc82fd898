//! The records that the hot paths handle.

use bytes::Bytes;
use weir_records::{self as records, Compression, Record, Stamp};

/// Default number of records in a batch.
pub const RECORDS: usize = 1_000;
/// Size of a record's value in bytes.
pub const VALUE_BYTES: usize = 100;

pub(crate) fn some_records(count: usize) -> Vec<Record> {
    let value = Bytes::from(vec![b'x'; VALUE_BYTES]);
    vec![
        Record { value: Some(value), timestamp_ms: 1_700_000_000_000, ..Default::default() };
        count
    ]
}

/// Returns a batch of `records` records.
pub fn batch(records: usize) -> Bytes {
    let stamp = Some(Stamp { id: -1, epoch: -1, sequence: -1 });
    records::encode(&some_records(records), Compression::None, stamp).expect("they are right")
}
