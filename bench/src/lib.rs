//! Hot paths of the broker as repeatable steps: for criterion (time and allocations) and for the
//! test that limits their instructions.

mod embedded;
pub mod grants;
mod kafka_paths;
pub mod metadata;
mod records;
mod trio;

pub use embedded::Embedded;
pub use kafka_paths::produce_request;
use records::some_records;
pub use records::{RECORDS, VALUE_BYTES, batch};
use std::hint::black_box;
use std::sync::Arc;
use trio::Trio;
use weir_core::batch::BatchHeader;
use weir_records::Compression;
use weir_store::mem::MemStore;
use weir_store::rocks::RocksStore;

/// A hot path.
pub struct Path {
    /// Name of the path.
    pub name: &'static str,
    /// Bytes of records that one step processes.
    pub bytes: usize,
    /// Prepares and returns the step.
    pub prepare: fn() -> Box<dyn FnMut()>,
}

/// All paths, in the order in which a message takes them, and then a change of the metadata.
pub const PATHS: [Path; 10] = [
    Path { name: "encode", bytes: RECORDS * VALUE_BYTES, prepare: encode },
    Path { name: "validate", bytes: RECORDS * VALUE_BYTES, prepare: validate },
    Path { name: "kafka-produce", bytes: RECORDS * VALUE_BYTES, prepare: kafka_paths::produce },
    Path {
        name: "core-one-replica",
        bytes: RECORDS * VALUE_BYTES,
        prepare: || publish(1, RECORDS),
    },
    Path {
        name: "core-three-replicas",
        bytes: RECORDS * VALUE_BYTES,
        prepare: || publish(3, RECORDS),
    },
    Path { name: "core-three-replicas-single", bytes: VALUE_BYTES, prepare: || publish(3, 1) },
    Path { name: "kafka-fetch", bytes: RECORDS * VALUE_BYTES, prepare: kafka_paths::fetch },
    Path { name: "decode", bytes: RECORDS * VALUE_BYTES, prepare: decode },
    Path { name: "metadata-100-topics", bytes: 0, prepare: || metadata::add_topic(100) },
    Path { name: "metadata-10000-topics", bytes: 0, prepare: || metadata::add_topic(10_000) },
];

fn encode() -> Box<dyn FnMut()> {
    let list = some_records(RECORDS);
    Box::new(move || {
        drop(black_box(weir_records::encode(black_box(&list), Compression::None, None)))
    })
}

fn validate() -> Box<dyn FnMut()> {
    let batch = batch(RECORDS);
    Box::new(move || drop(black_box(BatchHeader::validate(black_box(&batch)))))
}

fn decode() -> Box<dyn FnMut()> {
    let batch = batch(RECORDS);
    Box::new(move || drop(black_box(weir_records::decode(black_box(&batch)))))
}

/// Publishes a batch through the cores of `brokers` brokers with logs in memory, up to the reply.
pub fn publish(brokers: u64, records: usize) -> Box<dyn FnMut()> {
    let mut cores = Trio::new((0..brokers).map(|_| Arc::new(MemStore::default()) as _).collect());
    let batch = batch(records);
    Box::new(move || _ = black_box(cores.publish(batch.clone())))
}

/// Like [`publish`], through one broker whose log is in RocksDB in `folder` and synced before the
/// reply.
pub fn publish_to_disk(folder: &std::path::Path, records: usize) -> Box<dyn FnMut()> {
    let store = RocksStore::open(folder).expect("an empty folder");
    let mut cores = Trio::new(vec![Arc::new(store)]);
    let batch = batch(records);
    Box::new(move || _ = black_box(cores.publish(batch.clone())))
}
