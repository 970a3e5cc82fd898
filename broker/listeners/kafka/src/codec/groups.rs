//! Messages of consumer groups and their offsets.

use super::NEVER;
use super::code::Code;
use super::values::{Text, Uuid};
use bytes::Bytes;

api!(10, 0..=6, flexible 3: FindCoordinatorRequest => FindCoordinatorResponse);
messages! {
    FindCoordinatorRequest {
        key: Text [..=3],
        key_type: i8 [1..],
        coordinator_keys: Vec<Text> [4..],
    }
    FindCoordinatorResponse {
        throttle_time_ms: i32 [1..],
        error_code: Code [..=3],
        error_message: Option<Text> [1..=3],
        node_id: i32 [..=3],
        host: Text [..=3],
        port: i32 [..=3],
        coordinators: Vec<Coordinator> [4..],
    }
    Coordinator {
        key: Text,
        node_id: i32,
        host: Text,
        port: i32,
        error_code: Code,
        error_message: Option<Text>,
    }
}

api!(11, 0..=9, flexible 6: JoinGroupRequest => JoinGroupResponse);
messages! {
    JoinGroupRequest {
        group_id: Text,
        session_timeout_ms: i32,
        rebalance_timeout_ms: i32 [1..] = -1,
        member_id: Text,
        group_instance_id: Option<Text> [5..],
        protocol_type: Text,
        protocols: Vec<JoinGroupRequestProtocol>,
        reason: Option<Text> [8..],
    }
    JoinGroupRequestProtocol {
        name: Text,
        metadata: Bytes,
    }
    JoinGroupResponse {
        throttle_time_ms: i32 [2..],
        error_code: Code,
        generation_id: i32 = -1,
        protocol_type: Option<Text> [7..],
        protocol_name: Option<Text> = Some(Text::default()),
        leader: Text,
        skip_assignment: bool [9..],
        member_id: Text,
        members: Vec<JoinGroupResponseMember>,
    }
    JoinGroupResponseMember {
        member_id: Text,
        group_instance_id: Option<Text> [5..],
        metadata: Bytes,
    }
}

api!(14, 0..=5, flexible 4: SyncGroupRequest => SyncGroupResponse);
messages! {
    SyncGroupRequest {
        group_id: Text,
        generation_id: i32,
        member_id: Text,
        group_instance_id: Option<Text> [3..],
        protocol_type: Option<Text> [5..],
        protocol_name: Option<Text> [5..],
        assignments: Vec<SyncGroupRequestAssignment>,
    }
    SyncGroupRequestAssignment {
        member_id: Text,
        assignment: Bytes,
    }
    SyncGroupResponse {
        throttle_time_ms: i32 [1..],
        error_code: Code,
        protocol_type: Option<Text> [5..],
        protocol_name: Option<Text> [5..],
        assignment: Bytes,
    }
}

api!(12, 0..=4, flexible 4: HeartbeatRequest => HeartbeatResponse);
messages! {
    HeartbeatRequest {
        group_id: Text,
        generation_id: i32,
        member_id: Text,
        group_instance_id: Option<Text> [3..],
    }
    HeartbeatResponse {
        throttle_time_ms: i32 [1..],
        error_code: Code,
    }
}

api!(13, 0..=5, flexible 4: LeaveGroupRequest => LeaveGroupResponse);
messages! {
    LeaveGroupRequest {
        group_id: Text,
        member_id: Text [..=2],
        members: Vec<MemberIdentity> [3..],
    }
    MemberIdentity {
        member_id: Text,
        group_instance_id: Option<Text>,
        reason: Option<Text> [5..],
    }
    LeaveGroupResponse {
        throttle_time_ms: i32 [1..],
        error_code: Code,
        members: Vec<MemberResponse> [3..],
    }
    MemberResponse {
        member_id: Text,
        group_instance_id: Option<Text>,
        error_code: Code,
    }
}

api!(8, 2..=9, flexible 8: OffsetCommitRequest => OffsetCommitResponse);
messages! {
    OffsetCommitRequest {
        group_id: Text,
        generation_id_or_member_epoch: i32 = -1,
        member_id: Text,
        group_instance_id: Option<Text> [7..],
        retention_time_ms: i64 [..=4] = -1,
        topics: Vec<OffsetCommitRequestTopic>,
    }
    OffsetCommitRequestTopic {
        name: Text,
        partitions: Vec<OffsetCommitRequestPartition>,
    }
    OffsetCommitRequestPartition {
        partition_index: i32,
        committed_offset: i64,
        committed_leader_epoch: i32 [6..] = -1,
        committed_metadata: Option<Text>,
    }
    OffsetCommitResponse {
        throttle_time_ms: i32 [3..],
        topics: Vec<OffsetCommitResponseTopic>,
    }
    OffsetCommitResponseTopic {
        name: Text,
        partitions: Vec<OffsetCommitResponsePartition>,
    }
    OffsetCommitResponsePartition {
        partition_index: i32,
        error_code: Code,
    }
}

api!(9, 1..=9, flexible 6: OffsetFetchRequest => OffsetFetchResponse);
messages! {
    OffsetFetchRequest {
        group_id: Text [..=7],
        topics: Option<Vec<OffsetFetchRequestTopic>> [..=7],
        groups: Vec<OffsetFetchRequestGroup> [8..],
        require_stable: bool [7..],
    }
    OffsetFetchRequestTopic {
        name: Text,
        partition_indexes: Vec<i32>,
    }
    OffsetFetchRequestGroup {
        group_id: Text,
        member_id: Option<Text> [9..],
        member_epoch: i32 [9..] = -1,
        topics: Option<Vec<OffsetFetchRequestTopic>>,
    }
    OffsetFetchResponse {
        throttle_time_ms: i32 [3..],
        topics: Vec<OffsetFetchResponseTopic> [..=7],
        error_code: Code [2..=7],
        groups: Vec<OffsetFetchResponseGroup> [8..],
    }
    OffsetFetchResponseTopic {
        name: Text,
        partitions: Vec<OffsetFetchResponsePartition>,
    }
    OffsetFetchResponsePartition {
        partition_index: i32,
        committed_offset: i64,
        committed_leader_epoch: i32 [5..] = -1,
        metadata: Option<Text> = Some(Text::default()),
        error_code: Code,
    }
    OffsetFetchResponseGroup {
        group_id: Text,
        topics: Vec<OffsetFetchResponseTopic>,
        error_code: Code,
    }
}

api!(47, 0..=0, flexible NEVER: OffsetDeleteRequest => OffsetDeleteResponse);
messages! {
    OffsetDeleteRequest {
        group_id: Text,
        topics: Vec<OffsetDeleteRequestTopic>,
    }
    OffsetDeleteRequestTopic {
        name: Text,
        partitions: Vec<OffsetDeleteRequestPartition>,
    }
    OffsetDeleteRequestPartition {
        partition_index: i32,
    }
    OffsetDeleteResponse {
        error_code: Code,
        throttle_time_ms: i32,
        topics: Vec<OffsetCommitResponseTopic>,
    }
}

api!(15, 0..=6, flexible 5: DescribeGroupsRequest => DescribeGroupsResponse);
messages! {
    DescribeGroupsRequest {
        groups: Vec<Text>,
        include_authorized_operations: bool [3..],
    }
    DescribeGroupsResponse {
        throttle_time_ms: i32 [1..],
        groups: Vec<DescribedGroup>,
    }
    DescribedGroup {
        error_code: Code,
        error_message: Option<Text> [6..],
        group_id: Text,
        group_state: Text,
        protocol_type: Text,
        protocol_data: Text,
        members: Vec<DescribedGroupMember>,
        authorized_operations: i32 [3..] = i32::MIN,
    }
    DescribedGroupMember {
        member_id: Text,
        group_instance_id: Option<Text> [4..],
        client_id: Text,
        client_host: Text,
        member_metadata: Bytes,
        member_assignment: Bytes,
    }
}

api!(16, 0..=5, flexible 3: ListGroupsRequest => ListGroupsResponse);
messages! {
    ListGroupsRequest {
        states_filter: Vec<Text> [4..],
        types_filter: Vec<Text> [5..],
    }
    ListGroupsResponse {
        throttle_time_ms: i32 [1..],
        error_code: Code,
        groups: Vec<ListedGroup>,
    }
    ListedGroup {
        group_id: Text,
        protocol_type: Text,
        group_state: Text [4..],
        group_type: Text [5..],
    }
}

api!(42, 0..=2, flexible 2: DeleteGroupsRequest => DeleteGroupsResponse);
messages! {
    DeleteGroupsRequest {
        groups_names: Vec<Text>,
    }
    DeleteGroupsResponse {
        throttle_time_ms: i32,
        results: Vec<DeletableGroupResult>,
    }
    DeletableGroupResult {
        group_id: Text,
        error_code: Code,
    }
}

api!(68, 0..=1, flexible 0: ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse);
messages! {
    ConsumerGroupHeartbeatRequest {
        group_id: Text,
        member_id: Text,
        member_epoch: i32,
        instance_id: Option<Text>,
        rack_id: Option<Text>,
        rebalance_timeout_ms: i32 = -1,
        subscribed_topic_names: Option<Vec<Text>>,
        subscribed_topic_regex: Option<Text> [1..],
        server_assignor: Option<Text>,
        topic_partitions: Option<Vec<TopicPartitions>>,
    }
    TopicPartitions {
        topic_id: Uuid,
        partitions: Vec<i32>,
    }
    ConsumerGroupHeartbeatResponse {
        throttle_time_ms: i32,
        error_code: Code,
        error_message: Option<Text>,
        member_id: Option<Text>,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        assignment: Option<Assignment>,
    }
    Assignment {
        topic_partitions: Vec<TopicPartitions>,
    }
}

api!(69, 0..=1, flexible 0: ConsumerGroupDescribeRequest => ConsumerGroupDescribeResponse);
messages! {
    ConsumerGroupDescribeRequest {
        group_ids: Vec<Text>,
        include_authorized_operations: bool,
    }
    ConsumerGroupDescribeResponse {
        throttle_time_ms: i32,
        groups: Vec<DescribedConsumerGroup>,
    }
    DescribedConsumerGroup {
        error_code: Code,
        error_message: Option<Text>,
        group_id: Text,
        group_state: Text,
        group_epoch: i32,
        assignment_epoch: i32,
        assignor_name: Text,
        members: Vec<DescribedConsumer>,
        authorized_operations: i32 = i32::MIN,
    }
    DescribedConsumer {
        member_id: Text,
        instance_id: Option<Text>,
        rack_id: Option<Text>,
        member_epoch: i32,
        client_id: Text,
        client_host: Text,
        subscribed_topic_names: Vec<Text>,
        subscribed_topic_regex: Option<Text>,
        assignment: DescribedAssignment,
        target_assignment: DescribedAssignment,
        member_type: i8 [1..] = -1,
    }
    DescribedAssignment {
        topic_partitions: Vec<DescribedTopicPartitions>,
    }
    DescribedTopicPartitions {
        topic_id: Uuid,
        topic_name: Text,
        partitions: Vec<i32>,
    }
}

nullable!(Assignment);
