//! The comparison of a batch with one that may repeat it.

use crate::decompression_bytes_max;
use crate::open::open;
use crate::walk::Walker;
use bytes::Bytes;

/// Most bytes by which another timestamp lengthens a record, with the field of its length.
const TIMESTAMP_BYTES_MAX: usize = 10;

/// Returns true if two batches have the same keys, values and headers in the same order, and false
/// if one cannot be opened. It takes no memory beside [`decompression_bytes_max`] of both, and
/// decompresses `other` only as far as it can match `batch`.
pub fn is_same_but_for_timestamps(batch: &Bytes, other: &Bytes) -> bool {
    let Ok((records, count)) = open(batch, decompression_bytes_max(batch)) else { return false };
    let bytes_max = decompression_bytes_max(other).min(records.len() + count * TIMESTAMP_BYTES_MAX);
    let Ok((others, other_count)) = open(other, bytes_max) else { return false };

    let [mut records, mut others] = [&records, &others].map(|bytes| Walker::<false>::new(bytes, 0));
    let is_next_same =
        |_| records.after_timestamp().is_some_and(|rest| others.after_timestamp() == Some(rest));
    count == other_count && (0..count).all(is_next_same)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Compression::{self, Gzip, Lz4, Snappy, Zstd};
    use crate::{Record, encode, of_encoded};

    fn dated(timestamp_ms: i64) -> Record {
        let headers = vec![("h".to_owned(), Some("1".into()))];
        Record { key: Some("k".into()), value: Some("v".into()), headers, timestamp_ms }
    }

    #[test]
    fn only_timestamps_may_differ() {
        for codec in [Compression::None, Gzip, Snappy, Lz4, Zstd] {
            let first = encode(&[dated(5), dated(6)], codec, None).unwrap();
            let is_same = |records: &[Record]| {
                let other = encode(records, codec, None).unwrap();
                [(&first, &other), (&other, &first)].map(|(a, b)| is_same_but_for_timestamps(a, b))
            };

            assert_eq!(is_same(&[dated(1 << 40), dated(9)]), [true; 2], "{codec:?}");
            assert_eq!(is_same(&[dated(5)]), [false; 2], "{codec:?}");
            for changed in [
                Record { key: None, ..dated(6) },
                Record { value: Some("w".into()), ..dated(6) },
                Record { headers: vec![("h".to_owned(), Some("2".into()))], ..dated(6) },
            ] {
                assert_eq!(is_same(&[dated(5), changed]), [false; 2], "{codec:?}");
            }
        }
    }

    #[test]
    fn timestamps_may_be_most_of_a_batch() {
        for codec in [Compression::None, Gzip, Snappy, Lz4, Zstd] {
            let [at_once, spread] = [0_i64, 1 << 50].map(|step| {
                let record = |at| Record { timestamp_ms: at * step, ..Default::default() };
                encode(&Vec::from_iter((0..5_000).map(record)), codec, None).unwrap()
            });

            assert!(is_same_but_for_timestamps(&at_once, &spread), "{codec:?}");
            assert!(is_same_but_for_timestamps(&spread, &at_once), "{codec:?}");
        }
    }

    #[test]
    fn a_malformed_batch_is_the_same_as_none() {
        for codec in [Compression::None, Gzip] {
            let batch = of_encoded(&[0; 7], codec, 1).unwrap();
            assert!(!is_same_but_for_timestamps(&batch, &batch), "{codec:?}");
        }
    }
}
