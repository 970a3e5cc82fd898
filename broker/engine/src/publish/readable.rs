//! Batches that not every client reads or finds, when they are published and when they are already
//! stored. The broker of these tests has no Kafka listener.

use super::check::{Batch, Checked};
use super::commit::{self, Memory};
use crate::error::{Error, ErrorKind};
use crate::facade::fetch::TopicPartition;
use crate::facade::log::OpenLog;
use crate::{Broker, testing};
use bytes::Bytes;
use weir_core::batch::{BatchHeader, max_timestamp_ms};
use weir_records::{
    Compression, Framing, Record, decode, encode, framing, is_emptied, of_encoded, retain,
    with_max_timestamp,
};
use weir_security::Session;

/// Length, attributes, time, offset, no key, no value, no headers.
const RECORD: [u8; 7] = [12, 0, 0, 0, 1, 1, 0];

/// A topic with one partition.
struct Topic {
    broker: Broker,
    session: Session,
}

fn batch(data: Bytes) -> Batch {
    Batch { topic: "default/t".to_owned(), topic_id: 0, partition: 0, data }
}

impl Topic {
    async fn new() -> Self {
        let engine = testing::start().await;
        engine.create_topic(1).await;
        Self { broker: Broker::new(engine), session: Session::default() }
    }

    async fn publish(&self, data: Bytes) -> Result<u64, Error> {
        Ok(self.broker.publish(&self.session, batch(data)).await?.base_offset)
    }

    /// Publishes as Kafka's producers do.
    async fn produce(&self, data: Bytes) -> Result<u64, Error> {
        let submitted =
            self.broker.appender(&self.session).submit(&self.session, vec![batch(data)]).await;
        Ok(submitted.outcomes().await.remove(0)?.base_offset)
    }

    /// Stores a batch without any check.
    async fn store(&self, data: Bytes) {
        let engine = &self.broker.engine;
        let partition = engine.find_partition("default/t", 0).unwrap();
        let header = BatchHeader::check_stored(&data).unwrap();
        commit::one(engine, Checked { partition, header, data }, Memory::Reserve).await.unwrap();
    }

    /// Returns the batch at an offset as it is stored.
    async fn stored(&self, offset: u64) -> Bytes {
        let engine = &self.broker.engine;
        let log = engine.view.partition(engine.find_partition("default/t", 0).unwrap().group);
        log.unwrap().read(offset, 0).await.unwrap().remove(0).data
    }

    async fn log(&self) -> OpenLog<'_> {
        let at = TopicPartition { topic: "default/t".to_owned(), topic_id: 0, partition: 0 };
        self.broker.open_log(&self.session, &at).await.unwrap()
    }
}

/// LZ4 with linked blocks, and Zstandard with a window of 256 MiB. Each has one stored block.
fn unreadable_for_java() -> [Bytes; 2] {
    let lz4 = [&b"\x04\x22\x4d\x18\x40\x40\xc0\x07\0\0\x80"[..], &RECORD, &[0; 4]].concat();
    let zstd = [&b"\x28\xb5\x2f\xfd\0\x90\x39\0\0"[..], &RECORD].concat();
    [(lz4, Compression::Lz4), (zstd, Compression::Zstd)]
        .map(|(records, codec)| of_encoded(&records, codec, 1).unwrap())
}

fn timed(timestamps: &[i64], codec: Compression) -> Bytes {
    let record = |&timestamp_ms: &i64| Record { timestamp_ms, ..Default::default() };
    encode(&Vec::from_iter(timestamps.iter().map(record)), codec, None).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_checked_whichever_listeners_a_broker_has() {
    let topic = Topic::new().await;
    let false_offset = [12, 0, 0, 2, 1, 1, 0];
    for (records, codec) in [(false_offset, Compression::None), (RECORD, Compression::Gzip)] {
        let refusal = topic.publish(of_encoded(&records, codec, 1).unwrap()).await.unwrap_err();
        assert_eq!(refusal.kind, ErrorKind::InvalidRecords);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_framing_that_java_cannot_read_is_refused_as_by_kafka_or_stored_in_a_common_one() {
    let topic = Topic::new().await;
    for data in unreadable_for_java() {
        assert_eq!(topic.produce(data.clone()).await.unwrap_err().kind, ErrorKind::InvalidRecords);
        let stored = topic.stored(topic.publish(data).await.unwrap()).await;
        assert_eq!(framing(&stored), Framing::Common);
        assert_eq!(decode(&stored).unwrap(), [Record::default()]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_framing_that_java_cannot_read_is_served_in_a_common_one() {
    let topic = Topic::new().await;
    for data in unreadable_for_java() {
        topic.store(data).await;
    }
    let served = topic.log().await.read(0, 1 << 20).await.unwrap();
    assert_eq!(served.len(), 2);
    for batch in served {
        assert_eq!(framing(&batch.data), Framing::Common);
        assert_eq!(decode(&batch.data).unwrap(), [Record::default()]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_of_gzip_are_stored_as_one() {
    let topic = Topic::new().await;
    // header, one stored block, checksum and size of an empty member
    let empty = b"\x1f\x8b\x08\0\0\0\0\0\0\xff\x01\0\0\xff\xff\0\0\0\0\0\0\0\0";
    let members = [&timed(&[0], Compression::Gzip)[61..], &empty[..]].concat();
    topic.produce(of_encoded(&members, Compression::Gzip, 1).unwrap()).await.unwrap();
    assert_eq!(decode(&topic.stored(0).await).unwrap(), [Record::default()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_timestamp_of_a_published_batch_is_that_of_its_records() {
    let topic = Topic::new().await;
    for declared in [-1, 6, i64::MAX] {
        let honest = timed(&[5, 9, 7], Compression::Lz4);
        let offset = topic.produce(with_max_timestamp(&honest, declared)).await.unwrap();
        let stored = topic.stored(offset).await;
        assert_eq!((max_timestamp_ms(&stored), stored), (9, honest));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_finds_stored_batches_whose_largest_timestamp_is_unset() {
    let topic = Topic::new().await;
    for first in (0..20).step_by(2) {
        let honest = timed(&[1_000 + first, 1_001 + first], Compression::Snappy);
        topic.store(with_max_timestamp(&honest, -1)).await;
    }
    let log = topic.log().await;
    let find = async |wanted| log.find_timestamp(wanted).await.unwrap().map(|found| found.offset);
    for offset in 0..20 {
        assert_eq!(find(Some(1_000 + offset as i64)).await, Some(offset));
    }
    assert_eq!([find(None).await, find(Some(1_020)).await], [Some(19), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_repeats_its_offset_gets_past_any_number_of_emptied_batches() {
    let topic = Topic::new().await;
    let whole = timed(&[0], Compression::None);
    let emptied = retain(&whole, &mut |_, _, _| false).unwrap().unwrap();
    for _ in 0..2 {
        for _ in 0..30 {
            topic.store(emptied.clone()).await;
        }
        topic.store(whole.clone()).await;
    }
    let log = topic.log().await;
    for (offset, next) in [(40, 61), (10, 30), (0, 30), (31, 61), (30, 30)] {
        let mut found = None;
        for _ in 0..30 {
            let first = log.read(offset, 0).await.unwrap().remove(0);
            found = found.or((!is_emptied(&first.data)).then_some(first.base_offset));
        }
        assert_eq!(found, Some(next), "from {offset}");
    }
}
