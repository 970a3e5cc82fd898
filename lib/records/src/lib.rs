//! Records and their encoding: Kafka's record batch v2
//! (<https://kafka.apache.org/documentation/#recordbatch>) and the partition of a key, for clients
//! and for brokers that receive or deliver plain messages. Batches are untrusted input: no memory
//! is allocated because of a number that a batch merely declares.

#![warn(missing_docs)]

mod check;
mod compare;
mod compression;
mod decompressed_size;
mod encoder;
mod format;
mod framing;
mod keyed;
mod open;
mod partitioner;
mod reserved;
mod snappy;
mod walk;

use bytes::Bytes;
use walk::Walker;

pub use check::{Checked, check_records};
pub use compare::{HeaderRule, is_repetition};
pub use decompressed_size::DecompressedSize;
pub use encoder::{
    Builder, batch_bytes_max, encode, encoded_bytes_max, of_encoded, with_max_timestamp, with_stamp,
};
pub use format::{Compression, DECOMPRESSED_BYTES_MAX, HEADERS_MAX, READ_BYTES_MAX, Record, Stamp};
pub use framing::{Framing, NotRepacked, framing, repack, repacked_bytes_max};
pub use keyed::{Keyed, KeyedRecord, is_compacted, is_emptied, retain};
pub use open::{
    DecodedMax, Undecodable, decoded_max, decompressed_size, decompression_bytes_max,
    is_too_large_decompressed,
};
pub use partitioner::{hash_of, partition_of};
pub use reserved::{ineffective_header_warning, is_ineffective_header};
pub use weir_batch::seal;

/// Decodes the records of one batch, in order. Keys and values are slices of the batch or of its
/// decompressed form. A batch is decoded as a whole or not at all: a single record that is
/// malformed or cut off, or a header whose name is not UTF-8, makes the whole batch undecodable.
pub fn decode(batch: &Bytes) -> Result<Vec<Record>, String> {
    decode_as(batch, |_, record| record)
}

/// Decodes a batch like [`decode`], and converts each record with `make`, which also receives the
/// distance of the record's offset from the base offset. That is its index in the batch, unless the
/// batch [is compacted](is_compacted).
pub fn decode_as<T>(batch: &Bytes, make: impl FnMut(usize, Record) -> T) -> Result<Vec<T>, String> {
    decode_all(batch, READ_BYTES_MAX, HEADERS_MAX, make).map_err(|error| error.to_string())
}

/// Decodes a batch like [`decode`], but fails if it decompresses to more than
/// `decompressed_bytes_max` or has more than `headers_max` headers.
pub fn decode_within(
    batch: &Bytes,
    decompressed_bytes_max: usize,
    headers_max: u64,
) -> Result<Vec<Record>, Undecodable> {
    decode_within_as(batch, decompressed_bytes_max, headers_max, |_, record| record)
}

/// Decodes a batch like [`decode_within`], and converts its records like [`decode_as`].
pub fn decode_within_as<T>(
    batch: &Bytes,
    decompressed_bytes_max: usize,
    headers_max: u64,
    make: impl FnMut(usize, Record) -> T,
) -> Result<Vec<T>, Undecodable> {
    let bytes_max = decompressed_bytes_max.min(READ_BYTES_MAX);
    decode_all(batch, bytes_max, headers_max.min(HEADERS_MAX), make)
}

fn decode_all<T>(
    batch: &Bytes,
    decompressed_bytes_max: usize,
    headers_max: u64,
    mut make: impl FnMut(usize, Record) -> T,
) -> Result<Vec<T>, Undecodable> {
    let (records, count) = open::open(batch, decompressed_bytes_max)?;
    if is_compacted(batch) || weir_batch::has_append_time(batch) {
        return decode_rewritten(batch, &records, count, headers_max, &mut make);
    }
    decode_records(batch, &records, count, headers_max, make)
}

/// Decodes a batch that brokers have compacted or given its append time.
#[cold]
#[inline(never)] // keeps the decoding of other batches short
fn decode_rewritten<T>(
    batch: &Bytes,
    records: &Bytes,
    count: usize,
    headers_max: u64,
    make: &mut dyn FnMut(usize, Record) -> T,
) -> Result<Vec<T>, Undecodable> {
    let keyed = is_compacted(batch).then(|| Keyed::check(batch, records.clone(), count));
    let keyed = keyed.transpose()?;
    let mut deltas = keyed.iter().flat_map(Keyed::records).map(|r| r.offset_delta as usize);
    let append_time_ms = weir_batch::append_time_ms(batch);
    let make = |index, record: Record| {
        let timestamp_ms = append_time_ms.unwrap_or(record.timestamp_ms);
        make(deltas.next().unwrap_or(index), Record { timestamp_ms, ..record })
    };
    decode_records(batch, records, count, headers_max, make)
}

#[inline(always)] // called for each batch
fn decode_records<T>(
    batch: &Bytes,
    records: &Bytes,
    count: usize,
    headers_max: u64,
    mut make: impl FnMut(usize, Record) -> T,
) -> Result<Vec<T>, Undecodable> {
    let base_timestamp = weir_batch::base_timestamp_ms(batch);
    let mut out = Vec::with_capacity(count);
    let mut walker = Walker::<false>::new(records, headers_max);
    for at in 0..count {
        let mut headers = Vec::new();
        let fields = walker.record(|name, value| {
            let name = str::from_utf8(&records[name]).ok()?.to_owned();
            headers.push((name, value.map(|value| records.slice(value))));
            Some(())
        });
        let fields = match fields {
            Some(fields) => fields,
            None if walker.is_full => return Err(Undecodable::Headers),
            None => return Err(walk::malformed(at, count).into()),
        };
        let key = fields.key.map(|key| records.slice(key));
        let value = fields.value.map(|value| records.slice(value));
        let timestamp_ms = base_timestamp.wrapping_add(fields.timestamp_delta);
        out.push(make(at, Record { key, value, headers, timestamp_ms }));
    }
    Ok(out)
}

/// Reads the wall clock in ms since the epoch, the unit of timestamps and of all other times in
/// Weir. A clock before the epoch reads 0.
pub fn now_ms() -> u64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::encoder::{put_varint, varint_bytes};
    use super::*;
    use proptest::prelude::*;
    use weir_batch::{BatchHeader, HEADER_BYTES, ProducerStamp};

    fn any_record() -> impl Strategy<Value = Record> {
        let bytes = || proptest::collection::vec(any::<u8>(), 0..50).prop_map(Bytes::from);
        let headers = proptest::collection::vec(
            ("[a-c]{0,2}|\\PC{0,4}", proptest::option::of(bytes())),
            0..4,
        );
        (proptest::option::of(bytes()), proptest::option::of(bytes()), headers, 0i64..1 << 45)
            .prop_map(|(key, value, headers, timestamp_ms)| Record {
                key,
                value,
                headers,
                timestamp_ms,
            })
    }

    #[test]
    fn the_last_header_of_a_name_counts_also_where_it_has_no_value() {
        let header =
            |name: &str, value: Option<&'static str>| (name.to_owned(), value.map(Bytes::from));
        let headers = vec![header("a", Some("1")), header("b", Some("2")), header("a", Some("3"))];
        let mut record = Record { headers, ..Default::default() };
        assert_eq!(record.header("a").unwrap(), "3");
        record.headers.push(header("a", None));
        assert_eq!((record.header("a"), record.header("c")), (None, None));
        record.set_header("a", "4");
        assert_eq!(record.headers, [header("b", Some("2")), header("a", Some("4"))]);
    }

    use kafka_protocol::records as kafka;

    fn as_kafka_reads(record: &Record, at: usize, stamp: Option<Stamp>) -> kafka::Record {
        let stamp = stamp.unwrap_or(Stamp { id: -1, epoch: -1, sequence: -1 });
        let text = |name: &String| kafka_protocol::protocol::StrBytes::from_string(name.clone());
        kafka::Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: 0,
            producer_id: stamp.id,
            producer_epoch: stamp.epoch,
            timestamp_type: kafka::TimestampType::Creation,
            offset: at as i64,
            sequence: stamp.sequence.wrapping_add(at as i32),
            timestamp: record.timestamp_ms,
            key: record.key.clone(),
            value: record.value.clone(),
            headers: record
                .headers
                .iter()
                .map(|(name, value)| (text(name), value.clone()))
                .collect(),
        }
    }

    /// A batch of one uncompressed record of these bytes.
    fn batch_of(record: &[u8]) -> Bytes {
        of_encoded(record, Compression::None, 1).unwrap()
    }

    /// The crate `kafka-protocol` allocated memory for the number of headers that a record
    /// declared, which aborted the process.
    #[test]
    fn a_record_of_two_billion_headers_is_refused_before_there_is_memory_for_them() {
        let mut record = vec![0, 0, 0, 1, 1];
        put_varint(&mut record, i64::from(i32::MAX));
        let mut bytes = Vec::new();
        put_varint(&mut bytes, record.len() as i64);
        bytes.extend(record);
        assert_eq!(
            decode(&batch_of(&bytes)),
            Err("record 0 of 1 is malformed or cut off".to_owned())
        );
    }

    /// An empty header takes two bytes in the batch and 56 in memory, and compresses to almost
    /// nothing.
    #[test]
    fn a_batch_of_too_many_empty_headers_is_refused() {
        let headers = HEADERS_MAX + 1;
        let mut record = vec![0, 0, 0, 1, 1];
        put_varint(&mut record, headers as i64);
        record.extend(vec![0; 2 * headers as usize]);
        let mut bytes = Vec::new();
        put_varint(&mut bytes, record.len() as i64);
        bytes.extend(record);
        assert!(decode(&batch_of(&bytes)).is_err());
    }

    #[test]
    fn the_append_time_of_a_batch_is_the_timestamp_of_all_its_records() {
        let records = [5, 9, 7].map(|timestamp_ms| Record { timestamp_ms, ..Default::default() });
        for codec in [Compression::None, Compression::Zstd] {
            let published = encode(&records, codec, None).unwrap();
            let stored = weir_batch::with_append_time(&published, 1_000);
            let times = |batch| decode_as(batch, |delta, record| (delta, record.timestamp_ms));
            assert_eq!(times(&stored).unwrap(), [(0, 1_000), (1, 1_000), (2, 1_000)]);
            let compacted = retain(&stored, &mut |delta, _, _| delta == 1).unwrap().unwrap();
            assert_eq!(times(&compacted).unwrap(), [(1, 1_000)]);
            assert!(BatchHeader::check_stored(&stored).is_ok());
            assert!(BatchHeader::validate(&stored).is_err(), "only brokers state an append time");
        }
    }

    #[test]
    fn numbers_take_the_bytes_they_are_counted_with() {
        for value in (0..64)
            .flat_map(|bit| {
                [1i64 << bit, (1i64 << bit).wrapping_neg(), (1i64 << bit).wrapping_sub(1)]
            })
            .chain([0])
        {
            let mut out = Vec::new();
            put_varint(&mut out, value);
            assert_eq!(out.len(), varint_bytes(value), "{value}");
            let mut walker = Walker::<false>::new(&out, 0);
            assert_eq!((walker.varint(10), walker.bytes_left()), (Some(value), 0));
        }
    }

    proptest! {
        #[test]
        fn batches_are_compatible_with_the_kafka_protocol_crate(
            mut records in proptest::collection::vec(any_record(), 1..20),
            codec in 0usize..5,
            sequence in proptest::option::of(0i32..1000),
        ) {
            use Compression::*;
            // That crate keeps headers in a map, so repeated names are tested separately.
            for record in &mut records {
                let mut names = std::collections::BTreeSet::new();
                record.headers.retain(|(name, _)| names.insert(name.clone()));
            }
            let stamp = sequence.map(|sequence| Stamp { id: 9, epoch: 1, sequence });
            let as_theirs = |(at, record)| as_kafka_reads(record, at, stamp);
            let theirs: Vec<kafka::Record> = records.iter().enumerate().map(as_theirs).collect();
            let batch = encode(&records, [None, Gzip, Snappy, Lz4, Zstd][codec], stamp).unwrap();
            let decoded = kafka::RecordBatchDecoder::decode(&mut batch.clone()).unwrap();
            prop_assert_eq!(&decoded.records, &theirs);
            let compression = [
                kafka::Compression::None,
                kafka::Compression::Gzip,
                kafka::Compression::Snappy,
                kafka::Compression::Lz4,
                kafka::Compression::Zstd,
            ][codec];
            let mut written = bytes::BytesMut::new();
            let options = kafka::RecordEncodeOptions { version: 2, compression };
            kafka::RecordBatchEncoder::encode(&mut written, &theirs, &options).unwrap();
            prop_assert_eq!(decode(&written.freeze()).unwrap(), records);
        }

        #[test]
        fn records_survive_every_codec_and_the_broker_accepts_the_batch(
            records in proptest::collection::vec(any_record(), 1..20),
            codec in 0usize..5,
            sequence in proptest::option::of(0i32..1000),
        ) {
            use Compression::*;
            let compression = [None, Gzip, Snappy, Lz4, Zstd][codec];
            let stamp = sequence.map(|sequence| Stamp { id: 9, epoch: 1, sequence });
            let batch = encode(&records, compression, stamp).unwrap();
            let header = BatchHeader::validate(&batch).unwrap();
            prop_assert_eq!(header.count as usize, records.len());
            let most = batch_bytes_max(&records);
            let expected = batch.len()..batch.len() + 32 * records.len();
            prop_assert!(compression != None || expected.contains(&most));
            prop_assert_eq!(header.codec as usize, codec);
            let producer = sequence.map(|sequence| ProducerStamp { id: 9, epoch: 1, sequence });
            prop_assert_eq!(header.producer, producer);
            if let Some(stamp) = stamp {
                let other = encode(&records, compression, Option::None).unwrap();
                prop_assert_eq!(&with_stamp(&other, stamp), &batch);
            }
            let most = decoded_max(&batch);
            prop_assert_eq!(most.records, records.len());
            prop_assert!(most.headers >= records.iter().map(|r| r.headers.len()).sum::<usize>());
            prop_assert_eq!(decode(&batch).unwrap(), records);
        }

        #[test]
        fn measuring_the_decompressed_size_of_any_bytes_does_not_panic(
            mut bytes in proptest::collection::vec(any::<u8>(), 0..80),
            codec in 0u8..8,
            known: bool,
        ) {
            let magics: [&[u8]; 5] = [
                &[], &[0x1f, 0x8b], &snappy::SNAPPY_HEADER[..],
                &[4, 0x22, 0x4d, 0x18], &[0x28, 0xb5, 0x2f, 0xfd],
            ];
            if known {
                let magic = magics.get(codec as usize).copied().unwrap_or_default();
                bytes.splice(0..0, magic.iter().copied());
            }
            let mut batch = vec![0; HEADER_BYTES];
            batch[22] = codec;
            batch.extend(bytes);
            let batch = Bytes::from(batch);
            is_too_large_decompressed(&batch);
            prop_assert!(decompression_bytes_max(&batch) <= READ_BYTES_MAX);
        }

        #[test]
        fn garbage_is_refused_without_panic(
            bytes in proptest::collection::vec(any::<u8>(), 0..200),
        ) {
            prop_assert!(BatchHeader::validate(&bytes).is_err());
        }
    }

    #[test]
    fn the_decompressed_size_is_known_before_decompression() {
        let zeros =
            |mib: usize| Record { value: Some(vec![0; mib << 20].into()), ..Default::default() };
        let noise: Vec<u8> =
            (0..3_000_000u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_be_bytes()).collect();
        let noise = Record { value: Some(noise.into()), ..Default::default() };
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
            for (record, too_much) in
                [(zeros(0), false), (zeros(31), false), (noise.clone(), false), (zeros(33), true)]
            {
                let batch = encode(std::slice::from_ref(&record), codec, None).unwrap();
                let plain =
                    encode(&[record], Compression::None, None).unwrap().len() - HEADER_BYTES;
                match decompressed_size(&batch).unwrap() {
                    DecompressedSize::Exactly(bytes) => assert_eq!(bytes, plain, "{codec:?}"),
                    DecompressedSize::AtMost(most) => {
                        assert!(
                            most >= plain && most <= plain + (256 << 10),
                            "{codec:?} {most} {plain}"
                        )
                    }
                }
                assert_eq!(is_too_large_decompressed(&batch), too_much, "{codec:?} {plain}");
                assert_eq!(
                    decode(&batch).is_err(),
                    too_much,
                    "{codec:?} {plain}: publish and delivery agree"
                );
                assert!(is_within(&batch), "{codec:?} {plain}");
            }
        }
    }

    /// Returns true if the announced memory suffices to decode the batch.
    fn is_within(batch: &Bytes) -> bool {
        decode(batch).is_err()
            || decode_within(batch, decompression_bytes_max(batch), HEADERS_MAX).is_ok()
    }

    /// The trailer declares 1 KiB, and no reader decompresses more than that.
    #[test]
    fn a_batch_that_declares_a_wrong_decompressed_size_cannot_be_decoded() {
        let record = Record { value: Some(vec![0; 20 << 20].into()), ..Default::default() };
        let mut batch = encode(&[record], Compression::Gzip, None).unwrap().to_vec();
        let end = batch.len();
        batch[end - 4..].copy_from_slice(&1024u32.to_le_bytes());
        seal(&mut batch);
        let batch = Bytes::from(batch);
        assert_eq!(decompression_bytes_max(&batch), 1024);
        assert!(
            decode_within(&batch, decompression_bytes_max(&batch), HEADERS_MAX).is_err()
                && decode(&batch).is_err()
        );
    }

    /// The dead letter of such a message was once stored and could not be read.
    #[test]
    fn a_message_of_the_largest_size_can_be_read_with_the_headers_that_brokers_add() {
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
            let value = vec![0; DECOMPRESSED_BYTES_MAX - 20];
            let mut record = Record { value: Some(value.into()), ..Default::default() };
            assert!(!is_too_large_decompressed(&encode(&[record.clone()], codec, None).unwrap()));
            record.set_header("weir-dead-topic", "x".repeat(507));
            let moved = encode(&[record], codec, None).unwrap();
            assert!(decode(&moved).is_ok() && is_within(&moved), "{codec:?}");
            assert!(
                decode_within(&moved, decompression_bytes_max(&moved), HEADERS_MAX).is_ok(),
                "{codec:?}"
            );
        }
    }

    /// A batch of 62 bytes that declared 1,000,000 records once reserved the memory budget of all
    /// subscriptions.
    #[test]
    fn a_batch_needs_no_memory_for_what_its_bytes_cannot_hold() {
        let size = (32u32 << 20).to_le_bytes();
        let gzip = [&b"\x1f\x8b\x08\0\0\0\0\0\0\0\x03\0\0\0\0\0"[..], &size].concat();
        let lz4 = [&b"\x04\x22\x4d\x18\x48\x40"[..], &size, &[0; 9]].concat();
        let zstd = [&b"\x28\xb5\x2f\xfd\xa0"[..], &size, &[1, 0, 0]].concat();
        let batches: [(Compression, &[u8]); 6] = [
            (Compression::None, b"x"),
            (Compression::Gzip, &gzip),
            (Compression::Snappy, b"\x80\x80\x80\x10"),
            (Compression::Lz4, &lz4),
            (Compression::Zstd, &zstd),
            (Compression::Zstd, b"x"),
        ];
        for (codec, records) in batches {
            let batch = of_encoded(records, codec, 1_000_000).unwrap();
            let nothing = DecodedMax { decompression_bytes: 0, records: 0, headers: 0 };
            assert_eq!(decoded_max(&batch), nothing, "{codec:?} {records:?}");
            assert!(decode(&batch).is_err(), "{codec:?} {records:?}");
        }
    }

    #[test]
    fn batches_of_equal_records_are_accepted_however_small_they_become() {
        let count = 200_000;
        // length, attributes, time, offset, no key, no value, no headers
        let records = [12u8, 0, 0, 0, 1, 1, 0].repeat(count);
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
            let compressed = compression::compress(Vec::new(), codec, &records).unwrap();
            let batch = of_encoded(&compressed, codec, count as i32).unwrap();
            assert!(BatchHeader::validate(&batch).is_ok(), "{codec:?} {}", batch.len());
            assert_eq!(decode(&batch).unwrap().len(), count, "{codec:?}");
        }
    }

    /// Only the size of the last member can be read from the trailer, and not all readers decode
    /// more than one member.
    #[test]
    fn a_batch_of_two_gzip_members_cannot_be_decoded_by_any_reader() {
        let record = |bytes| Record { value: Some(vec![0; bytes].into()), ..Default::default() };
        let member = |bytes| encode(&[record(bytes)], Compression::Gzip, None).unwrap();
        let both = [&member(33 << 20)[..], &member(10)[HEADER_BYTES..]].concat();
        let batch = of_encoded(&both[HEADER_BYTES..], Compression::Gzip, 2).unwrap();
        assert!(decode(&batch).is_err() && is_within(&batch));
        let two = [&member(10)[..], &member(10)[HEADER_BYTES..]].concat();
        let batch = of_encoded(&two[HEADER_BYTES..], Compression::Gzip, 2).unwrap();
        assert_eq!(decode(&batch), Err("the batch has more than one gzip member".to_owned()));
        let whole = of_encoded(&member(10)[HEADER_BYTES..], Compression::Gzip, 1).unwrap();
        assert_eq!(decode(&whole).unwrap().len(), 1);
    }

    #[test]
    fn a_batch_with_more_headers_than_readers_accept_is_not_encoded() {
        let with = |headers| Record {
            headers: vec![(String::new(), None); headers as usize],
            ..Default::default()
        };
        let half = HEADERS_MAX / 2;
        assert!(
            decode(&encode(&[with(half), with(half)], Compression::None, None).unwrap()).is_ok()
        );
        assert!(encode(&[with(half), with(half + 1)], Compression::None, None).is_err());
    }

    #[test]
    fn a_batch_with_more_headers_than_allowed_is_reported_as_such() {
        let headers = vec![("a".to_owned(), None); 10];
        let batch =
            encode(&[Record { headers, ..Default::default() }], Compression::None, None).unwrap();
        assert_eq!(decode_within(&batch, 0, 9), Err(Undecodable::Headers));
        assert!(decode_within(&batch, 0, 10).is_ok());
    }

    #[test]
    fn a_batch_that_decompresses_beyond_the_limit_is_refused() {
        let zeros = Record { value: Some(vec![0; 1 << 20].into()), ..Default::default() };
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
            let batch = encode(&vec![zeros.clone(); 4], codec, None).unwrap();
            assert!(batch.len() < 1 << 20, "{codec:?} made {} bytes", batch.len());
            assert_eq!(decode(&batch).unwrap().len(), 4);
            let records = batch.slice(HEADER_BYTES..);
            let error = compression::decompress(&records, codec as u8, 1 << 20).unwrap_err();
            assert!(error.to_string().contains("exceeds"), "{codec:?}: {error}");
        }
    }
}
