//! Topic: its fields, their validation, and their conversion to `weir.v1`.

use crate::cleanup::{self, Cleanup, CleanupPolicy, RETENTION_MESSAGE, TimestampType};
use crate::common::{ClusterRef, DeletionPolicy, NAME_PATTERN, VALUE_CHARS_MAX};
use crate::quantity::{self, OMIT};
use crate::status::TopicStatus;
use crate::wire::{Invalid, bytes, check_replicas, invalid, millis, object_name};
use crate::{DURATION_SET_PATTERN, SIZE_PATTERN};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_proto::{limits, v1};

// The API server and the operator refuse with the same texts.
const ONE_REPLICA: &str = "a topic with the durability memory has one replica; omit replicas";
const NO_COMPACTION: &str =
    "a topic with the durability memory is not compacted; use the policy delete";
const NO_LOCAL_LIMIT: &str =
    "a topic with the durability memory is not on disk; omit localTime and localBytes";

/// Returns the rule that partitions never shrink. A number that the brokers have refused can be
/// taken back. The status may be outdated, but the brokers refuse to shrink a topic, too.
fn keeps_partitions() -> kube::core::Rule {
    kube::core::Rule::new(
        "self.spec.partitions >= oldSelf.spec.partitions || has(oldSelf.status) && \
         (has(oldSelf.status.appliedPartitions) \
         ? self.spec.partitions >= oldSelf.status.appliedPartitions \
         : has(oldSelf.status.conditions) && size(oldSelf.status.conditions) > 0 \
         && !has(oldSelf.status.measuredAt))",
    )
    .field_path(".spec.partitions")
    .message("partitions can grow, never shrink: records would be lost")
}

/// When a publish is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Durability {
    /// After a majority of the replicas has synced it to disk.
    #[default]
    QuorumSync,
    /// After a majority of the replicas has it in memory. This is faster, but records are lost if a
    /// majority loses power at the same time.
    QuorumMemory,
    /// After its only broker has it in memory. Nothing is written to disk.
    Memory,
}

/// How long records are kept. Records that a subscription has not acknowledged are always kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Retention {
    /// Age after which records may be deleted, such as `7d` or `12h`; `1s` to `36500d`. Default: no
    /// limit by age.
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_SET_PATTERN))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// Size above which a partition loses its oldest records, such as `10Gi`; at most `1024Ti`.
    /// Default: no limit by size.
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = SIZE_PATTERN))]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = quantity::rule(limits::RETENTION_BYTES, "retention.bytes", OMIT))]
    #[serde(default, deserialize_with = "quantity::deserialize")]
    pub bytes: Option<String>,
    /// Age after which records leave the brokers' disks once the cluster's archive has them, such
    /// as `2h`; `1s` to `36500d`. They are then read from the bucket, and subscriptions do not hold
    /// them back. Default: they leave when a disk is 70% full. It has no effect without an archive
    /// or with compaction.
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_SET_PATTERN))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_time: Option<String>,
    /// Size above which the oldest records of a partition leave the brokers' disks once the
    /// cluster's archive has them, such as `10Gi`; at most `1024Ti`. Default: they leave when a
    /// disk is 70% full. It has no effect without an archive or with compaction.
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = SIZE_PATTERN))]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = quantity::rule(limits::LOCAL_RETENTION_BYTES, "retention.localBytes", OMIT))]
    #[serde(default, deserialize_with = "quantity::deserialize")]
    pub local_bytes: Option<String>,
}

/// The retention of the Topics that have none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DefaultRetention {
    /// Age after which records may be deleted, such as `7d` or `12h`; `1s` to `36500d`. Default: no
    /// limit by age.
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_SET_PATTERN))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// Size above which a partition loses its oldest records, such as `10Gi`; at most `1024Ti`.
    /// Default: no limit by size.
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = SIZE_PATTERN))]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = quantity::rule(limits::RETENTION_BYTES, "retention.bytes", OMIT))]
    #[serde(default, deserialize_with = "quantity::deserialize")]
    pub bytes: Option<String>,
}

impl From<DefaultRetention> for Retention {
    fn from(DefaultRetention { time, bytes }: DefaultRetention) -> Self {
        Self { time, bytes, ..Self::default() }
    }
}

/// Limits of a topic's throughput.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TopicLimits {
    /// Bytes that all clients together may publish each second, such as `100Mi`; at most `1Ti`.
    /// Faster publishers are slowed down. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = SIZE_PATTERN))]
    #[x_kube(validation = quantity::rule(limits::PUBLISH_RATE, "limits.publishBytesPerSecond", OMIT))]
    #[serde(default, deserialize_with = "quantity::deserialize")]
    pub publish_bytes_per_second: Option<String>,
}

/// A stream of records in partitions, each replicated on several brokers.
///
/// Publish to it as `namespace/name`. A name alone belongs to the namespace of the client's
/// identity, such as its ServiceAccount.
#[derive(
    CustomResource, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema,
)]
#[kube(
    group = "weir.dev",
    version = "v1alpha1",
    kind = "Topic",
    namespaced,
    shortname = "wt",
    category = "weir",
    status = "TopicStatus",
    validation = crate::common::same_cluster("measuredAt", "create a new topic and move its consumers"),
    validation = crate::topic::keeps_partitions(),
    doc = "A stream of records in partitions, each replicated on several brokers. Services publish to it over gRPC; Subscriptions read it.",
    printcolumn(name = "Partitions", type_ = "integer", json_path = ".spec.partitions"),
    printcolumn(name = "Replicas", type_ = "integer", json_path = ".status.replicas"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Size", type_ = "string", json_path = ".status.size"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Applied partitions",
        type_ = "integer",
        json_path = ".status.appliedPartitions",
        priority = 1
    )
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new(
    "has(self.topicName) == has(oldSelf.topicName) && \
     (!has(self.topicName) || self.topicName == oldSelf.topicName)"
).message("topicName cannot change: create a new topic"))]
#[x_kube(validation = Rule::new(cleanup::RETENTION_RULE).message(RETENTION_MESSAGE))]
#[x_kube(validation = Rule::new(
    "self.durability != 'memory' || !has(self.replicas) || self.replicas == 1"
).message(ONE_REPLICA))]
#[x_kube(validation = Rule::new(
    "self.durability != 'memory' || !has(self.cleanup) || self.cleanup.policy == 'delete'"
).message(NO_COMPACTION))]
#[x_kube(validation = Rule::new(
    "self.durability != 'memory' || !has(self.retention) || \
     !(has(self.retention.localTime) || has(self.retention.localBytes))"
).message(NO_LOCAL_LIMIT))]
#[x_kube(validation = Rule::new("(self.durability == 'memory') == (oldSelf.durability == 'memory')")
    .message("durability cannot change to or from memory: create a new topic"))]
pub struct TopicSpec {
    /// Name of the topic in the brokers, for clients, policies and metrics: any text of up to 255
    /// bytes, with `/ % * # @` written as `%XX`. Default: `metadata.name`. Cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255), regex(pattern = NAME_PATTERN))]
    pub topic_name: Option<String>,
    /// Number of partitions, 1 to 10000. It can grow, but not shrink. The records of a key keep
    /// their order only while this number stays the same.
    #[serde(default = "partitions")]
    #[schemars(range(min = limits::PARTITIONS.min, max = limits::PARTITIONS.max))]
    pub partitions: u32,
    /// Replicas of each partition, on different brokers: 1, 3, 5 or 7. With 3 replicas a partition
    /// stays available when one broker fails. Default: `topicDefaults` of the cluster, or else 3.
    /// With the durability `memory` it is always 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = limits::REPLICAS.min, max = limits::REPLICAS.max))]
    #[x_kube(validation = Rule::new("self % 2 == 1").message("use 1, 3, 5 or 7 replicas: an even number survives no more failures than one less"))]
    pub replicas: Option<u32>,
    /// How long records are kept. Default: `topicDefaults` of the cluster, or else without limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
    /// Remove records as soon as all subscriptions have acknowledged them, as a queue does. Without
    /// a subscription, only `retention` removes records.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub until_acknowledged: bool,
    /// When a publish is acknowledged. `quorumSync` (the default): after a majority of the replicas
    /// has synced it to disk. `quorumMemory`: after a majority has it in memory, which is faster,
    /// but loses records if a majority loses power at the same time. `memory`: after one broker has
    /// it in memory; the topic is emptied when that broker stops, and drops its oldest records when
    /// it is full. It cannot change to or from `memory`.
    #[serde(default)]
    pub durability: Durability,
    /// Source of the timestamps of records. The default is `createTime`, their publisher.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timestamp_type: Option<TimestampType>,
    /// Largest record batch that is accepted, `64` to `32Mi`. Default: 1 MiB and 12 bytes, as in
    /// Kafka.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = SIZE_PATTERN))]
    #[x_kube(validation = quantity::rule(limits::BATCH_BYTES, "maxMessageBytes", ""))]
    #[serde(default, deserialize_with = "quantity::deserialize")]
    pub max_message_bytes: Option<String>,
    /// How records are removed: by retention (the default), by compaction, or by both.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cleanup: Option<Cleanup>,
    /// Limits of the topic's throughput, in addition to the quotas of its clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<TopicLimits>,
    /// StreamCluster that holds the topic. Default: the one named `default` in the topic's
    /// namespace. It can change only while that cluster has never been found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_ref: Option<ClusterRef>,
    /// What happens to the records when the Topic is deleted. `Retain` (the default) keeps them,
    /// and a new Topic of the same name takes them over. `Delete` deletes them and the positions of
    /// the topic's Subscriptions, which start anew if a Topic of the same name is created.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

fn partitions() -> u32 {
    limits::PARTITIONS.default as u32
}

impl TopicSpec {
    /// Returns true if the topic is in the memory of one broker.
    pub fn is_in_memory(&self) -> bool {
        self.durability == Durability::Memory
    }

    /// Returns true if it limits what stays on the brokers' disks.
    pub fn has_local_limit(&self) -> bool {
        self.retention.as_ref().is_some_and(|r| r.local_time.is_some() || r.local_bytes.is_some())
    }

    /// Returns true if the cleanup policy allows a retention.
    pub fn has_retention(&self) -> bool {
        self.cleanup.as_ref().is_none_or(|cleanup| cleanup.policy != CleanupPolicy::Compact)
    }
}

/// A topic whose fields are valid.
#[derive(Clone, Debug, PartialEq)]
pub struct ValidatedTopic {
    /// Full name, `namespace/name`.
    pub name: String,
    /// Spec in the form of the brokers' API.
    pub spec: v1::TopicSpec,
    /// The resource sets its number of replicas. Otherwise the spec has the default.
    pub has_explicit_replicas: bool,
}

impl Topic {
    /// Validates every field and converts the spec for the brokers.
    pub fn validate(&self) -> Result<ValidatedTopic, Invalid> {
        let memory = self.spec.is_in_memory();
        let default = if memory { 1 } else { limits::REPLICAS.default as u32 };
        let replicas = self.spec.replicas.unwrap_or(default);
        check_replicas(limits::REPLICAS.path, replicas)?;
        if memory && replicas > 1 {
            return Err(invalid(limits::REPLICAS.path, ONE_REPLICA));
        }
        if memory && self.spec.cleanup.as_ref().is_some_and(|c| c.policy != CleanupPolicy::Delete) {
            return Err(invalid("spec.cleanup.policy", NO_COMPACTION));
        }
        let retention = self.spec.retention.clone().unwrap_or_default();
        if (retention.time.is_some() || retention.bytes.is_some()) && !self.spec.has_retention() {
            return Err(invalid("spec.retention", RETENTION_MESSAGE));
        }
        let largest = bytes(limits::BATCH_BYTES, &self.spec.max_message_bytes)?;
        let rate = self.spec.limits.clone().unwrap_or_default().publish_bytes_per_second;
        let spec = v1::TopicSpec {
            partitions: self.spec.partitions,
            replicas,
            retention_ms: millis(limits::RETENTION, &retention.time)?,
            retention_bytes: bytes(limits::RETENTION_BYTES, &retention.bytes)?,
            local_retention_ms: millis(limits::LOCAL_RETENTION, &retention.local_time)?,
            local_retention_bytes: bytes(limits::LOCAL_RETENTION_BYTES, &retention.local_bytes)?,
            message_bytes_max: largest.map(|bytes| bytes as u32), // the limit fits into 32 bits
            quorum_memory: self.spec.durability == Durability::QuorumMemory,
            log_append_time: self.spec.timestamp_type == Some(TimestampType::LogAppendTime),
            publish_bytes_per_second: bytes(limits::PUBLISH_RATE, &rate)?,
            cleanup: self.spec.cleanup.as_ref().map(Cleanup::to_wire).transpose()?,
            memory,
            until_acknowledged: self.spec.until_acknowledged,
        };
        limits::check_topic(&spec)?;
        Ok(ValidatedTopic {
            name: object_name(&self.metadata, "spec.topicName", &self.spec.topic_name)?,
            spec,
            has_explicit_replicas: self.spec.replicas.is_some(),
        })
    }
}
