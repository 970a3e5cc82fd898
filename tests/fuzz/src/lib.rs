//! Fuzz targets for decoders of untrusted bytes. No input may cause a panic, or more memory use
//! than its size justifies, and an accepted value must survive another encoding. `fuzz_targets`
//! runs them with libFuzzer, `tests/corpus.rs` with the stored corpus.

mod amqp;
mod amqp10;
mod backup;
mod credential;
mod kafka_request;
mod mend;
mod pubsub_filter;
mod rocketmq;
mod selector;
mod stomp;
mod transaction;
mod zmtp;

pub use amqp::amqp;
pub use amqp10::amqp10;
pub use backup::backup;
pub use credential::credential;
pub use kafka_request::kafka_request;
pub use pubsub_filter::pubsub_filter;
pub use rocketmq::rocketmq;
pub use selector::selector;
pub use stomp::stomp;
pub use transaction::transaction;
pub use zmtp::zmtp;

use bytes::Bytes;
use prost::Message as _;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use weir_core::batch::BatchHeader;
use weir_core::entry::EntryContext;
use weir_core::features::LEVEL_MAX;
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::machine::StateMachine as _;
use weir_core::machine::metadata::command::Command;
use weir_core::machine::metadata::plan::plan;
use weir_core::machine::metadata::state::{Broker, MetadataState};
use weir_core::machine::partition::PartitionState;
use weir_core::machine::partition::cursor::Failed;
use weir_core::replica::tail::LogBatch;
use weir_core::storage::Checkpoint;
use weir_engine::metrics::Metrics;
use weir_engine::schedule;
use weir_engine::subscribe::dead_letter::{self, Source};
use weir_engine::subscribe::dispatcher;
use weir_engine::subscribe::filter::{Filter, Verdict};
use weir_engine::subscribe::response::Message;
use weir_engine::subscribe::selection::{self, Selection};
use weir_proto::{limits, v1};
use weir_records::{Compression, Record, decode, encode, of_encoded};
use weir_rpc::bounds;
use weir_rpc::declare;
use weir_store::keys::{log, offsets, state};

/// A function that accepts any bytes.
pub type Target = fn(&[u8]);

/// The targets by name.
pub const TARGETS: [(&str, Target); 19] = [
    ("amqp", amqp),
    ("amqp10", amqp10),
    ("backup", backup),
    ("batch", batch),
    ("record", record),
    ("http", weir_http::api::decode_all),
    ("entry", entry),
    ("snapshot", snapshot),
    ("rows", rows),
    ("selector", selector),
    ("rocketmq", rocketmq),
    ("manifest", manifest),
    ("spec", spec),
    ("pubsub_filter", pubsub_filter),
    ("credential", credential),
    ("kafka_request", kafka_request),
    ("transaction", transaction),
    ("stomp", stomp),
    ("zmtp", zmtp),
];

/// Decodes a record batch, its header and its records. It also tries the input with a valid length,
/// checksum and codec, which random bytes rarely have.
pub fn batch(data: &[u8]) {
    look_at_batch(data);
    if let Some(batch) = mend::mended(data) {
        look_at_batch(&batch);
    }
}

fn look_at_batch(data: &[u8]) {
    let header = BatchHeader::validate(data);
    let records = weir_records::decode(&Bytes::copy_from_slice(data));
    if let (Ok(header), Ok(records)) = (header, records) {
        assert_eq!(
            records.len(),
            header.count as usize,
            "the header has the right number of records"
        );
    }
}

/// Passes records of arbitrary bytes, in a batch with a valid header, through every reader. A
/// record that can be decoded must be moved and delivered unchanged. A batch that cannot be decoded
/// becomes one dead letter. The first byte selects the codec, the second the number of records.
pub fn record(data: &[u8]) {
    let [codec, count, body @ ..] = data else { return };
    let codecs = [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];
    let (compression, count) = (codecs[usize::from(codec % 5)], i32::from(*count).max(1));
    let batch = of_encoded(body, compression, count).expect("far below 2 GiB");
    if BatchHeader::validate(&batch).is_err() {
        return; // a broker would not store it
    }
    let source = Source {
        subscription: SubscriptionId(1),
        subscription_name: "default/s".to_owned(),
        dead_letter_topic: "default/dead".to_owned(),
        topic: "default/t".to_owned(),
        partition: 0,
        group: RaftGroupId(2),
        seeks: 0,
    };
    assert_eq!(Compression::of_batch(&batch), Some(compression));
    match decode(&batch) {
        Ok(records) => {
            assert_eq!(records.len(), count as usize, "the header has the right number of records");
            assert_eq!(
                decode(&encode(&records, compression, None).expect("decoded before")),
                Ok(records.clone())
            );
            records.into_iter().for_each(|record| carry(&source, record, compression));
        }
        Err(_) => {
            let stored = LogBatch {
                base_offset: 5,
                count: count as u32,
                term: 1,
                append_time_ms: 9,
                data: batch.clone(),
            };
            let letter = dead_letter::of_batch(&source, &stored);
            assert_eq!(letter.record().value, Some(batch), "byte for byte");
        }
    }
}

static METRICS: LazyLock<Arc<Metrics>> = LazyLock::new(|| Arc::new(Metrics::default()));

fn carry(source: &Source, record: Record, compression: Compression) {
    let message = v1::Message::from(record.clone());
    let sent =
        v1::Message::decode(message.encode_to_vec().as_slice()).expect("it was just encoded");
    assert_eq!(Record::from(sent), record, "a message on the wire is the record");
    let received = Message { record: record.clone(), ..Default::default() };
    let _ = weir_webhook::to_request("http://h/x", "default/t", &received);
    for filter in [
        "key == 'a' || size > 3",
        "headers.a == 'b' && timestamp > timestamp('2023-01-01T00:00:00Z')",
    ] {
        Filter::compile(filter).ok().flatten().expect("a filter").verdict(&record);
    }
    // one of the two times exists for every message
    let times = "timestamp + duration('1h') > timestamp || timestamp - duration('1h') < timestamp";
    let times = Filter::compile(times).ok().flatten().expect("a filter");
    assert_eq!(times.verdict(&record), Verdict::Wanted, "at {}", record.timestamp_ms);
    let _ = (schedule::due_of(&record), dispatcher::priority(&record));
    let selection = Selection {
        subscription: Bytes::from_static(b"default/s"),
        filter: None,
        selector: None,
        routing_keys: vec!["a.#".to_owned()],
        topic: String::new(),
        metrics: METRICS.clone(),
        filter_failures: None,
    };
    let limit =
        selection::Limit { wanted: 1, time: std::time::Duration::from_secs(1), costly: true };
    selection.judge(std::slice::from_ref(&record), &mut Vec::new(), limit);
    let letter = dead_letter::of_message(
        source,
        record.clone(),
        Failed { offset: 5, deliveries: 3 },
        &weir_core::delivery::Cause::Exhausted,
        compression,
    );
    let mut moved =
        decode(&encode(&[letter.record().clone()], compression, None).expect("a record"))
            .expect("a record");
    let own = |name: &str| name.starts_with(dead_letter::PREFIX) || name == dead_letter::EXPIRES;
    moved[0].headers.retain(|(name, _)| !own(name));
    let mut kept = record;
    kept.headers.retain(|(name, _)| !own(name));
    assert_eq!(moved, [kept], "a dead letter is the whole message");
}

/// Decodes a Raft entry in the format of the log, and applies it to a partition.
pub fn entry(data: &[u8]) {
    let Some((index, value)) = data.split_first_chunk::<8>() else { return };
    let key = log::key(1, u64::from_be_bytes(*index));
    let mut value = value.to_vec();
    let _ = log::decode(&key, value.clone().into());
    if value.len() < log::PREFIX_BYTES {
        return;
    }
    let crc = crc32c::crc32c_append(crc32c::crc32c(&key), &value[4..]);
    value[..4].copy_from_slice(&crc.to_be_bytes());
    let Ok((entry, place)) = log::decode(&key, value.clone().into()) else { return };
    let mut again = Vec::new();
    log::encode(&key, &entry, place, &mut again);
    assert_eq!(again, value, "the encoding of an entry is stable");
    let context = EntryContext::of(&entry);
    let mut partition =
        PartitionState { next_offset: context.map_or(0, |c| c.base_offset), ..Default::default() };
    let _ = partition.apply(&entry, LEVEL_MAX);
    let kept = PartitionState::decode(&partition.encode(), partition.next_offset);
    assert_eq!(kept, Ok(partition), "the state survives a checkpoint");
    if let Ok(command) = Command::decode(entry.data.clone()) {
        let brokers =
            [1, 2, 3].map(|id| Broker { id, name: format!("weir-{id}"), ..Default::default() });
        let mut meta = MetadataState::form("cluster", &brokers);
        let _ = meta.apply(&command);
        plan(&meta, &Default::default(), &Default::default());
    }
}

/// Decodes a checkpoint as a leader sends it. Also decodes the input as the state of a partition
/// and as metadata.
pub fn snapshot(data: &[u8]) {
    if let Ok(checkpoint) = Checkpoint::decode(data) {
        let key = state::checkpoint_key(1, checkpoint.index);
        let kept = state::encode_checkpoint(&key, &checkpoint);
        assert_eq!(state::decode_checkpoint(&key, &kept), Some(checkpoint.clone()));
        look_at_state(&checkpoint.state, checkpoint.next_offset);
    }
    look_at_state(&Bytes::copy_from_slice(data), 1 << 40);
}

fn look_at_state(state: &Bytes, next_offset: u64) {
    if let Ok(partition) = PartitionState::decode(state, next_offset) {
        // The first decoding may drop empty containers of a bitmap. After that, the encoding must
        // not change.
        let written = partition.encode();
        let again = PartitionState::decode(&written, next_offset).expect("it was just encoded");
        assert_eq!(again.encode(), written, "the encoding of the state is stable");
    }
    if let Ok(meta) = MetadataState::decode(state.clone()) {
        assert_eq!(MetadataState::decode(meta.encode_to_vec().as_slice()), Ok(meta));
    }
}

/// Decodes rows of the store with any key and any value. The first byte selects the length of the
/// key.
pub fn rows(data: &[u8]) {
    let Some((length, rest)) = data.split_first() else { return };
    let (key, value) = rest.split_at(rest.len().min(usize::from(length % 32)));
    let sealed = crc32c::crc32c_append(crc32c::crc32c(key), value).to_be_bytes().into_iter();
    let sealed: Vec<u8> = sealed.chain(value.iter().copied()).collect();
    for value in [value, &sealed] {
        let _ = log::decode(key, Bytes::copy_from_slice(value));
        let _ = offsets::decode(value);
        if let Some(hard) = state::decode_hard(key, value) {
            assert!(value.starts_with(&state::encode_hard(key, &hard)) || value.len() != 28);
        }
        if let Some((replica, standing)) = state::decode_replica(key, value) {
            assert!(value.len() != 13 || state::encode_replica(key, replica, standing) == value);
        }
        let _ = state::decode_checkpoint(key, value);
    }
}

/// Parses a file with manifests.
pub fn manifest(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let (mut declared, mut errors) = Default::default();
    weir_crds::manifest::read_text(Path::new("topics.yaml"), text, &mut declared, &mut errors);
    let lines = text.lines().count().max(1);
    for error in &errors {
        assert!((1..=lines + 1).contains(&error.line), "line {} of {lines}: {error}", error.line);
    }
    for (_, at) in declared.origins.values() {
        assert!((1..=lines + 1).contains(at), "declared in line {at} of {lines}");
    }
}

/// Passes specs through every entry point, and runs the core with those that are accepted. The
/// input is read as manifests, as messages of the Admin service (a length, the topic's spec, the
/// subscription's spec), as requests of the Security service, and as a consumer's answers.
pub fn spec(data: &[u8]) {
    security(data);
    if let Ok(text) = std::str::from_utf8(data) {
        let (mut declared, mut errors) = Default::default();
        weir_crds::manifest::read_text(Path::new("topics.yaml"), text, &mut declared, &mut errors);
        let weir_crds::manifest::Declared { topics, subscriptions, .. } = declared;
        // Brokers accept each number of a valid manifest, and report the spec unchanged. Otherwise
        // the operator would apply it with every reconciliation.
        for topic in &topics {
            let made = declare::topic(Some(topic.spec)).expect("within the bounds of a manifest");
            assert_eq!(declare::topic_declared(&made), topic.spec);
        }
        for subscription in &subscriptions {
            limits::check_subscription(&subscription.spec)
                .expect("within the bounds of a manifest");
            if let Ok(made) = declare::subscription(Some(subscription.spec.clone())) {
                assert_eq!(declare::subscription_declared(&made), subscription.spec);
            }
        }
        let topic = topics.first().map(|t| t.spec);
        let subscription = subscriptions.first().map(|s| s.spec.clone());
        run(topic, subscription);
    }
    let Some((length, rest)) = data.split_first() else { return };
    let (topic, subscription) = rest.split_at(rest.len().min(usize::from(*length)));
    run(v1::TopicSpec::decode(topic).ok(), v1::SubscriptionSpec::decode(subscription).ok());
    if let Ok(declared) = v1::PullRequest::decode(rest)
        && bounds::settlement(&declared.acks, &declared.nacks, &declared.extensions).is_ok()
    {
        let waits = declared
            .nacks
            .iter()
            .filter_map(|n| n.delay_ms)
            .chain(declared.extensions.iter().map(|e| e.deadline_ms));
        assert!(waits.max().is_none_or(|longest| longest <= limits::WAIT_MS_MAX));
    }
}

/// The core stores what the Security service accepts, and returns it unchanged after a checkpoint.
fn security(data: &[u8]) {
    use declare::security::*;
    use weir_core::machine::metadata::command::CommandKind;
    use weir_core::machine::metadata::security::Revocation;
    let stored = |kind: CommandKind| {
        let mut state = MetadataState::default();
        state.apply(&kind.into()).expect("the service has accepted it");
        MetadataState::decode(&state.encode_to_vec()[..]).expect("a checkpoint").security
    };
    let given = v1::ApplyPolicyRequest::decode(data).unwrap_or_default();
    if let Ok(kind) = policy(given.clone()).map(CommandKind::ApplyPolicy) {
        assert_eq!(policy_declared(&stored(kind).policies[&given.name]), given);
    }
    let given = v1::ApplyUserRequest::decode(data).unwrap_or_default();
    if let Ok(kind) = user(given.clone()).map(CommandKind::ApplyUser) {
        assert_eq!(user_declared(&stored(kind).users[&given.name]), given);
    }
    let given = v1::Issuer::decode(data).unwrap_or_default();
    if let Ok(kind) = issuer(given.clone()).map(CommandKind::ApplyIssuer) {
        assert_eq!(issuer_declared(&stored(kind).issuers[&given.name]), given);
    }
    let v1::Revocation { of, until_ms } = v1::Revocation::decode(data).unwrap_or_default();
    if let Ok(of) = revoked(of) {
        let kind = CommandKind::Revoke(Revocation { of: Some(of.clone()), until_ms, at_ms: 0 });
        assert_eq!(stored(kind).is_revoked(&of, 0), until_ms > 0);
    }
}

fn run(topic: Option<v1::TopicSpec>, subscription: Option<v1::SubscriptionSpec>) {
    if let Ok(topic) = declare::topic(topic) {
        weir_sim::specs::run(&topic, &declare::subscription(subscription).unwrap_or_default());
    } else if let Ok(subscription) = declare::subscription(subscription) {
        weir_sim::specs::run(&Default::default(), &subscription);
    }
}
