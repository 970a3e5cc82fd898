//! Messages with which a client begins: versions, authentication, brokers and topics.

use super::NEVER;
use super::code::Code;
use super::partitions::NodeEndpoint;
use super::values::{Text, Uuid};
use bytes::Bytes;

api!(18, 0..=4, flexible 3: ApiVersionsRequest => ApiVersionsResponse);
messages! {
    ApiVersionsRequest {
        client_software_name: Text [3..],
        client_software_version: Text [3..],
    }
    ApiVersionsResponse {
        error_code: Code,
        api_keys: Vec<ApiVersion>,
        throttle_time_ms: i32 [1..],
        supported_features: Vec<SupportedFeatureKey> [3.., tag 0],
        finalized_features_epoch: i64 [3.., tag 1] = -1,
        finalized_features: Vec<FinalizedFeatureKey> [3.., tag 2],
        zk_migration_ready: bool [3.., tag 3],
    }
    ApiVersion {
        api_key: i16,
        min_version: i16,
        max_version: i16,
    }
    SupportedFeatureKey {
        name: Text,
        min_version: i16,
        max_version: i16,
    }
    FinalizedFeatureKey {
        name: Text,
        max_version_level: i16,
        min_version_level: i16,
    }
}

api!(17, 0..=1, flexible NEVER: SaslHandshakeRequest => SaslHandshakeResponse);
messages! {
    SaslHandshakeRequest {
        mechanism: Text,
    }
    SaslHandshakeResponse {
        error_code: Code,
        mechanisms: Vec<Text>,
    }
}

api!(36, 0..=2, flexible 2: SaslAuthenticateRequest => SaslAuthenticateResponse);
messages! {
    SaslAuthenticateRequest {
        auth_bytes: Bytes,
    }
    SaslAuthenticateResponse {
        error_code: Code,
        error_message: Option<Text>,
        auth_bytes: Bytes,
        session_lifetime_ms: i64 [1..],
    }
}

api!(3, 0..=13, flexible 9: MetadataRequest => MetadataResponse);
messages! {
    MetadataRequest {
        topics: Option<Vec<MetadataRequestTopic>>,
        allow_auto_topic_creation: bool [4..] = true,
        include_cluster_authorized_operations: bool [8..=10],
        include_topic_authorized_operations: bool [8..],
    }
    MetadataRequestTopic {
        topic_id: Uuid [10..],
        name: Option<Text>,
    }
    MetadataResponse {
        throttle_time_ms: i32 [3..],
        brokers: Vec<NodeEndpoint>,
        cluster_id: Option<Text> [2..],
        controller_id: i32 [1..] = -1,
        topics: Vec<MetadataResponseTopic>,
        cluster_authorized_operations: i32 [8..=10] = i32::MIN,
        error_code: Code [13..],
    }
    MetadataResponseTopic {
        error_code: Code,
        name: Option<Text> = Some(Text::default()),
        topic_id: Uuid [10..],
        is_internal: bool [1..],
        partitions: Vec<MetadataResponsePartition>,
        topic_authorized_operations: i32 [8..] = i32::MIN,
    }
    MetadataResponsePartition {
        error_code: Code,
        partition_index: i32,
        leader_id: i32,
        leader_epoch: i32 [7..] = -1,
        replica_nodes: Vec<i32>,
        isr_nodes: Vec<i32>,
        offline_replicas: Vec<i32> [5..],
    }
}

api!(60, 0..=2, flexible 0: DescribeClusterRequest => DescribeClusterResponse);
messages! {
    DescribeClusterRequest {
        include_cluster_authorized_operations: bool,
        endpoint_type: i8 [1..] = 1,
        include_fenced_brokers: bool [2..],
    }
    DescribeClusterResponse {
        throttle_time_ms: i32,
        error_code: Code,
        error_message: Option<Text>,
        endpoint_type: i8 [1..] = 1,
        cluster_id: Text,
        controller_id: i32 = -1,
        brokers: Vec<DescribeClusterBroker>,
        cluster_authorized_operations: i32 = i32::MIN,
    }
    DescribeClusterBroker {
        broker_id: i32,
        host: Text,
        port: i32,
        rack: Option<Text>,
        is_fenced: bool [2..],
    }
}
