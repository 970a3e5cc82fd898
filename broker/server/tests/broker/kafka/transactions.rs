//! Transactions of producers, in both versions of their protocol, and what readers see of them.

use super::groups::{self, GROUP};
use super::logs::{batch, batches_of, delete_topic, fetching, producing, timed, with_topic};
use super::share_records::{Member, create_group};
use super::{Client, single, trio, with_kafka};
use crate::secured::Secured;
use crate::trio::Trio;
use bytes::Bytes;
use tokio::time::timeout;
use weir_broker::Running;
use weir_client::consumer::{From, read_partition};
use weir_client::subscriber::Subscriber;
use weir_harness::{PATIENCE, eventually, eventually_is};
use weir_kafka::codec::*;
use weir_proto::v1;
use weir_records::{Compression, Record, Stamp};
use weir_settings_file::{AuthorizationMode, Settings};

const ID: &str = "orders.eu/#1";
const LONG_MS: i32 = 600_000;
const UNCOMMITTED: i8 = 0;
const COMMITTED: i8 = 1;

/// The versions of the protocol of transactions.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Version {
    /// The producer adds its participants, and keeps its epoch.
    First,
    /// Participants are added for it, and each transaction has an epoch (KIP-890).
    Second,
}

use Version::{First, Second};

fn can_pass(code: Code) -> bool {
    [
        Code::NOT_LEADER_OR_FOLLOWER,
        Code::COORDINATOR_LOAD_IN_PROGRESS,
        Code::COORDINATOR_NOT_AVAILABLE,
        Code::NOT_ENOUGH_REPLICAS,
        Code::CONCURRENT_TRANSACTIONS,
    ]
    .contains(&code)
}

impl Client {
    /// Repeats a request after the codes that Kafka's clients retry.
    async fn settled<R: Request>(
        &mut self,
        (version, request): (i16, &R),
        code: impl Fn(&R::Response) -> Code,
    ) -> R::Response {
        eventually("the request is settled", async || {
            let response = self.call(version, request).await;
            if can_pass(code(&response)) { Err(code(&response)) } else { Ok(response) }
        })
        .await
    }

    async fn init(&mut self, version: i16, ms: i32, current: (i64, i16)) -> InitProducerIdResponse {
        let request = InitProducerIdRequest {
            transactional_id: Some(ID.into()),
            transaction_timeout_ms: ms,
            producer_id: current.0,
            producer_epoch: current.1,
        };
        self.settled((version, &request), |r| r.error_code).await
    }

    async fn fetch_at(&mut self, isolation_level: i8, partition: i32) -> PartitionData {
        self.fetch_one(&FetchRequest { isolation_level, ..fetching(&[(partition, 0)]) }).await
    }

    /// Waits until no transaction is open in a partition, and returns its committed values.
    async fn committed(&mut self, partition: i32) -> Vec<i64> {
        let mut read = Vec::new();
        let mut offset = 0;
        eventually("the partition is stable", async || {
            let from = fetching(&[(partition, offset)]);
            let data = self.fetch_one(&FetchRequest { isolation_level: COMMITTED, ..from }).await;
            read.extend(values(&data));
            offset = next(&data).unwrap_or(offset);
            data.error_code == Code::NONE && offset == data.high_watermark
        })
        .await;
        read
    }

    async fn offset_at(&mut self, isolation_level: i8, timestamp: i64) -> i64 {
        let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: "t".into(), partitions }];
        let request = ListOffsetsRequest { isolation_level, topics, ..Default::default() };
        self.call(10, &request).await.topics[0].partitions[0].offset
    }

    async fn describe(&mut self, id: &str) -> DescribedTransaction {
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.into()] };
        let mut response =
            self.settled((0, &request), |r| r.transaction_states[0].error_code).await;
        response.transaction_states.remove(0)
    }

    async fn list(&mut self, request: ListTransactionsRequest) -> Vec<ListedTransaction> {
        self.settled((1, &request), |r| r.error_code).await.transaction_states
    }
}

fn is_control(batch: &[u8]) -> bool {
    batch[22] & 0x20 != 0
}

fn values(data: &PartitionData) -> Vec<i64> {
    let batches = batches_of(data).into_iter().filter(|(.., batch)| !is_control(batch));
    let records = batches.flat_map(|(.., batch)| weir_records::decode(&batch).unwrap());
    records.map(|record| record.timestamp_ms).collect()
}

/// Returns the offset at which a consumer continues after a response with batches.
fn next(data: &PartitionData) -> Option<i64> {
    let last_delta = |batch: &Bytes| i32::from_be_bytes(batch[23..27].try_into().unwrap());
    batches_of(data).last().map(|(base, _, batch)| base + i64::from(last_delta(batch)) + 1)
}

fn transactional(value: i64, stamp: Stamp) -> Bytes {
    with_attributes(0x10, value, stamp)
}

fn with_attributes(attributes: u8, value: i64, stamp: Stamp) -> Bytes {
    let mut batch = timed(&[value], Compression::None, Some(stamp)).to_vec();
    batch[22] |= attributes;
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    let crc = batch[21..].iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift));
    batch[17..21].copy_from_slice(&(!crc).to_be_bytes());
    batch.into()
}

fn of_t(partitions: &[i32]) -> Vec<TxnTopic> {
    vec![TxnTopic { name: "t".into(), partitions: partitions.to_vec() }]
}

/// A producer with the transactional id [`ID`], for two partitions of topic `t`.
struct Producer {
    client: Client,
    version: Version,
    id: i64,
    epoch: i16,
    sequences: [i32; 2],
}

impl Producer {
    async fn start(broker: &Running, version: Version, timeout_ms: i32) -> Self {
        let mut client = Client::of(broker).await;
        let started = client.init(5, timeout_ms, (-1, -1)).await;
        assert_eq!(started.error_code, Code::NONE);
        let (id, epoch) = (started.producer_id, started.producer_epoch);
        Self { client, version, id, epoch, sequences: [0; 2] }
    }

    async fn add(&mut self, version: i16, partitions: &[i32]) -> Vec<Code> {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: ID.into(),
            v3_and_below_producer_id: self.id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: of_t(partitions),
            ..Default::default()
        };
        let codes = |response: &AddPartitionsToTxnResponse| {
            let results = &response.results_by_topic_v3_and_below[0].results_by_partition;
            Vec::from_iter(results.iter().map(|result| result.partition_error_code))
        };
        codes(&self.client.settled((version, &request), |r| codes(r)[0]).await)
    }

    /// Sends a batch, without adding its partition.
    async fn produce(&mut self, partition: i32, value: i64) -> Code {
        let sequence = self.sequences[partition as usize];
        let batch = transactional(value, Stamp { id: self.id, epoch: self.epoch, sequence });
        let request =
            ProduceRequest { transactional_id: Some(ID.into()), ..producing([(partition, batch)]) };
        let version = if self.version == First { 11 } else { 12 };
        let code = |r: &ProduceResponse| r.responses[0].partition_responses[0].error_code;
        let code = code(&self.client.settled((version, &request), code).await);
        self.sequences[partition as usize] += i32::from(code == Code::NONE);
        code
    }

    /// Sends a batch to partition 0 as part of the transaction, without retries.
    async fn produce_once(&mut self, batch: &Bytes) -> PartitionProduceResponse {
        let batch = weir_core::batch::in_transaction(batch);
        let request =
            ProduceRequest { transactional_id: Some(ID.into()), ..producing([(0, batch)]) };
        self.client.call(11, &request).await.responses.remove(0).partition_responses.remove(0)
    }

    async fn send(&mut self, partition: i32, value: i64) {
        if self.version == First {
            assert_eq!(self.add(3, &[partition]).await, [Code::NONE]);
        }
        assert_eq!(self.produce(partition, value).await, Code::NONE);
    }

    async fn add_group(&mut self) -> Code {
        let request = AddOffsetsToTxnRequest {
            transactional_id: ID.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            group_id: GROUP.into(),
        };
        self.client.settled((4, &request), |r| r.error_code).await.error_code
    }

    /// Commits an offset of partition 0, without adding the group.
    async fn commit_offset(&mut self, all: &[Running], by: (&str, i32), offset: i64) -> Code {
        let partitions = vec![TxnOffsetCommitRequestPartition {
            committed_offset: offset,
            ..Default::default()
        }];
        let request = TxnOffsetCommitRequest {
            transactional_id: ID.into(),
            group_id: GROUP.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            generation_id: by.1,
            member_id: by.0.into(),
            group_instance_id: None,
            topics: vec![TxnOffsetCommitRequestTopic { name: "t".into(), partitions }],
        };
        let version = if self.version == First { 4 } else { 5 };
        let code = |r: &TxnOffsetCommitResponse| r.topics[0].partitions[0].error_code;
        code(&groups::call(all, (version, &request), code).await)
    }

    async fn end(&mut self, committed: bool) -> Code {
        let request = EndTxnRequest {
            transactional_id: ID.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        };
        let version = if self.version == First { 4 } else { 5 };
        let ended = self.client.settled((version, &request), |r| r.error_code).await;
        if ended.error_code == Code::NONE && self.version == Second {
            assert_eq!((ended.producer_id, ended.producer_epoch), (self.id, self.epoch + 1));
            self.epoch += 1;
            self.sequences = [0; 2];
        }
        ended.error_code
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn committed_readers_see_a_transaction_after_its_commit_and_never_after_its_abort() {
    for version in [First, Second] {
        let broker = single().await;
        let mut reader = with_topic(&broker, 2).await;
        let mut producer = Producer::start(&broker.running, version, LONG_MS).await;
        reader.append(0, batch(1)).await;
        producer.send(0, 2).await;
        producer.send(1, 3).await;
        producer.send(0, 4).await;
        reader.append(0, batch(5)).await;
        let open = reader.fetch_at(COMMITTED, 0).await;
        assert_eq!((values(&open), open.last_stable_offset, open.high_watermark), (vec![1], 1, 4));
        assert_eq!(values(&reader.fetch_at(UNCOMMITTED, 0).await), [1, 2, 4, 5]);
        for (isolation, expected) in [(COMMITTED, (1, -1)), (UNCOMMITTED, (4, 2))] {
            let end = reader.offset_at(isolation, -1).await;
            assert_eq!((end, reader.offset_at(isolation, 4).await), expected);
        }
        assert_eq!(producer.end(true).await, Code::NONE);
        producer.send(0, 6).await;
        producer.send(1, 7).await;
        assert_eq!(producer.end(false).await, Code::NONE);
        producer.send(0, 8).await;
        assert_eq!(producer.end(true).await, Code::NONE);
        assert_eq!(reader.committed(0).await, [1, 2, 4, 5, 8], "{version:?}");
        assert_eq!(reader.committed(1).await, [3], "{version:?}");
        assert_eq!(values(&reader.fetch_at(UNCOMMITTED, 1).await), [3, 7]);
        broker.running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_batch_is_acknowledged_behind_those_that_reuse_an_aborted_sequence() {
    let broker = single().await;
    with_topic(&broker, 1).await;
    let mut producer = Producer::start(&broker.running, First, LONG_MS).await;
    let produce_once = async |producer: &mut Producer, sequence, values: &[i64]| {
        let stamp = Stamp { id: producer.id, epoch: producer.epoch, sequence };
        producer.produce_once(&timed(values, Compression::None, Some(stamp))).await.error_code
    };

    producer.send(0, 1).await;
    assert_eq!(produce_once(&mut producer, 1, &[2, 3]).await, Code::NONE);
    assert_eq!(producer.end(false).await, Code::NONE);
    assert_eq!(producer.add(3, &[0]).await, [Code::NONE]);

    for (sequence, code) in [
        (1, Code::NOT_ENOUGH_REPLICAS),
        (2, Code::NOT_ENOUGH_REPLICAS),
        (3, Code::REQUEST_TIMED_OUT),
        (4, Code::REQUEST_TIMED_OUT),
        (1, Code::OUT_OF_ORDER_SEQUENCE_NUMBER),
    ] {
        assert_eq!(produce_once(&mut producer, sequence, &[4]).await, code, "{sequence}");
    }
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_batch_may_have_other_timestamps_but_no_other_values() {
    let broker = single().await;
    let mut reader = with_topic(&broker, 1).await;
    let mut producer = Producer::start(&broker.running, First, LONG_MS).await;
    assert_eq!(producer.add(3, &[0]).await, [Code::NONE]);

    for (sequence, codec) in [(0, Compression::None), (2, Compression::Gzip)] {
        let mut produce = async |records: [(&'static str, i64); 2]| {
            let stamp = Stamp { id: producer.id, epoch: producer.epoch, sequence };
            let records = records.map(|(value, timestamp_ms)| Record {
                value: Some(value.into()),
                timestamp_ms,
                ..Default::default()
            });
            let batch = weir_records::encode(&records, codec, Some(stamp)).unwrap();
            let answer = producer.produce_once(&batch).await;
            (answer.error_code, answer.base_offset)
        };

        let stored = (Code::NONE, i64::from(sequence));
        assert_eq!(produce([("1", 10), ("2", 500)]).await, stored);
        assert_eq!(produce([("1", 10), ("3", 500)]).await.0, Code::OUT_OF_ORDER_SEQUENCE_NUMBER);
        assert_eq!(produce([("1", 900), ("2", 900)]).await, stored);
    }

    assert_eq!(producer.end(true).await, Code::NONE);
    assert_eq!(reader.committed(0).await, [10, 500, 10, 500], "the first timestamps");
    broker.running.stop().await;
}

/// Sends a record whose headers have these names.
async fn produce_headers(
    producer: &mut Producer,
    sequence: i32,
    time_ms: i64,
    names: &[&str],
) -> Code {
    let stamp = Stamp { id: producer.id, epoch: producer.epoch, sequence };
    let header = |name: &&str| ((*name).to_owned(), Some("billing".into()));
    let headers = names.iter().map(header).collect();
    let record = Record { headers, timestamp_ms: time_ms, ..Default::default() };
    let batch = weir_records::encode(&[record], Compression::None, Some(stamp)).unwrap();
    producer.produce_once(&batch).await.error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_batch_may_gain_headers_but_lose_none() {
    let broker = single().await;
    let mut reader = with_topic(&broker, 1).await;
    let mut producer = Producer::start(&broker.running, First, LONG_MS).await;
    assert_eq!(producer.add(3, &[0]).await, [Code::NONE]);

    let mut produce = async |names: &[&str]| produce_headers(&mut producer, 0, 10, names).await;
    assert_eq!(produce(&["app"]).await, Code::NONE);
    assert_eq!(produce(&[]).await, Code::OUT_OF_ORDER_SEQUENCE_NUMBER);
    assert_eq!(produce(&["app", "attempt"]).await, Code::NONE);
    assert_eq!(produce(&["app", "app"]).await, Code::NONE);

    assert_eq!(producer.end(true).await, Code::NONE);
    assert_eq!(reader.committed(0).await, [10]);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_batch_of_an_aborted_transaction_stands_for_none_with_other_headers() {
    let broker = single().await;
    with_topic(&broker, 1).await;
    let mut producer = Producer::start(&broker.running, First, LONG_MS).await;
    assert_eq!(producer.add(3, &[0]).await, [Code::NONE]);
    assert_eq!(producer.end(false).await, Code::NONE);

    // The aborted transaction may have had several batches, so a commit changes nothing.
    for sequence in 0..2 {
        assert_eq!(producer.add(3, &[0]).await, [Code::NONE]);
        let mut produce =
            async |names: &[&str]| produce_headers(&mut producer, sequence, 10, names).await;
        assert_eq!(produce(&["app"]).await, Code::NONE);
        assert_eq!(produce(&["app", "status"]).await, Code::OUT_OF_ORDER_SEQUENCE_NUMBER);
        assert_eq!(produce(&["app", "app", "traceparent"]).await, Code::NONE);
        assert_eq!(producer.end(true).await, Code::NONE);
    }

    // No batch of an earlier epoch is stored.
    let mut producer = Producer::start(&broker.running, First, LONG_MS).await;
    assert_eq!(producer.add(3, &[0]).await, [Code::NONE]);
    assert_eq!(produce_headers(&mut producer, 0, 10, &["app"]).await, Code::NONE);
    assert_eq!(produce_headers(&mut producer, 0, 10, &["app", "status"]).await, Code::NONE);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_that_await_a_comparison_hold_only_the_share_of_their_caller() {
    let broker = single().await;
    let api = broker.running.api();
    let budget = api.budget();
    with_topic(&broker, 1).await;
    let mut producer = Producer::start(&broker.running, First, LONG_MS).await;
    assert_eq!(producer.add(3, &[0]).await, [Code::NONE]);

    let stamp = Stamp { id: producer.id, epoch: producer.epoch, sequence: 0 };
    let mut produce = async |timestamp_ms| {
        let records =
            [0, timestamp_ms].map(|timestamp_ms| Record { timestamp_ms, ..Default::default() });
        let batch = weir_records::encode(&records, Compression::Gzip, Some(stamp)).unwrap();
        producer.produce_once(&batch).await.error_code
    };
    assert_eq!(produce(1).await, Code::NONE);

    let checks = budget.checked.take(usize::MAX).await;
    let meanwhile = async {
        eventually("the comparison waits", async || budget.checked.is_wanted()).await;
        assert_eq!(budget.publishes.free(), budget.publishes.limit());
        assert!(budget.undecoded.free() < budget.undecoded.limit());
        drop(checks);
    };
    assert_eq!(tokio::join!(produce(2), meanwhile).0, Code::NONE);

    let readers = Vec::from_iter(std::iter::from_fn(|| budget.undecoded.try_take(1 << 10)));
    assert_eq!(produce(3).await, Code::REQUEST_TIMED_OUT);
    drop(readers);
    assert_eq!(produce(3).await, Code::NONE);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_request_needs_memory_for_only_one_comparison() {
    let broker = single().await;
    let api = broker.running.api();
    let partitions = Vec::from_iter(0..16);
    with_topic(&broker, 16).await;
    let mut producer = Producer::start(&broker.running, First, LONG_MS).await;
    assert_eq!(producer.add(3, &partitions).await, [Code::NONE; 16]);

    let stamp = Stamp { id: producer.id, epoch: producer.epoch, sequence: 0 };
    let mut produce = async |timestamp_ms| {
        let value = Some(Bytes::from(vec![0; 16 << 10]));
        let records = [0, timestamp_ms].map(|timestamp_ms| Record {
            timestamp_ms,
            value: value.clone(),
            ..Default::default()
        });
        let batch = weir_records::encode(&records, Compression::None, Some(stamp)).unwrap();
        let batches = partitions.iter().map(|at| (*at, weir_core::batch::in_transaction(&batch)));

        let request = ProduceRequest { transactional_id: Some(ID.into()), ..producing(batches) };
        let answers = producer.client.call(11, &request).await.responses.remove(0);
        Vec::from_iter(answers.partition_responses.iter().map(|answer| answer.error_code))
    };
    eventually_is("the batches are stored", vec![Code::NONE; 16], async || produce(1).await).await;

    let undecoded = &api.budget().undecoded;
    let mut readers = Vec::from_iter(std::iter::from_fn(|| undecoded.try_take(1 << 10)));
    readers.truncate(readers.len() - 128);
    assert_eq!(produce(2).await, [Code::NONE; 16]);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_acquires_only_committed_records() {
    let broker = single().await;
    with_topic(&broker, 1).await;
    create_group(std::slice::from_ref(&broker.running)).await;
    let mut member = Member::connect(&broker.running, "a").await;

    let mut producer = Producer::start(&broker.running, Second, LONG_MS).await;
    for committed in [false, true] {
        producer.send(0, 1).await;
        assert!(member.finds_nothing().await);
        assert_eq!(producer.end(committed).await, Code::NONE);
    }
    assert_eq!(member.acquire().await, [(1, 1, 1)]);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_ends_with_aborted_records_has_a_marker_at_its_last_offset() {
    let broker = single().await;
    let mut reader = with_topic(&broker, 1).await;
    let mut producer = Producer::start(&broker.running, Second, LONG_MS).await;
    producer.send(0, 1).await;
    producer.send(0, 2).await;
    assert_eq!(producer.end(false).await, Code::NONE);
    assert!(reader.committed(0).await.is_empty());
    let batches = batches_of(&reader.fetch_at(COMMITTED, 0).await);
    let read = batches.iter().map(|(offset, _, batch)| (*offset, is_control(batch)));
    assert_eq!(Vec::from_iter(read), [(1, true)]);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_uncommitted_reader_gets_that_marker_once_the_aborted_records_are_removed() {
    let broker = single().await;
    let mut reader = with_topic(&broker, 1).await;
    let mut producer = Producer::start(&broker.running, Second, LONG_MS).await;
    producer.send(0, 1).await;
    assert_eq!(producer.end(false).await, Code::NONE);

    let policy = v1::CleanupPolicy::Compact.into();
    let cleanup = Some(v1::Cleanup { policy, max_lag_ms: Some(1), ..Default::default() });
    let spec = v1::TopicSpec { partitions: 1, replicas: 1, cleanup, ..Default::default() };
    crate::node::apply_topic(broker.operator().await, "t", spec).await;
    eventually_is("the log ends with a marker", Some((0, true)), async || {
        let batches = batches_of(&reader.fetch_at(UNCOMMITTED, 0).await);
        batches.last().map(|(offset, _, batch)| (*offset, is_control(batch)))
    })
    .await;
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_of_records_waits_for_the_end_of_their_transaction() {
    let broker = single().await;
    let mut tool = with_topic(&broker, 1).await;
    let mut producer = Producer::start(&broker.running, Second, LONG_MS).await;
    producer.send(0, 1).await;
    assert_eq!(tool.delete_before(1).await, (Code::POLICY_VIOLATION, -1));
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 1 }];
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
    tool.send(2, &DeleteRecordsRequest { topics, timeout_ms: LONG_MS }).await;
    assert_eq!(producer.end(true).await, Code::NONE);
    let deleted = &tool.receive::<DeleteRecordsRequest>(2).await.topics[0].partitions[0];
    assert_eq!((deleted.error_code, deleted.low_watermark), (Code::NONE, 1));
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_end_can_be_repeated_but_not_reversed_and_no_batch_follows_it() {
    for version in [First, Second] {
        let broker = single().await;
        let mut reader = with_topic(&broker, 1).await;
        let mut producer = Producer::start(&broker.running, version, LONG_MS).await;
        producer.send(0, 1).await;
        let epoch = producer.epoch;
        let ends = [(true, Code::NONE), (true, Code::NONE), (false, Code::INVALID_TXN_STATE)];
        for (commits, code) in ends {
            assert_eq!(producer.end(commits).await, code, "{version:?}");
            producer.epoch = epoch;
        }
        assert_eq!(reader.committed(0).await, [1]);
        producer.sequences[0] = 1;
        let late =
            if version == First { Code::INVALID_TXN_STATE } else { Code::INVALID_PRODUCER_EPOCH };
        assert_eq!(producer.produce(0, 2).await, late, "{version:?}");
        assert_eq!(reader.offset_at(UNCOMMITTED, -1).await, 1);
        broker.running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_whose_topic_is_created_again_aborts_and_continues() {
    for version in [First, Second] {
        let broker = single().await;
        with_topic(&broker, 1).await;
        let mut producer = Producer::start(&broker.running, version, LONG_MS).await;
        producer.send(0, 1).await;

        delete_topic(&broker).await;
        let mut reader = with_topic(&broker, 1).await;
        assert_eq!(producer.produce(0, 2).await, Code::INVALID_TXN_STATE, "{version:?}");
        assert_eq!(producer.end(false).await, Code::NONE);

        producer.send(0, 3).await;
        assert_eq!(producer.end(true).await, Code::NONE);
        assert_eq!(reader.committed(0).await, [3]);
        broker.running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_producer_aborts_the_transaction_of_its_predecessor_and_fences_it() {
    for version in [First, Second] {
        let broker = single().await;
        let mut reader = with_topic(&broker, 2).await;
        let mut old = Producer::start(&broker.running, version, LONG_MS).await;
        old.send(0, 1).await;
        let mut new = Producer::start(&broker.running, version, LONG_MS).await;
        assert!(new.id == old.id && new.epoch > old.epoch);
        new.send(0, 2).await;
        for partition in 0..2 {
            assert_eq!(old.produce(partition, 3).await, Code::INVALID_PRODUCER_EPOCH);
        }
        assert_eq!(old.add(1, &[1]).await, [Code::INVALID_PRODUCER_EPOCH]);
        assert_eq!(old.add(2, &[1]).await, [Code::PRODUCER_FENCED]);
        assert_eq!(old.add_group().await, Code::PRODUCER_FENCED);
        assert_eq!(old.end(true).await, Code::PRODUCER_FENCED);
        for (version, code) in [(3, Code::INVALID_PRODUCER_EPOCH), (4, Code::PRODUCER_FENCED)] {
            assert_eq!(reader.init(version, LONG_MS, (old.id, old.epoch)).await.error_code, code);
        }
        assert_eq!(new.end(true).await, Code::NONE);
        assert_eq!(reader.committed(0).await, [2]);

        // The current producer may ask for another epoch, and repeat that request.
        let bumped = reader.init(5, LONG_MS, (new.id, new.epoch)).await;
        assert_eq!((bumped.producer_id, bumped.producer_epoch), (new.id, new.epoch + 1));
        assert_eq!(reader.init(5, LONG_MS, (new.id, new.epoch)).await, bumped);
        broker.running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_longest_timeout_is_an_hour_until_the_settings_change_it() {
    let broker = single().await;
    let mut client = Client::of(&broker.running).await;
    let mut init = async |ms| client.init(5, ms, (-1, -1)).await.error_code;
    assert_eq!(init(3_600_000).await, Code::NONE);

    broker.change(|settings| settings.kafka.max_transaction_timeout_ms = 86_400_000).await;
    assert_eq!(init(86_400_000).await, Code::NONE);
    assert_eq!(init(86_400_001).await, Code::INVALID_TRANSACTION_TIMEOUT);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_aborted_at_its_timeout() {
    let broker = single().await;
    let mut reader = with_topic(&broker, 1).await;
    for version in [First, Second] {
        let mut producer = Producer::start(&broker.running, version, 3_000).await;
        producer.send(0, 1).await;
        assert!(reader.committed(0).await.is_empty());
        assert_eq!(producer.produce(0, 2).await, Code::INVALID_PRODUCER_EPOCH);
        assert_eq!(producer.end(true).await, Code::PRODUCER_FENCED);
    }
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_have_the_codes_of_kafka_and_begin_no_transaction() {
    let broker = single().await;
    let mut client = with_topic(&broker, 1).await;
    let mut producer = Producer {
        client: Client::of(&broker.running).await,
        version: First,
        id: 1,
        epoch: 0,
        sequences: [0; 2],
    };
    assert_eq!(producer.end(true).await, Code::INVALID_PRODUCER_ID_MAPPING);
    for ms in [-1, 0, 3_600_001] {
        assert_eq!(
            client.init(5, ms, (-1, -1)).await.error_code,
            Code::INVALID_TRANSACTION_TIMEOUT
        );
    }
    assert_eq!(client.init(5, LONG_MS, (1, -1)).await.error_code, Code::INVALID_REQUEST);

    let mut producer = Producer::start(&broker.running, First, LONG_MS).await;
    let codes = [Code::OPERATION_NOT_ATTEMPTED, Code::UNKNOWN_TOPIC_OR_PARTITION];
    assert_eq!(producer.add(3, &[0, 1]).await, codes);
    assert_eq!(producer.produce(0, 1).await, Code::INVALID_TXN_STATE);
    let unnamed = transactional(1, Stamp { id: producer.id, epoch: producer.epoch, sequence: 0 });
    let refused = client.append(0, unnamed).await;
    assert_eq!(refused.error_code, Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
    assert_eq!(producer.end(true).await, Code::INVALID_TXN_STATE);
    producer.version = Second;
    assert_eq!(producer.produce(1, 1).await, Code::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(&*client.describe(ID).await.transaction_state, "Empty");

    // librdkafka would retry `UNSUPPORTED_VERSION`, and then report only a timeout.
    let share = FindCoordinatorRequest { key: "x".into(), key_type: 2, ..Default::default() };
    let refused = client.call(2, &share).await;
    assert_eq!(refused.error_code, Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_control_batch_of_a_producer_is_refused_and_ends_no_transaction() {
    let broker = single().await;
    let mut client = with_topic(&broker, 1).await;
    let mut producer = Producer::start(&broker.running, First, LONG_MS).await;
    producer.send(0, 1).await;
    for attributes in [0x20, 0x30] {
        let stamp = Stamp { id: producer.id, epoch: producer.epoch, sequence: 1 };
        let control = producing([(0, with_attributes(attributes, 2, stamp))]);
        let request = ProduceRequest { transactional_id: Some(ID.into()), ..control };
        let response = client.call(11, &request).await;
        assert_eq!(response.responses[0].partition_responses[0].error_code, Code::INVALID_RECORD);
    }
    let read = client.fetch_at(COMMITTED, 0).await;
    assert_eq!((read.last_stable_offset, read.high_watermark), (0, 1));
    producer.send(0, 3).await;
    assert_eq!(producer.end(true).await, Code::NONE);
    assert_eq!(client.committed(0).await, [1, 3]);
    broker.running.stop().await;
}

/// Returns the code and the group's offset of partition 0.
async fn offset(all: &[Running], require_stable: bool) -> (Code, i64) {
    let topic = OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0, 1] };
    let (group_id, topics) = (GROUP.into(), Some(vec![topic]));
    let request = OffsetFetchRequest { group_id, topics, require_stable, groups: Vec::new() };
    let response = groups::call(all, (7, &request), |r| r.error_code).await;
    let partitions = &response.topics[0].partitions;
    assert_eq!(partitions[1].error_code, Code::NONE);
    (partitions[0].error_code, partitions[0].committed_offset)
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_unstable_until_their_transaction_ends_and_need_a_current_member() {
    for version in [First, Second] {
        let broker = single().await;
        let all = std::slice::from_ref(&broker.running);
        with_topic(&broker, 2).await;
        let (member, generation) = groups::form(all).await;
        let by = (&*member, generation);
        let mut producer = Producer::start(&broker.running, version, LONG_MS).await;
        for (value, commits, before) in [(5, true, -1), (9, false, 5)] {
            if version == First {
                assert_eq!(producer.commit_offset(all, by, 1).await, Code::INVALID_PRODUCER_EPOCH);
                assert_eq!(producer.add_group().await, Code::NONE);
            }
            let late = producer.commit_offset(all, (&member, generation + 1), 1).await;
            assert_eq!(late, Code::ILLEGAL_GENERATION);
            assert_eq!(producer.commit_offset(all, ("m", 1), 1).await, Code::UNKNOWN_MEMBER_ID);
            assert_eq!(producer.commit_offset(all, ("", -1), 2).await, Code::NONE);
            assert_eq!(producer.commit_offset(all, by, value).await, Code::NONE);
            assert_eq!(offset(all, true).await, (Code::UNSTABLE_OFFSET_COMMIT, -1));
            assert_eq!(offset(all, false).await, (Code::NONE, before));
            assert_eq!(producer.end(commits).await, Code::NONE);
            let stable = eventually("the offset is stable", async || {
                Some(offset(all, true).await).filter(|o| o.0 != Code::UNSTABLE_OFFSET_COMMIT)
            });
            assert_eq!(stable.await, (Code::NONE, 5), "{version:?}");
        }
        broker.running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_fetch_session_learns_of_a_commit_although_the_log_does_not_grow() {
    let broker = single().await;
    let mut reader = with_topic(&broker, 1).await;
    let mut producer = Producer::start(&broker.running, Second, LONG_MS).await;
    producer.send(0, 1).await;
    let first =
        FetchRequest { isolation_level: COMMITTED, session_epoch: 0, ..fetching(&[(0, 0)]) };
    let session_id = reader.call(12, &first).await.session_id;
    let waiting = FetchRequest { session_id, session_epoch: 1, max_wait_ms: LONG_MS, ..first };
    reader.send(12, &FetchRequest { topics: Vec::new(), ..waiting }).await;

    // This reader has all records, so only the last stable offset is new to it.
    let mut ahead = Client::of(&broker.running).await;
    let first = FetchRequest { session_epoch: 0, ..fetching(&[(0, 1)]) };
    let session_id = ahead.call(12, &first).await.session_id;
    assert_eq!(producer.end(true).await, Code::NONE);
    let response = reader.receive::<FetchRequest>(12).await;
    assert_eq!(values(&response.responses[0].partitions[0]), [1]);
    let mut again = FetchRequest { session_id, topics: Vec::new(), ..first };
    let reported = eventually("the session reports the partition", async || {
        again.session_epoch += 1;
        ahead.call(12, &again).await.responses.pop()
    });
    assert_eq!(reported.await.partitions[0].last_stable_offset, 1);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn native_readers_see_only_committed_records_and_pass_aborted_ones_at_the_end() {
    let broker = single().await;
    let mut plain = with_topic(&broker, 1).await;
    let spec = v1::SubscriptionSpec { topic: "t".into(), ..Default::default() };
    let spec = v1::SubscriptionSpec { from_earliest: true, ack_deadline_ms: Some(600_000), ..spec };
    crate::node::subscribe(broker.operator().await, "s", spec).await;
    let client = weir_client::Client::new(&broker.running.client.to_string()).unwrap();
    let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    let mut producer = Producer::start(&broker.running, Second, LONG_MS).await;
    for (values, commits) in [([0, 1], false), ([2, 3], true), ([4, 5], false)] {
        for value in values {
            producer.send(0, value).await;
        }
        assert_eq!(producer.end(commits).await, Code::NONE);
    }
    assert_eq!(plain.committed(0).await, [2, 3]);

    let mut log = v1::log_client::LogClient::new(broker.channel().await);
    for offset in 0..6 {
        let request = v1::FetchRequest { topic: "t".into(), offset, ..Default::default() };
        let response = log.fetch(v1::FetchRequest { partition: Some(0), ..request }).await;
        let batches = response.unwrap().into_inner().batches;
        let last = batches.last().expect("a response below the end has a batch");
        assert!(last.base_offset + u64::from(last.count) > offset, "at {offset}");
        let records = batches.iter().flat_map(|b| weir_records::decode(&b.batch).unwrap());
        let read = Vec::from_iter(records.map(|record| record.timestamp_ms as u64));
        assert_eq!(read, Vec::from_iter(offset.max(2)..4), "at {offset}");
    }
    let (out, mut lists) = tokio::sync::mpsc::channel(16);
    let read = read_partition(client.clone(), "t".into(), 0, From::Earliest, true, out);
    timeout(PATIENCE, read).await.expect("the reader reaches the end");
    let read = std::iter::from_fn(|| lists.try_recv().ok()).flat_map(Result::unwrap);
    assert_eq!(Vec::from_iter(read.map(|message| message.offset)), [2, 3]);

    let mut receive = async |offset| {
        let delivered = timeout(PATIENCE, subscriber.next()).await.unwrap().unwrap().unwrap();
        assert_eq!(delivered.message.offset, offset);
        delivered.ack();
    };
    receive(2).await;
    receive(3).await;
    eventually_is("the aborted records leave the backlog", Some(0), async || {
        let statuses = client.describe(&["default/t".to_owned()]).await.unwrap();
        statuses.iter().flat_map(|status| &status.subscriptions).map(|s| s.backlog).max()
    })
    .await;
    plain.append(0, batch(6)).await;
    receive(6).await;
    subscriber.close().await;
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tools_find_an_open_transaction_and_abort_it() {
    let broker = single().await;
    let mut tool = with_topic(&broker, 2).await;
    assert_eq!(tool.describe(ID).await.error_code, Code::TRANSACTIONAL_ID_NOT_FOUND);
    let mut producer = Producer::start(&broker.running, Second, LONG_MS).await;
    tool.append(0, batch(1)).await;
    producer.send(0, 2).await;
    producer.send(1, 3).await;
    let Producer { id: producer_id, epoch, .. } = producer;
    let described = tool.describe(ID).await;
    assert_eq!((&*described.transaction_state, described.topics), ("Ongoing", of_t(&[0, 1])));
    assert_eq!((described.producer_id, described.transaction_timeout_ms), (producer_id, LONG_MS));

    let transaction_state = "Ongoing".into();
    let open = [ListedTransaction { transactional_id: ID.into(), producer_id, transaction_state }];
    let filter = |state: &str, id, duration_filter| ListTransactionsRequest {
        state_filters: vec![state.into()],
        producer_id_filters: vec![id],
        duration_filter,
        transactional_id_pattern: None,
    };
    assert_eq!(tool.list(Default::default()).await, open);
    assert_eq!(tool.list(filter("Ongoing", producer_id, -1)).await, open);
    assert_eq!(tool.list(filter("Empty", producer_id, -1)).await, []);
    assert_eq!(tool.list(filter("Ongoing", producer_id + 1, -1)).await, []);
    assert_eq!(tool.list(filter("Ongoing", producer_id, LONG_MS.into())).await, []);
    assert_eq!(tool.call(1, &filter("x", 0, -1)).await.unknown_state_filters, ["x".into()]);

    let asked_ms = weir_records::now_ms() as i64;
    let response = tool.call(0, &DescribeProducersRequest { topics: of_t(&[0, 0, 2]) }).await;
    let partitions = &response.topics[0].partitions;
    assert_eq!(Vec::from_iter(partitions.iter().map(|p| p.error_code.0)), [0, 42, 3]);
    let producer_epoch = epoch.into();
    let last_timestamp = partitions[0].active_producers[0].last_timestamp;
    assert!(last_timestamp >= asked_ms, "`find-hanging` would suspect the transaction");
    let state = ProducerState { producer_id, producer_epoch, last_timestamp, ..Default::default() };
    let state = ProducerState { last_sequence: 0, current_txn_start_offset: 1, ..state };
    assert_eq!(partitions[0].active_producers, [state]);

    let markers = [
        (epoch, true, Code::INVALID_REQUEST),
        (epoch + 1, false, Code::INVALID_PRODUCER_EPOCH),
        (epoch, false, Code::NONE),
        (epoch, false, Code::INVALID_TXN_STATE),
    ];
    for (producer_epoch, transaction_result, expected) in markers {
        let marker = WritableTxnMarker {
            producer_id,
            producer_epoch,
            transaction_result,
            topics: of_t(&[0]),
            coordinator_epoch: 0,
        };
        let code = |r: &WriteTxnMarkersResponse| r.markers[0].topics[0].partitions[0].error_code;
        let request = WriteTxnMarkersRequest { markers: vec![marker] };
        assert_eq!(code(&tool.settled((1, &request), code).await), expected);
    }
    assert_eq!((tool.committed(0).await, tool.committed(1).await), (vec![1], vec![]));
    assert_eq!(producer.end(true).await, Code::PRODUCER_FENCED);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_grant_of_a_transactional_id_reaches_no_topic_and_no_group() {
    let mut settings = with_kafka(Settings::open());
    settings.authorization.mode = AuthorizationMode::Enforce;
    let broker = Secured::start(settings).await;
    with_topic(&broker, 1).await;
    grant(&broker, &[(v1::Action::Publish, "orders.*")]).await;
    let mut client = Client::of(&broker.running).await;
    let mut producer = Producer::start(&broker.running, Second, LONG_MS).await;
    assert_eq!(producer.add(3, &[0]).await, [Code::TOPIC_AUTHORIZATION_FAILED]);
    assert_eq!(producer.produce(0, 1).await, Code::TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(producer.add_group().await, Code::GROUP_AUTHORIZATION_FAILED);
    let other = client.describe("billing").await;
    assert_eq!(other.error_code, Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
    broker.running.stop().await;
}

/// Replaces the grants of anonymous clients, and waits until they are in force.
async fn grant(broker: &Secured, grants: &[(v1::Action, &str)]) {
    let rule = |&(action, name): &(v1::Action, &str)| v1::AccessRule {
        subjects: vec!["anonymous".into()],
        actions: vec![action.into()],
        topics: vec![name.into()],
        subscriptions: vec![name.into()],
        ..Default::default()
    };
    apply_rules(broker, grants.iter().map(rule).collect()).await;
}

async fn apply_rules(broker: &Secured, rules: Vec<v1::AccessRule>) {
    let policy = v1::ApplyPolicyRequest { name: "default/p".into(), rules, ..Default::default() };
    let mut security = v1::security_client::SecurityClient::new(broker.operator().await);
    let version = security.apply_policy(policy).await.unwrap().into_inner().version;

    eventually("the policy is in force", async || {
        let report = security.get_security(v1::GetSecurityRequest {}).await.unwrap();
        report.into_inner().policy_version >= version
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_grants_transactional_ids_and_no_topics() {
    let mut settings = with_kafka(Settings::open());
    settings.authorization.mode = AuthorizationMode::Enforce;
    let broker = Secured::start(settings).await;
    let mut reader = with_topic(&broker, 1).await;
    let rule = v1::AccessRule {
        subjects: vec!["anonymous".into()],
        actions: vec![v1::Action::Publish.into(), v1::Action::Read.into()],
        transactional_id_prefixes: vec!["ord".into(), "t".into()],
        ..Default::default()
    };

    apply_rules(&broker, vec![rule.clone()]).await;
    let mut producer = Producer::start(&broker.running, First, LONG_MS).await;
    assert_eq!(producer.add(3, &[0]).await, [Code::TOPIC_AUTHORIZATION_FAILED]);
    let other = reader.describe("billing").await;
    assert_eq!(other.error_code, Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);

    apply_rules(&broker, vec![v1::AccessRule { topics: vec!["t".into()], ..rule }]).await;
    producer.send(0, 7).await;
    assert_eq!(producer.end(true).await, Code::NONE);
    assert_eq!(reader.committed(0).await, [7]);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_ends_with_the_grant_of_its_id_of_its_topic_or_of_its_group() {
    use v1::Action::{Consume, Publish, Read};
    let mut settings = with_kafka(Settings::open());
    settings.authorization.mode = AuthorizationMode::Enforce;
    let broker = Secured::start(settings).await;
    let mut reader = with_topic(&broker, 1).await;
    let all = [(Publish, "orders.*"), (Publish, "t"), (Consume, "#"), (Publish, "u"), (Read, "t")];

    for (lost, expected) in [(0, vec![]), (1, vec![]), (2, vec![]), (3, vec![7])] {
        grant(&broker, &all).await;
        let mut producer = Producer::start(&broker.running, First, LONG_MS).await;
        producer.send(0, 7).await;
        assert_eq!(producer.add_group().await, Code::NONE);

        grant(&broker, &[&all[..lost], &all[lost + 1..]].concat()).await;
        assert_eq!(producer.end(true).await == Code::NONE, !expected.is_empty());
        assert_eq!(reader.committed(0).await, expected, "without {:?}", all[lost]);
    }
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_survives_the_stop_of_its_coordinator() {
    let mut trio = trio().await;
    trio.topic("t", 1).await;
    let mut producer = Producer::start(&trio.brokers[0], Second, LONG_MS).await;
    let at_leader = async |trio: &Trio| Client::of(&trio.brokers[trio.leader("t", 0).await]).await;
    producer.client = at_leader(&trio).await;
    producer.send(0, 1).await;
    let request = FindCoordinatorRequest { key: ID.into(), key_type: 1, ..Default::default() };
    let port = producer.client.settled((3, &request), |r| r.error_code).await.port;
    let is_found = |broker: &Running| i32::from(super::address(broker).port()) == port;
    trio.stop_broker(trio.brokers.iter().position(is_found).unwrap()).await;

    producer.client = at_leader(&trio).await;
    producer.send(0, 2).await;
    assert_eq!(producer.client.offset_at(COMMITTED, -1).await, 0);
    assert_eq!(producer.end(true).await, Code::NONE);
    assert_eq!(producer.client.committed(0).await, [1, 2]);
    trio.stop().await;
}
