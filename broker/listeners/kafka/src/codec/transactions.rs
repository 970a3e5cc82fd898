//! Messages of transactions.

use super::code::Code;
use super::groups::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use super::values::Text;

// Only brokers send versions 4 and 5.
api!(24, 0..=5, flexible 3: AddPartitionsToTxnRequest => AddPartitionsToTxnResponse);
messages! {
    AddPartitionsToTxnRequest {
        transactions: Vec<AddPartitionsToTxnTransaction> [4..],
        v3_and_below_transactional_id: Text [..=3],
        v3_and_below_producer_id: i64 [..=3],
        v3_and_below_producer_epoch: i16 [..=3],
        v3_and_below_topics: Vec<TxnTopic> [..=3],
    }
    AddPartitionsToTxnTransaction {
        transactional_id: Text,
        producer_id: i64,
        producer_epoch: i16,
        verify_only: bool,
        topics: Vec<TxnTopic>,
    }
    TxnTopic {
        name: Text,
        partitions: Vec<i32>,
    }
    AddPartitionsToTxnResponse {
        throttle_time_ms: i32,
        error_code: Code [4..],
        results_by_transaction: Vec<AddPartitionsToTxnResult> [4..],
        results_by_topic_v3_and_below: Vec<AddPartitionsToTxnTopicResult> [..=3],
    }
    AddPartitionsToTxnResult {
        transactional_id: Text,
        topic_results: Vec<AddPartitionsToTxnTopicResult>,
    }
    AddPartitionsToTxnTopicResult {
        name: Text,
        results_by_partition: Vec<AddPartitionsToTxnPartitionResult>,
    }
    AddPartitionsToTxnPartitionResult {
        partition_index: i32,
        partition_error_code: Code,
    }
}

api!(25, 0..=4, flexible 3: AddOffsetsToTxnRequest => AddOffsetsToTxnResponse);
messages! {
    AddOffsetsToTxnRequest {
        transactional_id: Text,
        producer_id: i64,
        producer_epoch: i16,
        group_id: Text,
    }
    AddOffsetsToTxnResponse {
        throttle_time_ms: i32,
        error_code: Code,
    }
}

api!(26, 0..=5, flexible 3: EndTxnRequest => EndTxnResponse);
messages! {
    EndTxnRequest {
        transactional_id: Text,
        producer_id: i64,
        producer_epoch: i16,
        committed: bool,
    }
    EndTxnResponse {
        throttle_time_ms: i32,
        error_code: Code,
        producer_id: i64 [5..] = -1,
        producer_epoch: i16 [5..] = -1,
    }
}

api!(27, 1..=1, flexible 1: WriteTxnMarkersRequest => WriteTxnMarkersResponse);
messages! {
    WriteTxnMarkersRequest {
        markers: Vec<WritableTxnMarker>,
    }
    WritableTxnMarker {
        producer_id: i64,
        producer_epoch: i16,
        transaction_result: bool,
        topics: Vec<TxnTopic>,
        coordinator_epoch: i32,
    }
    WriteTxnMarkersResponse {
        markers: Vec<WritableTxnMarkerResult>,
    }
    WritableTxnMarkerResult {
        producer_id: i64,
        topics: Vec<WritableTxnMarkerTopicResult>,
    }
    WritableTxnMarkerTopicResult {
        name: Text,
        partitions: Vec<OffsetCommitResponsePartition>,
    }
}

api!(28, 0..=5, flexible 3: TxnOffsetCommitRequest => TxnOffsetCommitResponse);
messages! {
    TxnOffsetCommitRequest {
        transactional_id: Text,
        group_id: Text,
        producer_id: i64,
        producer_epoch: i16,
        generation_id: i32 [3..] = -1,
        member_id: Text [3..],
        group_instance_id: Option<Text> [3..],
        topics: Vec<TxnOffsetCommitRequestTopic>,
    }
    TxnOffsetCommitRequestTopic {
        name: Text,
        partitions: Vec<TxnOffsetCommitRequestPartition>,
    }
    TxnOffsetCommitRequestPartition {
        partition_index: i32,
        committed_offset: i64,
        committed_leader_epoch: i32 [2..] = -1,
        committed_metadata: Option<Text>,
    }
    TxnOffsetCommitResponse {
        throttle_time_ms: i32,
        topics: Vec<OffsetCommitResponseTopic>,
    }
}

api!(61, 0..=0, flexible 0: DescribeProducersRequest => DescribeProducersResponse);
messages! {
    DescribeProducersRequest {
        topics: Vec<TxnTopic>,
    }
    DescribeProducersResponse {
        throttle_time_ms: i32,
        topics: Vec<DescribeProducersTopic>,
    }
    DescribeProducersTopic {
        name: Text,
        partitions: Vec<DescribeProducersPartition>,
    }
    DescribeProducersPartition {
        partition_index: i32,
        error_code: Code,
        error_message: Option<Text>,
        active_producers: Vec<ProducerState>,
    }
    ProducerState {
        producer_id: i64,
        producer_epoch: i32,
        last_sequence: i32 = -1,
        last_timestamp: i64 = -1,
        coordinator_epoch: i32 = -1,
        current_txn_start_offset: i64 = -1,
    }
}

api!(65, 0..=0, flexible 0: DescribeTransactionsRequest => DescribeTransactionsResponse);
messages! {
    DescribeTransactionsRequest {
        transactional_ids: Vec<Text>,
    }
    DescribeTransactionsResponse {
        throttle_time_ms: i32,
        transaction_states: Vec<DescribedTransaction>,
    }
    DescribedTransaction {
        error_code: Code,
        transactional_id: Text,
        transaction_state: Text,
        transaction_timeout_ms: i32,
        transaction_start_time_ms: i64,
        producer_id: i64,
        producer_epoch: i16,
        topics: Vec<TxnTopic>,
    }
}

api!(66, 0..=2, flexible 0: ListTransactionsRequest => ListTransactionsResponse);
messages! {
    ListTransactionsRequest {
        state_filters: Vec<Text>,
        producer_id_filters: Vec<i64>,
        duration_filter: i64 [1..] = -1,
        transactional_id_pattern: Option<Text> [2..],
    }
    ListTransactionsResponse {
        throttle_time_ms: i32,
        error_code: Code,
        unknown_state_filters: Vec<Text>,
        transaction_states: Vec<ListedTransaction>,
    }
    ListedTransaction {
        transactional_id: Text,
        producer_id: i64,
        transaction_state: Text,
    }
}
