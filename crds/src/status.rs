//! Observed states of topics, subscriptions, exchanges and queue policies.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Observed state of a topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicStatus {
    /// Latest generation of the spec that the operator has processed.
    pub observed_generation: Option<i64>,
    /// `Ready`: the topic accepts records. `Degraded`: a partition lacks a leader or a replica.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// Number of partitions that the topic has in the brokers.
    pub applied_partitions: Option<u32>,
    /// Replicas of each partition, as applied.
    pub replicas: Option<u32>,
    /// Partitions that currently have no leader.
    pub leaderless: Option<u32>,
    /// Partitions with fewer in-sync replicas than configured.
    pub under_replicated: Option<u32>,
    /// Log size of all partitions, one replica of each, at `measuredAt`. Metrics are more recent.
    #[serde(skip_serializing_if = "Option::is_none")]
    // its column would show null as `<no value>`
    pub size: Option<String>,
    /// Time at which `size` was measured: at most every five minutes, or when another field of the
    /// status changes.
    pub measured_at: Option<Time>,
    /// The first 100 partitions.
    #[serde(default)]
    pub partitions: Vec<TopicPartitionStatus>,
}

/// Observed state of a partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicPartitionStatus {
    /// Number of the partition, from 0.
    pub partition: u32,
    /// Name of the broker that leads the partition.
    pub leader: Option<String>,
    /// Names of the brokers whose replicas are in sync.
    pub in_sync: Vec<String>,
}

/// Observed state of a subscription.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SubscriptionStatus {
    /// Latest generation of the spec that the operator has processed.
    pub observed_generation: Option<i64>,
    /// `Ready`: consumers can connect. `DeadLetterTopicMissing`: that topic does not exist.
    /// `FilterMistyped`: a part of the filter fails, or has the same result, for every message.
    /// `BacklogFull`, `QuotaLowered`, `Expiring` and `Expired` report the effects of limits.
    /// `Paused`: nothing is delivered.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// Unacknowledged messages over all partitions. They were counted at `measuredAt`; metrics are
    /// more recent.
    pub backlog: Option<i64>,
    /// Approximate size of the unacknowledged messages in the log, such as `1.5Mi`.
    pub backlog_size: Option<String>,
    /// Age of the oldest unacknowledged message, in seconds.
    pub oldest_unacked_seconds: Option<i64>,
    /// Members of the consumer group, in mode `group`. The backlog is the lag of that group.
    pub members: Option<u32>,
    /// Messages that have expired since the subscription was created.
    pub expired_messages: Option<i64>,
    /// Messages that were removed from a full backlog since the subscription was created.
    pub overflowed_messages: Option<i64>,
    /// Time at which the backlog was measured: at most every five minutes, or when another field of
    /// the status changes.
    pub measured_at: Option<Time>,
}

/// Observed state of an exchange.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExchangeStatus {
    /// Latest generation of the spec that the operator has processed.
    pub observed_generation: Option<i64>,
    /// `Ready`: the exchange exists with all bindings of the spec.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// Distinct bindings of the spec that the brokers had at `measuredAt`, without those of clients.
    pub bindings: Option<u32>,
    /// Time at which the bindings were counted. That happens when the status changes.
    pub measured_at: Option<Time>,
}

/// Observed state of a queue policy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct QueuePolicyStatus {
    /// Latest generation of the spec that the operator has processed.
    pub observed_generation: Option<i64>,
    /// `Ready`: the policy is in force.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// Queues to which the policy applied at `measuredAt`.
    pub queues: Option<u32>,
    /// Time at which the queues were counted: at most every five minutes, or when another field of
    /// the status changes.
    pub measured_at: Option<Time>,
}
