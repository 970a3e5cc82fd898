//! The stored specs of topics and subscriptions, and their feature levels. Each pattern names all
//! fields, so that a new field does not compile until its level is decided.

use super::adoption::AdoptedGroup;
use super::backlog::BacklogQuota;
use super::cleanup::{Cleanup, CleanupPolicy};
use super::queue::{DeadLetterExchange, QueueSettings};
use crate::features::{
    FeatureLevel, LEVEL_ADMINISTRATION, LEVEL_ADOPTION, LEVEL_ARCHIVE, LEVEL_BASE, LEVEL_KAFKA,
    LEVEL_KAFKA_NAMES, LEVEL_PAUSE, LEVEL_QUEUES, LEVEL_REACH, LEVEL_SAFEGUARDS, LEVEL_SECURITY,
};

/// Declared properties of a topic.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TopicSpec {
    /// Number of partitions.
    #[prost(uint32, tag = "1")]
    pub partitions: u32,
    /// Replicas of each partition.
    #[prost(uint32, tag = "2")]
    pub replicas: u32,
    /// Age from which records may be removed, ms; 0 for no limit.
    #[prost(uint64, tag = "3")]
    pub retention_ms: u64,
    /// Size from which a partition loses its oldest records, bytes; 0 for no limit.
    #[prost(uint64, tag = "4")]
    pub retention_bytes: u64,
    /// Largest accepted batch, bytes.
    #[prost(uint32, tag = "5")]
    pub message_bytes_max: u32,
    /// Whether a batch is acknowledged before a majority has synced it.
    #[prost(bool, tag = "6")]
    pub quorum_memory: bool,
    /// For a topic with scheduled messages, the full name of the topic to which they are published;
    /// otherwise empty.
    #[prost(string, tag = "7")]
    pub schedule_for: String,
    /// Bytes that clients may publish each second; 0 for no limit.
    #[prost(uint64, tag = "8")]
    pub publish_bytes_per_second: u64,
    /// Cleanup policy; `None` for retention alone. Feature level 5.
    #[prost(message, optional, tag = "30")]
    pub cleanup: Option<Cleanup>,
    /// Whether the leader replaces the timestamps of records by their append time; feature level 6.
    #[prost(bool, tag = "35")]
    pub log_append_time: bool,
    /// Whether records are removed once all subscriptions have acknowledged them; feature level 10.
    #[prost(bool, tag = "70")]
    pub until_acknowledged: bool,
    /// Whether each partition has one replica, in the memory of its broker; feature level 10.
    #[prost(bool, tag = "71")]
    pub memory: bool,
    /// Age from which archived records leave the disks, ms; 0 for no limit. Feature level 11.
    #[prost(uint64, tag = "80")]
    pub local_retention_ms: u64,
    /// Size from which the oldest archived records of a partition leave the disks, bytes; 0 for no
    /// limit. Feature level 11.
    #[prost(uint64, tag = "81")]
    pub local_retention_bytes: u64,
    /// Settings that only the listener reads which declared the topic; feature level 4.
    #[prost(bytes = "bytes", tag = "45")]
    pub annotation: bytes::Bytes,
}

impl TopicSpec {
    /// The settings of compaction, if the topic is compacted.
    pub fn compaction(&self) -> Option<Cleanup> {
        self.cleanup.filter(|cleanup| cleanup.policy() != CleanupPolicy::Delete)
    }

    /// Returns true if the topic's records may be only in the archive. Compaction needs them on the
    /// disks, and scheduled messages must not wait for a bucket.
    pub fn may_leave_disks(&self) -> bool {
        self.compaction().is_none() && self.schedule_for.is_empty() && !self.memory
    }

    /// Returns true if the start of the topic's logs may move, by retention or on request.
    pub fn has_retention(&self) -> bool {
        self.cleanup.is_none_or(|cleanup| cleanup.policy() != CleanupPolicy::Compact)
    }
}

/// Start of a new subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Start {
    /// With records that are published after its creation.
    Latest = 0,
    /// With the oldest record that is kept.
    Earliest = 1,
}

/// Distribution of messages among the consumers of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Mode {
    /// One consumer receives all messages in order. Others are refused.
    Exclusive = 0,
    /// One consumer is active and receives all messages in order. The next one takes over when it
    /// detaches.
    Failover = 1,
    /// Each message is delivered to any one consumer, without an order.
    Shared = 2,
    /// The messages of a key are delivered in order, to one consumer at a time.
    KeyShared = 3,
}

/// Declared properties of a subscription.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SubscriptionSpec {
    /// Full name or pattern of its topics.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// Whether it remains, with an empty `topic`, when its topic is deleted; feature level 4.
    #[prost(bool, tag = "46")]
    pub outlives_topic: bool,
    /// Settings that only the listener reads which declared the subscription; feature level 4.
    #[prost(bytes = "bytes", tag = "45")]
    pub annotation: bytes::Bytes,
    /// Start of the subscription.
    #[prost(enumeration = "Start", tag = "2")]
    pub start: i32,
    /// Duration of a lease, ms.
    #[prost(uint64, tag = "3")]
    pub ack_deadline_ms: u64,
    /// Distribution of messages among consumers.
    #[prost(enumeration = "Mode", tag = "4")]
    pub mode: i32,
    /// Backoff before the first redelivery, ms.
    #[prost(uint64, tag = "5")]
    pub backoff_min_ms: u64,
    /// Longest backoff before a redelivery, ms.
    #[prost(uint64, tag = "6")]
    pub backoff_max_ms: u64,
    /// Limit of leased messages in each partition.
    #[prost(uint32, tag = "7")]
    pub in_flight_max: u32,
    /// Delivery attempts before a message becomes a dead letter; 0 for no limit.
    #[prost(uint32, tag = "8")]
    pub deliveries_max: u32,
    /// Full name of the topic for dead letters; empty to drop them.
    #[prost(string, tag = "9")]
    pub dead_letter_topic: String,
    /// CEL expression that selects messages; empty for all.
    #[prost(string, tag = "10")]
    pub filter: String,
    /// SQL-92 condition that selects messages; empty for all.
    #[prost(string, tag = "40")]
    pub selector: String,
    /// Limit of messages per second over all partitions; 0 for no limit.
    #[prost(uint64, tag = "11")]
    pub messages_per_second: u64,
    /// Limit of bytes of keys and values per second over all partitions; 0 for no limit.
    #[prost(uint64, tag = "12")]
    pub bytes_per_second: u64,
    /// Limit of messages delivered at once after a pause; 0 for those of a tenth of a second.
    #[prost(uint64, tag = "13")]
    pub burst_messages: u64,
    /// Limit of messages leased to one consumer in each partition; 0 for no limit.
    #[prost(uint32, tag = "14")]
    pub in_flight_consumer_max: u32,
    /// Whether messages are delivered by priority, only in [`Mode::Shared`].
    #[prost(bool, tag = "15")]
    pub priorities: bool,
    /// Patterns of routing keys that select messages; empty for all.
    #[prost(string, repeated, tag = "16")]
    pub routing_keys: Vec<String>,
    /// Destination of push delivery; `None` if consumers connect to the brokers.
    #[prost(message, optional, tag = "17")]
    pub push: Option<Push>,
    /// Start with the first record that was appended at or after this time, ms since the epoch;
    /// `None` to start as `start` declares.
    #[prost(uint64, optional, tag = "18")]
    pub start_ms: Option<u64>,
    /// Age from which a message is not delivered, ms; 0 for no limit.
    #[prost(uint64, tag = "19")]
    pub message_ttl_ms: u64,
    /// Limits of the backlog.
    #[prost(message, optional, tag = "20")]
    pub backlog_quota: Option<BacklogQuota>,
    /// Time without a consumer or a seek after which the subscription is deleted, ms; 0 for never.
    #[prost(uint64, tag = "21")]
    pub expire_after_ms: u64,
    /// Consumer group whose offsets the position follows; feature level 6. Nothing is delivered.
    #[prost(message, optional, tag = "22")]
    pub group: Option<AdoptedGroup>,
    /// Whether delivery and expiry are suspended; feature level 7.
    #[prost(bool, tag = "23")]
    pub paused: bool,
    /// Makes it a queue; feature level 11. A queue that a client has declared lacks it.
    #[prost(message, optional, boxed, tag = "24")]
    pub queue: Option<Box<QueueSettings>>,
}

/// Push delivery.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct Push {
    /// URL with the scheme `http` or `https`.
    #[prost(string, tag = "1")]
    pub endpoint: String,
    /// Limit of concurrent requests for each partition.
    #[prost(uint32, tag = "2")]
    pub concurrency: u32,
    /// Timeout of a request, ms.
    #[prost(uint64, tag = "3")]
    pub timeout_ms: u64,
    /// Secret headers of each request, by name.
    #[prost(btree_map = "string, string", tag = "4")]
    pub headers: std::collections::BTreeMap<String, String>,
}

impl std::fmt::Debug for Push {
    /// Omits the endpoint and the values of headers, which may be secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Push").field("headers", &self.headers.keys()).finish_non_exhaustive()
    }
}

/// The lowest feature level that has all fields which are set.
pub(crate) fn of_topic(spec: &TopicSpec) -> FeatureLevel {
    let TopicSpec {
        partitions: _,
        replicas: _,
        retention_ms: _,
        retention_bytes: _,
        message_bytes_max: _,
        quorum_memory: _,
        schedule_for: _,
        publish_bytes_per_second,
        annotation,
        cleanup,
        log_append_time,
        until_acknowledged,
        memory,
        local_retention_ms,
        local_retention_bytes,
    } = spec;
    if *local_retention_ms > 0 || *local_retention_bytes > 0 {
        return LEVEL_ARCHIVE;
    }
    if *until_acknowledged || *memory {
        return LEVEL_QUEUES;
    }
    if *log_append_time {
        return LEVEL_ADMINISTRATION;
    }
    if let Some(Cleanup {
        policy: _,
        min_lag_ms: _,
        max_lag_ms: _,
        delete_retention_ms: _,
        dirty_percent: _,
    }) = cleanup
    {
        return LEVEL_KAFKA;
    }
    if !annotation.is_empty() {
        return LEVEL_REACH;
    }
    if *publish_bytes_per_second == 0 { LEVEL_BASE } else { LEVEL_SECURITY }
}

/// As [`of_topic`].
pub(crate) fn of_subscription(spec: &SubscriptionSpec) -> FeatureLevel {
    let SubscriptionSpec {
        topic,
        outlives_topic,
        annotation,
        start: _,
        ack_deadline_ms: _,
        mode: _,
        backoff_min_ms: _,
        backoff_max_ms: _,
        in_flight_max: _,
        deliveries_max: _,
        dead_letter_topic,
        filter: _,
        selector,
        messages_per_second: _,
        bytes_per_second: _,
        burst_messages: _,
        in_flight_consumer_max: _,
        priorities: _,
        routing_keys: _,
        push,
        start_ms: _,
        message_ttl_ms,
        backlog_quota:
            quota @ (None | Some(BacklogQuota { messages: _, bytes: _, refuse_publish: _ })),
        expire_after_ms,
        group,
        paused,
        queue,
    } = spec;
    if let Some(QueueSettings {
        quorum: _,
        single_active_consumer: _,
        priority_max: _,
        dead_letters: None | Some(DeadLetterExchange { exchange: _, key: _ }),
        consumer_timeout_ms: _,
    }) = queue.as_deref()
    {
        return LEVEL_SAFEGUARDS;
    }
    if *paused {
        return LEVEL_PAUSE;
    }
    if let Some(AdoptedGroup { id: _, holds_retention: _ }) = group {
        return LEVEL_ADOPTION;
    }
    let has_limits = *message_ttl_ms > 0 || quota.is_some() || *expire_after_ms > 0;
    if has_limits || *outlives_topic || !annotation.is_empty() || !selector.is_empty() {
        return LEVEL_REACH;
    }
    let names = of_topic_name(topic).max(of_topic_name(dead_letter_topic));
    names.max(push.as_ref().map_or(LEVEL_BASE, of_push))
}

fn of_push(push: &Push) -> FeatureLevel {
    let Push { endpoint: _, concurrency: _, timeout_ms: _, headers } = push;
    if headers.is_empty() { LEVEL_BASE } else { LEVEL_SECURITY }
}

/// Older brokers refuse these characters when they apply a command. The name may be a pattern.
pub(crate) fn of_topic_name(name: &str) -> FeatureLevel {
    let of_byte = |byte| match byte {
        b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'/' | b'*' | b'#' => LEVEL_BASE,
        b'A'..=b'Z' | b'_' => LEVEL_KAFKA_NAMES,
        _ => LEVEL_REACH,
    };
    let is_long = name.split('/').any(|part| part.len() > crate::pattern::stored::CHARS_MAX);
    name.bytes().map(of_byte).fold(if is_long { LEVEL_REACH } else { LEVEL_BASE }, Ord::max)
}

/// Subscriptions and snapshots have DNS names at lower levels.
pub(crate) fn of_name(name: &str) -> FeatureLevel {
    if of_topic_name(name) == LEVEL_BASE { LEVEL_BASE } else { LEVEL_REACH }
}
