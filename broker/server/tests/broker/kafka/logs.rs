//! Requests about the partitions of topic `t`, and tests of the positions in their logs.

use super::{Client, single};
use crate::secured::Secured;
use bytes::Bytes;
use weir_broker::Running;
use weir_engine::model::RaftGroupId;
use weir_harness::eventually;
use weir_kafka::codec::*;
use weir_proto::v1;
use weir_proto::v1::admin_client::AdminClient;
use weir_records::{Compression, Record, Stamp};

/// Creates topic `t` on a single broker, and connects once it is served.
pub(super) async fn with_topic(broker: &Secured, partitions: u32) -> Client {
    crate::node::make_topic(broker.operator().await, "t", partitions).await;
    let serves = |partition| broker.running.view.serves(group(&broker.running, partition));
    eventually("the partitions are served", async || (0..partitions).all(serves)).await;
    Client::of(&broker.running).await
}

pub(super) async fn delete_topic(broker: &Secured) {
    let topic = v1::DeleteRequest { name: "t".into(), ..Default::default() };
    AdminClient::new(broker.operator().await).delete_topic(topic).await.unwrap();
}

pub(super) fn group(broker: &Running, partition: u32) -> RaftGroupId {
    broker.view.metadata().group_of("default/t", partition).unwrap()
}

/// A batch with one record for each timestamp, which is also its value.
pub(super) fn timed(timestamps: &[i64], compression: Compression, stamp: Option<Stamp>) -> Bytes {
    let record = |&timestamp_ms: &i64| {
        let value = Some(timestamp_ms.to_string().into());
        Record { value, timestamp_ms, ..Default::default() }
    };
    let records: Vec<_> = timestamps.iter().map(record).collect();
    weir_records::encode(&records, compression, stamp).unwrap()
}

pub(super) fn batch(value: i64) -> Bytes {
    timed(&[value], Compression::None, None)
}

pub(crate) fn producing(batches: impl IntoIterator<Item = (i32, Bytes)>) -> ProduceRequest {
    let data = |(index, batch)| PartitionProduceData { index, records: Some(batch) };
    let partition_data = batches.into_iter().map(data).collect();
    let topic = TopicProduceData { name: "t".into(), partition_data, ..Default::default() };
    ProduceRequest { acks: -1, topic_data: vec![topic], ..Default::default() }
}

/// A fetch from these partitions and offsets that does not wait.
pub(crate) fn fetching(from: &[(i32, i64)]) -> FetchRequest {
    let wanted = |&(partition, fetch_offset): &(i32, i64)| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    let partitions = from.iter().map(wanted).collect();
    let topic = FetchTopic { topic: "t".into(), partitions, ..Default::default() };
    FetchRequest { min_bytes: 1, topics: vec![topic], ..Default::default() }
}

/// Returns the base offset, the leader epoch and the bytes of each fetched batch.
pub(crate) fn batches_of(data: &PartitionData) -> Vec<(i64, i32, Bytes)> {
    let (mut rest, mut all) = (Bytes::from(data.records.0.concat()), Vec::new());
    while !rest.is_empty() {
        let number = |at: usize| i32::from_be_bytes(rest[at..at + 4].try_into().unwrap());
        let (offset, length, epoch) = (number(4).into(), number(8) as usize, number(12));
        all.push((offset, epoch, rest.split_to(12 + length)));
    }
    all
}

impl Client {
    pub(super) async fn append(
        &mut self,
        partition: i32,
        batch: Bytes,
    ) -> PartitionProduceResponse {
        let mut response = self.call(12, &producing([(partition, batch)])).await;
        response.responses.remove(0).partition_responses.remove(0)
    }

    pub(super) async fn fetch_one(&mut self, request: &FetchRequest) -> PartitionData {
        self.call(12, request).await.responses.remove(0).partitions.remove(0)
    }

    pub(super) async fn list_offset(&mut self, timestamp: i64) -> ListOffsetsPartitionResponse {
        let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: "t".into(), partitions }];
        let request = ListOffsetsRequest { topics, ..Default::default() };
        self.call(10, &request).await.topics.remove(0).partitions.remove(0)
    }

    pub(super) async fn end_of_epoch(&mut self, leader_epoch: i32) -> EpochEndOffset {
        let partitions = vec![OffsetForLeaderPartition { leader_epoch, ..Default::default() }];
        let topics = vec![OffsetForLeaderTopic { topic: "t".into(), partitions }];
        let request = OffsetForLeaderEpochRequest { topics, ..Default::default() };
        self.call(4, &request).await.topics.remove(0).partitions.remove(0)
    }

    pub(super) async fn delete_before(&mut self, offset: i64) -> (Code, i64) {
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
        let response = self.call(2, &DeleteRecordsRequest { topics, timeout_ms: 0 }).await;
        let result = &response.topics[0].partitions[0];
        (result.error_code, result.low_watermark)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_by_timestamp_is_that_of_the_first_such_record_in_any_batch() {
    let broker = single().await;
    let mut client = with_topic(&broker, 1).await;
    assert_eq!(client.list_offset(-3).await.offset, -1);
    client.append(0, timed(&[20, 10, 40], Compression::Gzip, None)).await;
    client.append(0, timed(&[30, 90, 50], Compression::Zstd, None)).await;
    client.append(0, timed(&[90, 60], Compression::Snappy, None)).await;
    let expected = [
        (0, (0, 20)),
        (21, (2, 40)),
        (41, (4, 90)),
        (91, (-1, -1)),
        (-1, (8, -1)),
        (-2, (0, -1)),
        (-3, (4, 90)),
        (-4, (0, -1)),
        (-5, (-1, -1)),
    ];
    for (timestamp, record) in expected {
        let found = client.list_offset(timestamp).await;
        assert_eq!((found.error_code, (found.offset, found.timestamp)), (Code::NONE, record));
    }
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_records_are_not_found_and_those_of_a_subscription_are_kept() {
    let broker = single().await;
    let mut client = with_topic(&broker, 1).await;
    client.append(0, timed(&[1, 2, 3], Compression::None, None)).await;
    assert_eq!(client.delete_before(2).await, (Code::NONE, 2));
    assert_eq!(client.delete_before(1).await, (Code::NONE, 2));
    assert_eq!(client.delete_before(-2).await, (Code::OFFSET_OUT_OF_RANGE, -1));
    assert_eq!((client.list_offset(-2).await.offset, client.list_offset(0).await.offset), (2, 2));
    assert_eq!(client.fetch_one(&fetching(&[(0, 1)])).await.error_code, Code::OFFSET_OUT_OF_RANGE);
    assert_eq!(client.append(0, batch(4)).await.log_start_offset, 2);
    assert_eq!(client.delete_before(-1).await, (Code::NONE, 4));

    let spec = v1::SubscriptionSpec { topic: "t".into(), ..Default::default() };
    crate::node::subscribe(broker.operator().await, "s", spec).await;
    client.append(0, batch(5)).await;
    assert_eq!(client.delete_before(5).await, (Code::POLICY_VIOLATION, -1));

    let policy = v1::CleanupPolicy::Compact.into();
    let cleanup = Some(v1::Cleanup { policy, ..Default::default() });
    let spec = v1::TopicSpec { partitions: 1, replicas: 1, cleanup, ..Default::default() };
    crate::node::apply_topic(broker.operator().await, "t", spec).await;
    assert_eq!(client.delete_before(4).await, (Code::POLICY_VIOLATION, -1));
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_epoch_of_a_name_rises_when_its_topic_is_created_again() {
    let (broker, mut before) = (single().await, 0);
    for _ in 0..3 {
        let epoch = with_topic(&broker, 1).await.list_offset(-1).await.leader_epoch;
        assert!(epoch > std::mem::replace(&mut before, epoch), "epoch {epoch}");
        delete_topic(&broker).await;
    }
    broker.running.stop().await;
}
