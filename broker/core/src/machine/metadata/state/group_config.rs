//! The configuration of a group of Kafka's clients. It is part of the metadata because clients send
//! it to any broker, also before the group exists, and because it changes subscriptions.

use super::specs::{Mode, Start, SubscriptionSpec};
use std::collections::BTreeMap;

/// Times of the members of a group; `None` for the defaults of the brokers.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct MemberTiming {
    /// Time without a heartbeat after which a member is removed, ms.
    #[prost(uint32, optional, tag = "1")]
    pub session_ms: Option<u32>,
    /// Time between heartbeats, ms.
    #[prost(uint32, optional, tag = "2")]
    pub heartbeat_ms: Option<u32>,
}

/// What clients have configured for a group; feature level 11.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GroupConfig {
    /// The values as they were given, by Kafka's names. Only the listener reads them.
    #[prost(btree_map = "string, string", tag = "1")]
    pub given: BTreeMap<String, String>,
    /// Times of a group of the consumer protocol.
    #[prost(message, required, tag = "2")]
    pub consumer: MemberTiming,
    /// Times of a share group.
    #[prost(message, required, tag = "3")]
    pub share: MemberTiming,
    /// Whether a new subscription of a share group starts with the oldest record.
    #[prost(bool, tag = "4")]
    pub from_earliest: bool,
    /// Age of the oldest record that a new subscription delivers, ms.
    #[prost(uint64, optional, tag = "5")]
    pub start_age_ms: Option<u64>,
    /// See [`SubscriptionSpec::ack_deadline_ms`].
    #[prost(uint32, optional, tag = "6")]
    pub ack_deadline_ms: Option<u32>,
    /// See [`SubscriptionSpec::deliveries_max`].
    #[prost(uint32, optional, tag = "7")]
    pub deliveries_max: Option<u32>,
    /// See [`SubscriptionSpec::in_flight_max`].
    #[prost(uint32, optional, tag = "8")]
    pub in_flight_max: Option<u32>,
}

/// The defaults are Kafka's. Replicas apply them, so they change only with a feature level.
impl GroupConfig {
    /// Default duration of a lease, ms.
    pub const ACK_DEADLINE_MS: u32 = 30_000;
    /// Default delivery limit.
    pub const DELIVERIES_MAX: u32 = 5;
    /// Default limit of the leases in a partition.
    pub const IN_FLIGHT_MAX: u32 = 2_000;

    /// Returns the spec with which a share group begins to read a topic at a log time.
    pub fn subscription(&self, topic: &str, now_ms: u64) -> SubscriptionSpec {
        SubscriptionSpec {
            topic: topic.to_owned(),
            mode: Mode::Shared.into(),
            start: if self.from_earliest { Start::Earliest } else { Start::Latest }.into(),
            start_ms: self.start_age_ms.map(|age_ms| now_ms.saturating_sub(age_ms)),
            ack_deadline_ms: self.ack_deadline_ms.unwrap_or(Self::ACK_DEADLINE_MS).into(),
            deliveries_max: self.deliveries_max.unwrap_or(Self::DELIVERIES_MAX),
            in_flight_max: self.in_flight_max.unwrap_or(Self::IN_FLIGHT_MAX),
            backoff_max_ms: weir_limits::BACKOFF_MAX.default,
            ..Default::default()
        }
    }
}
