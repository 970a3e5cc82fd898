//! The check that Kafka's consumers need. They compute the offset of a record from its delta, and
//! continue after the last one that they have read. Weir's own readers count the records instead.

use crate::{HEADER_BYTES, Reader, compression, decompression_bytes_max};
use bytes::Bytes;

/// Checks that a batch consists of exactly the records that it declares, that they are well formed,
/// and that the offset delta of each is its index. The checksum is not verified. It takes no memory
/// beside [`decompression_bytes_max`].
pub fn check_offsets(batch: &Bytes) -> Result<(), String> {
    let count = batch.get(57..).and_then(<[u8]>::first_chunk).ok_or("the batch is cut off")?;
    let (count, encoded) = (i32::from_be_bytes(*count), batch.slice(HEADER_BYTES..));
    let records = match batch[22] & 0b111 {
        0 => encoded,
        codec => compression::decompress(&encoded, codec, decompression_bytes_max(batch))
            .map_err(|error| error.to_string())?,
    };
    let end = records.len();
    let mut reader = Reader { bytes: &records, at: 0, end, headers_left: 0, is_full: false };
    for index in 0..i64::from(count) {
        match reader.offset_delta() {
            Some(delta) if delta == index => {}
            Some(delta) => return Err(format!("record {index} has the offset delta {delta}")),
            None => return Err(format!("record {index} of {count} is malformed or cut off")),
        }
    }
    // librdkafka reads records until the batch ends, whatever number it declares.
    match end - reader.at {
        0 => Ok(()),
        bytes => Err(format!("{bytes} bytes follow the last of {count} records")),
    }
}

impl Reader<'_> {
    /// Passes over a record whose fields fill it exactly, and returns its offset delta.
    fn offset_delta(&mut self) -> Option<i64> {
        let length = self.short()?.length()??;
        let end = std::mem::replace(&mut self.end, self.at + length);
        self.at += 1; // attributes
        self.varint()?; // timestamp
        let delta = self.short()?.varint()?;
        self.short()?.part_range()?; // key
        self.short()?.part_range()?; // value
        for _ in 0..u64::try_from(self.short()?.varint()?).ok()? {
            self.short()?.part_range()??;
            self.short()?.part_range()?;
        }
        (self.at == std::mem::replace(&mut self.end, end)).then_some(delta)
    }

    /// Fails unless the next number ends within five bytes, as Kafka's numbers of 32 bits do.
    fn short(&mut self) -> Option<&mut Self> {
        self.bytes.get(self.at..)?.iter().take(5).any(|byte| byte & 0x80 == 0).then_some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Compression::{self, Gzip, Lz4, Snappy, Zstd};
    use crate::{Record, encode, of_encoded};

    #[test]
    fn only_well_formed_records_that_are_numbered_by_their_places_pass() {
        // length, attributes, time, offset (zigzag), no key, no value, no headers
        let numbered =
            |deltas: &[u8]| deltas.iter().flat_map(|d| [12, 0, 0, *d, 1, 1, 0]).collect();
        let cases: [(Vec<u8>, i32, bool); 11] = [
            (numbered(&[0, 2]), 2, true),
            (numbered(&[0, 0]), 2, false),
            (numbered(&[0, 126]), 2, false),
            (numbered(&[1]), 1, false),
            (numbered(&[0, 126]), 1, false),
            (numbered(&[0]), 2, false),
            (vec![0; 7], 1, false),
            (vec![22, 0, 0, 128, 128, 128, 128, 128, 0, 1, 1, 0], 1, false), // 0 in six bytes
            (vec![14, 0, 0, 0, 1, 1, 0, 0], 1, false), // a byte after the headers
            (vec![16, 0, 0, 0, 1, 1, 2, 1, 1], 1, false), // a header without a name
            (vec![16, 0, 0, 0, 1, 1, 2, 0, 1], 1, true),
        ];
        for codec in [Compression::None, Gzip, Snappy, Lz4, Zstd] {
            for (records, count, passes) in &cases {
                let compressed = compression::compress(Vec::new(), codec, records).unwrap();
                let checked = check_offsets(&of_encoded(&compressed, codec, *count).unwrap());
                assert_eq!(checked.is_ok(), *passes, "{codec:?} {records:?}: {checked:?}");
            }
            let mut record = Record { value: Some(vec![7; 999].into()), ..Default::default() };
            record.set_header("name", "value");
            let batch = encode(&vec![record; 300], codec, None).unwrap();
            assert_eq!(check_offsets(&batch), Ok(()));
            for end in [0, 60, 61, 99] {
                assert!(check_offsets(&batch.slice(..end)).is_err(), "{codec:?} {end}");
            }
        }
    }
}
