//! Messages that administer topics, configurations and access.

use super::code::Code;
use super::values::{Text, Uuid};

api!(19, 2..=7, flexible 5: CreateTopicsRequest => CreateTopicsResponse);
messages! {
    CreateTopicsRequest {
        topics: Vec<CreatableTopic>,
        timeout_ms: i32 = 60_000,
        validate_only: bool,
    }
    CreatableTopic {
        name: Text,
        num_partitions: i32,
        replication_factor: i16,
        assignments: Vec<CreatableReplicaAssignment>,
        configs: Vec<CreatableTopicConfig>,
    }
    CreatableReplicaAssignment {
        partition_index: i32,
        broker_ids: Vec<i32>,
    }
    CreatableTopicConfig {
        name: Text,
        value: Option<Text>,
    }
    CreateTopicsResponse {
        throttle_time_ms: i32,
        topics: Vec<CreatableTopicResult>,
    }
    CreatableTopicResult {
        name: Text,
        topic_id: Uuid [7..],
        error_code: Code,
        error_message: Option<Text>,
        topic_config_error_code: Code [5.., tag 0],
        num_partitions: i32 [5..] = -1,
        replication_factor: i16 [5..] = -1,
        configs: Option<Vec<CreatableTopicConfigs>> [5..],
    }
    CreatableTopicConfigs {
        name: Text,
        value: Option<Text>,
        read_only: bool,
        config_source: i8 = -1,
        is_sensitive: bool,
    }
}

api!(20, 1..=6, flexible 4: DeleteTopicsRequest => DeleteTopicsResponse);
messages! {
    DeleteTopicsRequest {
        topics: Vec<DeleteTopicState> [6..],
        topic_names: Vec<Text> [..=5],
        timeout_ms: i32,
    }
    DeleteTopicState {
        name: Option<Text>,
        topic_id: Uuid,
    }
    DeleteTopicsResponse {
        throttle_time_ms: i32,
        responses: Vec<DeletableTopicResult>,
    }
    DeletableTopicResult {
        name: Option<Text> = Some(Text::default()),
        topic_id: Uuid [6..],
        error_code: Code,
        error_message: Option<Text> [5..],
    }
}

api!(37, 0..=3, flexible 2: CreatePartitionsRequest => CreatePartitionsResponse);
messages! {
    CreatePartitionsRequest {
        topics: Vec<CreatePartitionsTopic>,
        timeout_ms: i32,
        validate_only: bool,
    }
    CreatePartitionsTopic {
        name: Text,
        count: i32,
        assignments: Option<Vec<CreatePartitionsAssignment>>,
    }
    CreatePartitionsAssignment {
        broker_ids: Vec<i32>,
    }
    CreatePartitionsResponse {
        throttle_time_ms: i32,
        results: Vec<CreatePartitionsTopicResult>,
    }
    CreatePartitionsTopicResult {
        name: Text,
        error_code: Code,
        error_message: Option<Text>,
    }
}

api!(32, 1..=4, flexible 4: DescribeConfigsRequest => DescribeConfigsResponse);
messages! {
    DescribeConfigsRequest {
        resources: Vec<DescribeConfigsResource>,
        include_synonyms: bool,
        include_documentation: bool [3..],
    }
    DescribeConfigsResource {
        resource_type: i8,
        resource_name: Text,
        configuration_keys: Option<Vec<Text>>,
    }
    DescribeConfigsResponse {
        throttle_time_ms: i32,
        results: Vec<DescribeConfigsResult>,
    }
    DescribeConfigsResult {
        error_code: Code,
        error_message: Option<Text>,
        resource_type: i8,
        resource_name: Text,
        configs: Vec<DescribeConfigsResourceResult>,
    }
    DescribeConfigsResourceResult {
        name: Text,
        value: Option<Text>,
        read_only: bool,
        config_source: i8 = -1,
        is_sensitive: bool,
        synonyms: Vec<DescribeConfigsSynonym>,
        config_type: i8 [3..],
        documentation: Option<Text> [3..],
    }
    DescribeConfigsSynonym {
        name: Text,
        value: Option<Text>,
        source: i8,
    }
}

api!(33, 0..=2, flexible 2: AlterConfigsRequest => AlterConfigsResponse);
messages! {
    AlterConfigsRequest {
        resources: Vec<AlterConfigsResource>,
        validate_only: bool,
    }
    AlterConfigsResource {
        resource_type: i8,
        resource_name: Text,
        configs: Vec<AlterableConfig>,
    }
    AlterableConfig {
        name: Text,
        value: Option<Text>,
    }
    AlterConfigsResponse {
        throttle_time_ms: i32,
        responses: Vec<AlterConfigsResourceResponse>,
    }
    AlterConfigsResourceResponse {
        error_code: Code,
        error_message: Option<Text>,
        resource_type: i8,
        resource_name: Text,
    }
}

api!(44, 0..=1, flexible 1: IncrementalAlterConfigsRequest => AlterConfigsResponse);
messages! {
    IncrementalAlterConfigsRequest {
        resources: Vec<IncrementalResource>,
        validate_only: bool,
    }
    IncrementalResource {
        resource_type: i8,
        resource_name: Text,
        configs: Vec<IncrementalConfig>,
    }
    IncrementalConfig {
        name: Text,
        config_operation: i8,
        value: Option<Text>,
    }
}

api!(74, 0..=1, flexible 0: ListConfigResourcesRequest => ListConfigResourcesResponse);
messages! {
    ListConfigResourcesRequest {
        resource_types: Vec<i8> [1..],
    }
    ListConfigResourcesResponse {
        throttle_time_ms: i32,
        error_code: Code,
        config_resources: Vec<ConfigResource>,
    }
    ConfigResource {
        resource_name: Text,
        resource_type: i8 [1..] = 16,
    }
}

api!(29, 1..=3, flexible 2: DescribeAclsRequest => DescribeAclsResponse);
messages! {
    DescribeAclsRequest {
        resource_type_filter: i8,
        resource_name_filter: Option<Text>,
        pattern_type_filter: i8 = 3,
        principal_filter: Option<Text>,
        host_filter: Option<Text>,
        operation: i8,
        permission_type: i8,
    }
    DescribeAclsResponse {
        throttle_time_ms: i32,
        error_code: Code,
        error_message: Option<Text>,
        resources: Vec<DescribeAclsResource>,
    }
    DescribeAclsResource {
        resource_type: i8,
        resource_name: Text,
        pattern_type: i8 = 3,
        acls: Vec<AclDescription>,
    }
    AclDescription {
        principal: Text,
        host: Text,
        operation: i8,
        permission_type: i8,
    }
}

api!(30, 1..=3, flexible 2: CreateAclsRequest => CreateAclsResponse);
messages! {
    CreateAclsRequest {
        creations: Vec<AclCreation>,
    }
    AclCreation {
        resource_type: i8,
        resource_name: Text,
        resource_pattern_type: i8 = 3,
        principal: Text,
        host: Text,
        operation: i8,
        permission_type: i8,
    }
    CreateAclsResponse {
        throttle_time_ms: i32,
        results: Vec<AclCreationResult>,
    }
    AclCreationResult {
        error_code: Code,
        error_message: Option<Text>,
    }
}

api!(31, 1..=3, flexible 2: DeleteAclsRequest => DeleteAclsResponse);
messages! {
    DeleteAclsRequest {
        filters: Vec<DescribeAclsRequest>,
    }
    DeleteAclsResponse {
        throttle_time_ms: i32,
        filter_results: Vec<DeleteAclsFilterResult>,
    }
    DeleteAclsFilterResult {
        error_code: Code,
        error_message: Option<Text>,
        matching_acls: Vec<DeleteAclsMatchingAcl>,
    }
    DeleteAclsMatchingAcl {
        error_code: Code,
        error_message: Option<Text>,
        resource_type: i8,
        resource_name: Text,
        pattern_type: i8 = 3,
        principal: Text,
        host: Text,
        operation: i8,
        permission_type: i8,
    }
}
