//! Messages that write and read partitions.

use super::code::Code;
use super::values::{Records, Text, Uuid};
use bytes::Bytes;

api!(0, 0..=13, flexible 9: ProduceRequest => ProduceResponse);
messages! {
    ProduceRequest {
        transactional_id: Option<Text> [3..],
        acks: i16,
        timeout_ms: i32,
        topic_data: Vec<TopicProduceData>,
    }
    TopicProduceData {
        name: Text [..=12],
        topic_id: Uuid [13..],
        partition_data: Vec<PartitionProduceData>,
    }
    PartitionProduceData {
        index: i32,
        records: Option<Bytes>,
    }
    ProduceResponse {
        responses: Vec<TopicProduceResponse>,
        throttle_time_ms: i32 [1..],
        node_endpoints: Vec<NodeEndpoint> [10.., tag 0],
    }
    TopicProduceResponse {
        name: Text [..=12],
        topic_id: Uuid [13..],
        partition_responses: Vec<PartitionProduceResponse>,
    }
    PartitionProduceResponse {
        index: i32,
        error_code: Code,
        base_offset: i64,
        log_append_time_ms: i64 [2..] = -1,
        log_start_offset: i64 [5..] = -1,
        record_errors: Vec<BatchIndexAndErrorMessage> [8..],
        error_message: Option<Text> [8..],
        current_leader: LeaderIdAndEpoch [10.., tag 0],
    }
    BatchIndexAndErrorMessage {
        batch_index: i32,
        batch_index_error_message: Option<Text>,
    }
    LeaderIdAndEpoch {
        leader_id: i32 = -1,
        leader_epoch: i32 = -1,
    }
    NodeEndpoint {
        node_id: i32,
        host: Text,
        port: i32,
        rack: Option<Text> [1..],
    }
}

api!(1, 4..=18, flexible 12: FetchRequest => FetchResponse);
messages! {
    FetchRequest {
        cluster_id: Option<Text> [12.., tag 0],
        replica_id: i32 [..=14] = -1,
        replica_state: ReplicaState [15.., tag 1],
        max_wait_ms: i32,
        min_bytes: i32,
        max_bytes: i32 = i32::MAX,
        isolation_level: i8,
        session_id: i32 [7..],
        session_epoch: i32 [7..] = -1,
        topics: Vec<FetchTopic>,
        forgotten_topics_data: Vec<ForgottenTopic> [7..],
        rack_id: Text [11..],
    }
    ReplicaState {
        replica_id: i32 = -1,
        replica_epoch: i64 = -1,
    }
    FetchTopic {
        topic: Text [..=12],
        topic_id: Uuid [13..],
        partitions: Vec<FetchPartition>,
    }
    FetchPartition {
        partition: i32,
        current_leader_epoch: i32 [9..] = -1,
        fetch_offset: i64,
        last_fetched_epoch: i32 [12..] = -1,
        log_start_offset: i64 [5..] = -1,
        partition_max_bytes: i32,
        replica_directory_id: Uuid [17.., tag 0],
        high_watermark: i64 [18.., tag 1] = i64::MAX,
    }
    ForgottenTopic {
        topic: Text [..=12],
        topic_id: Uuid [13..],
        partitions: Vec<i32>,
    }
    FetchResponse {
        throttle_time_ms: i32,
        error_code: Code [7..],
        session_id: i32 [7..],
        responses: Vec<FetchableTopicResponse>,
        node_endpoints: Vec<NodeEndpoint> [16.., tag 0],
    }
    FetchableTopicResponse {
        topic: Text [..=12],
        topic_id: Uuid [13..],
        partitions: Vec<PartitionData>,
    }
    PartitionData {
        partition_index: i32,
        error_code: Code,
        high_watermark: i64,
        last_stable_offset: i64 = -1,
        log_start_offset: i64 [5..] = -1,
        diverging_epoch: DivergingEpoch [12.., tag 0],
        current_leader: LeaderIdAndEpoch [12.., tag 1],
        snapshot_id: SnapshotId [12.., tag 2],
        aborted_transactions: Option<Vec<AbortedTransaction>>,
        preferred_read_replica: i32 [11..] = -1,
        records: Records,
    }
    DivergingEpoch {
        epoch: i32 = -1,
        end_offset: i64 = -1,
    }
    SnapshotId {
        end_offset: i64 = -1,
        epoch: i32 = -1,
    }
    AbortedTransaction {
        producer_id: i64,
        first_offset: i64,
    }
}

api!(2, 1..=10, flexible 6: ListOffsetsRequest => ListOffsetsResponse);
messages! {
    ListOffsetsRequest {
        replica_id: i32,
        isolation_level: i8 [2..],
        topics: Vec<ListOffsetsTopic>,
        timeout_ms: i32 [10..],
    }
    ListOffsetsTopic {
        name: Text,
        partitions: Vec<ListOffsetsPartition>,
    }
    ListOffsetsPartition {
        partition_index: i32,
        current_leader_epoch: i32 [4..] = -1,
        timestamp: i64,
    }
    ListOffsetsResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<ListOffsetsTopicResponse>,
    }
    ListOffsetsTopicResponse {
        name: Text,
        partitions: Vec<ListOffsetsPartitionResponse>,
    }
    ListOffsetsPartitionResponse {
        partition_index: i32,
        error_code: Code,
        timestamp: i64 = -1,
        offset: i64 = -1,
        leader_epoch: i32 [4..] = -1,
    }
}

api!(22, 0..=5, flexible 2: InitProducerIdRequest => InitProducerIdResponse);
messages! {
    InitProducerIdRequest {
        transactional_id: Option<Text>,
        transaction_timeout_ms: i32,
        producer_id: i64 [3..] = -1,
        producer_epoch: i16 [3..] = -1,
    }
    InitProducerIdResponse {
        throttle_time_ms: i32,
        error_code: Code,
        producer_id: i64 = -1,
        producer_epoch: i16,
    }
}

api!(23, 2..=4, flexible 4: OffsetForLeaderEpochRequest => OffsetForLeaderEpochResponse);
messages! {
    OffsetForLeaderEpochRequest {
        replica_id: i32 [3..] = -2,
        topics: Vec<OffsetForLeaderTopic>,
    }
    OffsetForLeaderTopic {
        topic: Text,
        partitions: Vec<OffsetForLeaderPartition>,
    }
    OffsetForLeaderPartition {
        partition: i32,
        current_leader_epoch: i32 = -1,
        leader_epoch: i32,
    }
    OffsetForLeaderEpochResponse {
        throttle_time_ms: i32,
        topics: Vec<OffsetForLeaderTopicResult>,
    }
    OffsetForLeaderTopicResult {
        topic: Text,
        partitions: Vec<EpochEndOffset>,
    }
    EpochEndOffset {
        error_code: Code,
        partition: i32,
        leader_epoch: i32 = -1,
        end_offset: i64 = -1,
    }
}

api!(21, 0..=2, flexible 2: DeleteRecordsRequest => DeleteRecordsResponse);
messages! {
    DeleteRecordsRequest {
        topics: Vec<DeleteRecordsTopic>,
        timeout_ms: i32,
    }
    DeleteRecordsTopic {
        name: Text,
        partitions: Vec<DeleteRecordsPartition>,
    }
    DeleteRecordsPartition {
        partition_index: i32,
        offset: i64,
    }
    DeleteRecordsResponse {
        throttle_time_ms: i32,
        topics: Vec<DeleteRecordsTopicResult>,
    }
    DeleteRecordsTopicResult {
        name: Text,
        partitions: Vec<DeleteRecordsPartitionResult>,
    }
    DeleteRecordsPartitionResult {
        partition_index: i32,
        low_watermark: i64,
        error_code: Code,
    }
}
