//! The modes and policies of topics and subscriptions.

use weir_proto::v1;

/// Returns a mode as it is written in manifests.
pub fn mode_of(spec: &v1::SubscriptionSpec) -> &'static str {
    match spec.mode() {
        v1::SubscriptionMode::Exclusive => "exclusive",
        v1::SubscriptionMode::Failover => "failover",
        v1::SubscriptionMode::Shared => "shared",
        v1::SubscriptionMode::KeyShared => "keyShared",
        v1::SubscriptionMode::Group => "group",
    }
}

/// Returns a durability as it is written in manifests.
pub fn durability_of(spec: &v1::TopicSpec) -> &'static str {
    match spec {
        v1::TopicSpec { memory: true, .. } => "memory",
        v1::TopicSpec { quorum_memory: true, .. } => "quorumMemory",
        v1::TopicSpec { .. } => "quorumSync",
    }
}

/// Returns a cleanup policy as it is written in manifests.
pub fn policy_of(cleanup: v1::Cleanup) -> &'static str {
    match cleanup.policy() {
        v1::CleanupPolicy::Delete => "delete",
        v1::CleanupPolicy::Compact => "compact",
        v1::CleanupPolicy::CompactAndDelete => "compactAndDelete",
    }
}

/// Returns a timestamp type as it is written in manifests.
pub fn timestamp_type_of(spec: &v1::TopicSpec) -> &'static str {
    if spec.log_append_time { "logAppendTime" } else { "createTime" }
}

/// Returns the policy of a backlog quota as it is written in manifests.
pub fn when_full(quota: v1::BacklogQuota) -> &'static str {
    if quota.refuse_publish { "refusePublish" } else { "dropOldest" }
}

pub fn is_compacted(spec: &v1::TopicSpec) -> bool {
    spec.cleanup.is_some_and(|cleanup| cleanup.policy() != v1::CleanupPolicy::Delete)
}

/// Returns the full name of the consumer group that a subscription has adopted.
pub fn adopted_group(of: &v1::Subscription) -> Option<String> {
    let spec = of.spec.as_ref().filter(|spec| spec.mode() == v1::SubscriptionMode::Group)?;
    let (namespace, name) = of.name.split_once('/')?;
    Some(format!("{namespace}/{}", if spec.group_id.is_empty() { name } else { &spec.group_id }))
}
