//! The numeric fields of the specs. `make generate` writes this file.

impl crate::v1::TopicSpec {
    pub(crate) fn numbers(&self) -> [(&'static str, Option<u64>); 12] {[
        ("partitions", Some(self).map(|m| m.partitions).map(u64::from)),
        ("replicas", Some(self).map(|m| m.replicas).map(u64::from)),
        ("retention_ms", Some(self).and_then(|m| m.retention_ms).map(u64::from)),
        ("retention_bytes", Some(self).and_then(|m| m.retention_bytes).map(u64::from)),
        ("message_bytes_max", Some(self).and_then(|m| m.message_bytes_max).map(u64::from)),
        ("publish_bytes_per_second", Some(self).and_then(|m| m.publish_bytes_per_second).map(u64::from)),
        ("local_retention_ms", Some(self).and_then(|m| m.local_retention_ms).map(u64::from)),
        ("local_retention_bytes", Some(self).and_then(|m| m.local_retention_bytes).map(u64::from)),
        ("cleanup.min_lag_ms", Some(self).and_then(|m| m.cleanup.as_ref()).and_then(|m| m.min_lag_ms).map(u64::from)),
        ("cleanup.max_lag_ms", Some(self).and_then(|m| m.cleanup.as_ref()).and_then(|m| m.max_lag_ms).map(u64::from)),
        ("cleanup.delete_retention_ms", Some(self).and_then(|m| m.cleanup.as_ref()).and_then(|m| m.delete_retention_ms).map(u64::from)),
        ("cleanup.dirty_percent", Some(self).and_then(|m| m.cleanup.as_ref()).and_then(|m| m.dirty_percent).map(u64::from)),
    ]}
}

impl crate::v1::SubscriptionSpec {
    pub(crate) fn numbers(&self) -> [(&'static str, Option<u64>); 18] {[
        ("ack_deadline_ms", Some(self).and_then(|m| m.ack_deadline_ms).map(u64::from)),
        ("backoff_min_ms", Some(self).map(|m| m.backoff_min_ms).map(u64::from)),
        ("backoff_max_ms", Some(self).and_then(|m| m.backoff_max_ms).map(u64::from)),
        ("in_flight_max", Some(self).and_then(|m| m.in_flight_max).map(u64::from)),
        ("deliveries_max", Some(self).and_then(|m| m.deliveries_max).map(u64::from)),
        ("messages_per_second", Some(self).and_then(|m| m.messages_per_second).map(u64::from)),
        ("bytes_per_second", Some(self).and_then(|m| m.bytes_per_second).map(u64::from)),
        ("burst_messages", Some(self).and_then(|m| m.burst_messages).map(u64::from)),
        ("in_flight_consumer_max", Some(self).and_then(|m| m.in_flight_consumer_max).map(u64::from)),
        ("start_ms", Some(self).and_then(|m| m.start_ms).map(u64::from)),
        ("message_ttl_ms", Some(self).and_then(|m| m.message_ttl_ms).map(u64::from)),
        ("expire_after_ms", Some(self).and_then(|m| m.expire_after_ms).map(u64::from)),
        ("queue.priority_max", Some(self).and_then(|m| m.queue.as_ref()).and_then(|m| m.priority_max).map(u64::from)),
        ("queue.consumer_timeout_ms", Some(self).and_then(|m| m.queue.as_ref()).and_then(|m| m.consumer_timeout_ms).map(u64::from)),
        ("backlog_quota.messages", Some(self).and_then(|m| m.backlog_quota.as_ref()).and_then(|m| m.messages).map(u64::from)),
        ("backlog_quota.bytes", Some(self).and_then(|m| m.backlog_quota.as_ref()).and_then(|m| m.bytes).map(u64::from)),
        ("push.concurrency", Some(self).and_then(|m| m.push.as_ref()).and_then(|m| m.concurrency).map(u64::from)),
        ("push.timeout_ms", Some(self).and_then(|m| m.push.as_ref()).and_then(|m| m.timeout_ms).map(u64::from)),
    ]}
}
