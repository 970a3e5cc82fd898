//! Lookups beside a list of all records that the log has.

use super::*;
use crate::testing::{self, Dice};
use crate::{Engine, publish::forward};
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use weir_core::eraftpb::Entry;
use weir_core::storage::WriteOp;
use weir_records::{Compression, Record};

/// A partition, its index, and its model.
struct Table {
    engine: Engine,
    topic: String,
    log: PartitionReader,
    indexes: Arc<KeyIndexes>,
    records: BTreeMap<u64, Record>,
    charged_bytes: AtomicUsize,
}

fn indexes(keys_max: usize) -> Arc<KeyIndexes> {
    Arc::new(KeyIndexes::new(Pool::of_items(keys_max, crate::memory::Rule::InOrder)))
}

fn record(key: &str, value: &str) -> Record {
    let part = |text: &str| (!text.is_empty()).then(|| text.to_owned().into());
    Record { key: part(key), value: part(value), ..Default::default() }
}

impl Table {
    async fn new(engine: &Engine, name: &str, indexes: Arc<KeyIndexes>) -> Self {
        let topic = format!("default/{name}");
        let log = engine.view.partition(engine.create_topic_named(&topic, 1).await[0]).unwrap();
        let (records, charged_bytes) = Default::default();
        Self { engine: engine.clone(), topic, log, indexes, records, charged_bytes }
    }

    async fn publish(&mut self, records: &[Record], codec: Compression) {
        let batch = weir_records::encode(records, codec, None).unwrap();
        let append = forward::append(&self.engine, &self.topic, 0, batch, forward::Limit::Topic);
        let base_offset = append.await.unwrap();
        self.records.extend((base_offset..).zip(records.iter().cloned()));
    }

    /// Replaces the batches in the store, and empties the memory.
    fn rewrite(&self, change: impl Fn(LogBatch) -> Option<bytes::Bytes>) {
        let PartitionReader { group, tail, store, .. } = &self.log;
        let locate = |offset| store.locate_offset(*group, offset).unwrap();
        let first = locate(tail.start_offset());
        let last = tail.high_watermark().checked_sub(1).and_then(locate);
        let Some((first, last)) = first.zip(last) else { return };
        tail.evict(last, 0);
        let changed = |entry: Entry| Some(Entry { data: change(LogBatch::of(&entry)?)?, ..entry });
        let entries = store.entries(*group, first, last + 1, u64::MAX).unwrap();
        let entries = entries.into_iter().filter_map(changed).collect();
        store.write(&[WriteOp::Rewrite { group: *group, entries }]).unwrap();
    }

    /// Removes the superseded records and the tombstones before an offset, as a part of a pass.
    fn compact(&mut self, end: u64) {
        let last: HashMap<_, _> = self.records.iter().map(|(at, r)| (r.key.clone(), *at)).collect();
        self.records.retain(|at, record| {
            *at >= end || record.key.is_none() || last[&record.key] == *at && record.value.is_some()
        });
        self.rewrite(|LogBatch { base_offset, data, .. }| {
            let is_kept = |delta| self.records.contains_key(&(base_offset + u64::from(delta)));
            weir_records::retain(&data, &mut |delta, _, _| is_kept(delta)).unwrap()
        });
    }

    /// Begins a lookup, which does not borrow the table.
    fn lookup(&self, key: &str) -> impl Future<Output = (Option<(u64, Record)>, usize)> + use<> {
        let (indexes, log, key) = (self.indexes.clone(), self.log.clone(), key.to_owned());
        let unpacker = self.engine.unpacker.clone();
        async move {
            let charged = AtomicUsize::new(0);
            let charge = |bytes| _ = charged.fetch_add(bytes, Ordering::Relaxed);
            let found = indexes.latest(&log, &unpacker, key.as_bytes(), &charge).await.unwrap();
            (found.map(|found| (found.offset, found.record)), charged.into_inner())
        }
    }

    fn expected(&self, key: &str) -> Option<(u64, Record)> {
        let has_key = |(_, record): &(_, &Record)| record.key.as_deref() == Some(key.as_bytes());
        self.records.iter().rfind(has_key).map(|(offset, record)| (*offset, record.clone()))
    }

    async fn check(&self, key: &str) {
        let (found, charged_bytes) = self.lookup(key).await;
        assert_eq!(found, self.expected(key), "key {key} of {}", self.topic);
        self.charged_bytes.fetch_add(charged_bytes, Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lookup_finds_the_same_record_as_reading_the_whole_log() {
    let engine = testing::start().await;
    for (seed, keys_max) in (0..12).zip([0, 5, 12, 100].into_iter().cycle()) {
        let mut table = Table::new(&engine, &format!("t{seed}"), indexes(keys_max)).await;
        let mut dice = Dice(seed << 32);
        let key = |dice: &mut Dice| dice.roll(16).to_string();
        for step in 0..200 {
            let (start, end) = (table.log.tail.start_offset(), table.log.tail.high_watermark());
            match dice.roll(20) {
                0..8 => {
                    let (count, value) = (1 + dice.roll(5), step.to_string());
                    let any = |_| match dice.roll(10) {
                        0 => record("", &value),
                        1 | 2 => record(&key(&mut dice), ""),
                        _ => record(&key(&mut dice), &value),
                    };
                    let records: Vec<_> = (0..count).map(any).collect();
                    table
                        .publish(&records, dice.pick(&[Compression::None, Compression::Lz4]))
                        .await;
                }
                8 | 9 => table.compact(dice.roll(end + 1)),
                10 if start < end => {
                    let start = end.min(start + 1 + dice.roll(30));
                    engine.driver.delete_records(table.log.group, start).await.unwrap();
                    table.records.retain(|offset, _| *offset >= start);
                }
                11 => drop(futures::poll!(pin!(table.lookup("0")))), // cancelled
                12 => table.indexes = indexes(keys_max),             // restarted
                _ => table.check(&key(&mut dice)).await,
            }
        }
        assert!(keys_max < 16 || table.charged_bytes.into_inner() == 0, "seed {seed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_superseded_and_compacted_during_a_lookup_is_not_lost() {
    let engine = testing::start().await;
    for is_indexed in [false, true] {
        let mut table = Table::new(&engine, &format!("t-{is_indexed}"), indexes(10)).await;
        let (indexes, filler) = (table.indexes.clone(), record("other", &"x".repeat(STEP_BYTES)));
        table.publish(&[record("k", "old")], Compression::None).await;
        table.publish(&[filler], Compression::None).await;
        if is_indexed {
            table.check("k").await;
        }
        let steps = indexes.steps.acquire_many(STEPS_MAX as u32).await;
        let mut lookup = pin!(tokio::task::unconstrained(table.lookup("k")));
        assert!(futures::poll!(&mut lookup).is_pending());
        table.publish(&[record("k", "new")], Compression::None).await;
        table.compact(3);
        drop(steps);
        assert_eq!(lookup.await.0, Some((2, record("k", "new"))), "indexed: {is_indexed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lookup_does_not_read_indexed_records_again() {
    let mut table = Table::new(&testing::start().await, "t", indexes(10)).await;
    for key in ["a", "b"] {
        table.publish(&[record(key, "true")], Compression::None).await;
    }
    table.check("b").await;
    let forged = weir_records::encode(&[record("a", "forged")], Compression::None, None).unwrap();
    table.rewrite(|batch| (batch.base_offset == 1).then(|| forged.clone()));
    table.check("a").await;
    assert_eq!(table.lookup("b").await.0, None, "the value of another key is never returned");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_beyond_the_limit_are_found_by_reading_until_an_idle_index_gives_way() {
    let (engine, indexes) = (testing::start().await, indexes(5));
    let mut tables = Vec::new();
    for name in ["first", "second"] {
        let mut table = Table::new(&engine, name, indexes.clone()).await;
        for key in ["a", "b", "c", "d"] {
            table.publish(&[record(key, name)], Compression::None).await;
        }
        table.check("d").await;
        tables.push(table);
    }
    let is_charged = async |at: usize| tables[at].lookup("a").await.1 > 0;
    let set_used = async |used| indexes.of(tables[0].log.group).lock().await.used = used;
    set_used(Some(Instant::now() + 100 * IDLE_MAX)).await;
    assert!(is_charged(1).await && !is_charged(0).await);
    assert_eq!(indexes.keys.free(), 1);
    set_used(None).await;
    assert!(!is_charged(1).await);
    assert_eq!((indexes.partitions.lock().len(), indexes.keys.free()), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_that_overflows_is_charged_in_full_and_is_not_built_again_at_once() {
    let mut table = Table::new(&testing::start().await, "t", indexes(2)).await;
    for key in ["a", "b", "c"] {
        table.publish(&[record(key, "v")], Compression::None).await;
    }
    let batches = read_kept(&table.log, 0, 1 << 20).await.unwrap();
    let expected = (table.expected("a"), batches.iter().map(|batch| batch.data.len()).sum());
    let overflow = async || table.indexes.of(table.log.group).lock().await.overflow.unwrap();
    assert_eq!(table.lookup("a").await, expected);
    let first = overflow().await;
    assert_eq!(table.lookup("a").await, expected);
    assert_eq!(overflow().await, first);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_cannot_be_decoded_fails_the_lookup_and_hides_earlier_values() {
    let mut table = Table::new(&testing::start().await, "t", indexes(10)).await;
    for value in ["old", "new"] {
        table.publish(&[record("k", value)], Compression::None).await;
    }
    // a tombstone of `k` with a header whose name is not UTF-8, from before the topic was compacted
    let encoded = [20, 0, 0, 0, 2, b'k', 1, 2, 2, 0xff, 1];
    let odd = weir_records::of_encoded(&encoded, Compression::None, 1).unwrap();
    table.rewrite(|batch| (batch.base_offset == 1).then(|| odd.clone()));
    let found = table.indexes.latest(&table.log, &table.engine.unpacker, b"k", &|_| {}).await;
    assert_eq!(found.unwrap_err().kind, ErrorKind::Undecodable);
    assert_eq!(table.lookup("other").await.0, None);
    table.publish(&[record("k", "again")], Compression::None).await;
    table.check("k").await;
}
