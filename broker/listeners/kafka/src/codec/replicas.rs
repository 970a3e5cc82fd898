//! Messages about the replicas of partitions: their places, sizes, moves and leaders.

use super::code::Code;
use super::values::{Text, Uuid};

api!(75, 0..=0, flexible 0: DescribeTopicPartitionsRequest => DescribeTopicPartitionsResponse);
messages! {
    DescribeTopicPartitionsRequest {
        topics: Vec<TopicRequest>,
        response_partition_limit: i32 = 2_000,
        cursor: Option<Cursor>,
    }
    TopicRequest {
        name: Text,
    }
    Cursor {
        topic_name: Text,
        partition_index: i32,
    }
    DescribeTopicPartitionsResponse {
        throttle_time_ms: i32,
        topics: Vec<DescribeTopicPartitionsResponseTopic>,
        next_cursor: Option<Cursor>,
    }
    DescribeTopicPartitionsResponseTopic {
        error_code: Code,
        name: Option<Text>,
        topic_id: Uuid,
        is_internal: bool,
        partitions: Vec<DescribeTopicPartitionsResponsePartition>,
        topic_authorized_operations: i32 = i32::MIN,
    }
    DescribeTopicPartitionsResponsePartition {
        error_code: Code,
        partition_index: i32,
        leader_id: i32,
        leader_epoch: i32 = -1,
        replica_nodes: Vec<i32>,
        isr_nodes: Vec<i32>,
        eligible_leader_replicas: Option<Vec<i32>>,
        last_known_elr: Option<Vec<i32>>,
        offline_replicas: Vec<i32>,
    }
}

api!(35, 1..=4, flexible 2: DescribeLogDirsRequest => DescribeLogDirsResponse);
messages! {
    DescribeLogDirsRequest {
        topics: Option<Vec<AskedPartitions>>,
    }
    AskedPartitions {
        topic: Text,
        partitions: Vec<i32>,
    }
    DescribeLogDirsResponse {
        throttle_time_ms: i32,
        error_code: Code [3..],
        results: Vec<DescribeLogDirsResult>,
    }
    DescribeLogDirsResult {
        error_code: Code,
        log_dir: Text,
        topics: Vec<DescribeLogDirsTopic>,
        total_bytes: i64 [4..] = -1,
        usable_bytes: i64 [4..] = -1,
    }
    DescribeLogDirsTopic {
        name: Text,
        partitions: Vec<DescribeLogDirsPartition>,
    }
    DescribeLogDirsPartition {
        partition_index: i32,
        partition_size: i64,
        offset_lag: i64,
        is_future_key: bool,
    }
}

api!(46, 0..=0, flexible 0:
    ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse);
messages! {
    ListPartitionReassignmentsRequest {
        timeout_ms: i32 = 60_000,
        topics: Option<Vec<AskedPartitions>>,
    }
    ListPartitionReassignmentsResponse {
        throttle_time_ms: i32,
        error_code: Code,
        error_message: Option<Text>,
        topics: Vec<OngoingTopicReassignment>,
    }
    OngoingTopicReassignment {
        name: Text,
        partitions: Vec<OngoingPartitionReassignment>,
    }
    OngoingPartitionReassignment {
        partition_index: i32,
        replicas: Vec<i32>,
        adding_replicas: Vec<i32>,
        removing_replicas: Vec<i32>,
    }
}

api!(45, 0..=1, flexible 0:
    AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse);
messages! {
    AlterPartitionReassignmentsRequest {
        timeout_ms: i32 = 60_000,
        allow_replication_factor_change: bool [1..] = true,
        topics: Vec<ReassignableTopic>,
    }
    ReassignableTopic {
        name: Text,
        partitions: Vec<ReassignablePartition>,
    }
    ReassignablePartition {
        partition_index: i32,
        replicas: Option<Vec<i32>>,
    }
    AlterPartitionReassignmentsResponse {
        throttle_time_ms: i32,
        allow_replication_factor_change: bool [1..] = true,
        error_code: Code,
        error_message: Option<Text>,
        responses: Vec<ReassignableTopicResponse>,
    }
    ReassignableTopicResponse {
        name: Text,
        partitions: Vec<ReassignablePartitionResponse>,
    }
    ReassignablePartitionResponse {
        partition_index: i32,
        error_code: Code,
        error_message: Option<Text>,
    }
}

api!(43, 0..=2, flexible 2: ElectLeadersRequest => ElectLeadersResponse);
messages! {
    ElectLeadersRequest {
        election_type: i8 [1..],
        topic_partitions: Option<Vec<AskedPartitions>>,
        timeout_ms: i32 = 60_000,
    }
    ElectLeadersResponse {
        throttle_time_ms: i32,
        error_code: Code [1..],
        replica_election_results: Vec<ReplicaElectionResult>,
    }
    ReplicaElectionResult {
        topic: Text,
        partition_result: Vec<PartitionResult>,
    }
    PartitionResult {
        partition_id: i32,
        error_code: Code,
        error_message: Option<Text>,
    }
}

nullable!(Cursor);
