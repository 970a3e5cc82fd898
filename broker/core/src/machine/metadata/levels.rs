//! Feature levels of commands. Each pattern names all fields, so that a new field does not compile
//! until its level is decided here. An older broker would drop it without notice.

use super::command::*;
use super::state::{Broker, Push, SubscriptionSpec, TopicSpec};
use crate::features::{FeatureLevel, LEVEL_BASE, LEVEL_KAFKA_NAMES};

impl CommandKind {
    /// The lowest feature level at which brokers apply this command as meant.
    pub(super) fn required_level(&self) -> FeatureLevel {
        match self {
            Self::Register(broker) | Self::UpdateBroker(broker) | Self::Expect(broker) => {
                of_broker(broker)
            }
            Self::ApplyTopic(change) => {
                let ApplyTopic { name, spec, owner_uid: _, generation: _, placements } = change;
                let placements = placements.iter().map(|Placement { brokers: _ }| LEVEL_BASE);
                placements.fold(of_topic(spec).max(of_topic_name(name)), Ord::max)
            }
            Self::ApplySubscription(change) => {
                let ApplySubscription { name: _, spec, owner_uid: _, generation: _ } = change;
                of_subscription(spec)
            }
            Self::AllocateProducers(_)
            | Self::DeleteTopic(Delete { name: _, owner_uid: _, release: _ })
            | Self::DeleteSubscription(Delete { name: _, owner_uid: _, release: _ })
            | Self::SetPhase(SetPhase { broker: _, phase: _, removed: _ })
            | Self::Settled(Settled { group: _, epoch: _ })
            | Self::TakeSnapshot(TakeSnapshot { subscription: _, name: _ })
            | Self::SetIncarnation(SetIncarnation { broker: _, incarnation: _ })
            | Self::OpenRedrive(OpenRedrive { subscription: _ })
            | Self::RaiseFeatureLevel(RaiseFeatureLevel { to: _ })
            | Self::Reassign(Reassign {
                group: _,
                expected_epoch: _,
                brokers: _,
                voters_max: _,
                replaced: _,
            }) => LEVEL_BASE,
        }
    }
}

fn of_broker(broker: &Broker) -> FeatureLevel {
    let Broker {
        id: _,
        name: _,
        client_address: _,
        peer_address: _,
        admin_address: _,
        rack: _,
        phase: _,
        incarnation: _,
        rebuilt_because: _,
        feature_level_max: _,
        version: _,
    } = broker;
    LEVEL_BASE
}

fn of_topic(spec: &TopicSpec) -> FeatureLevel {
    let TopicSpec {
        partitions: _,
        replicas: _,
        retention_ms: _,
        retention_bytes: _,
        message_bytes_max: _,
        quorum_memory: _,
        schedule_for: _,
    } = spec;
    LEVEL_BASE
}

fn of_subscription(spec: &SubscriptionSpec) -> FeatureLevel {
    let SubscriptionSpec {
        topic,
        start: _,
        ack_deadline_ms: _,
        mode: _,
        backoff_min_ms: _,
        backoff_max_ms: _,
        in_flight_max: _,
        deliveries_max: _,
        dead_letter_topic,
        filter: _,
        messages_per_second: _,
        bytes_per_second: _,
        burst_messages: _,
        in_flight_consumer_max: _,
        priorities: _,
        routing_keys: _,
        push: None | Some(Push { endpoint: _, concurrency: _, timeout_ms: _ }),
        start_ms: _,
    } = spec;
    of_topic_name(topic).max(of_topic_name(dead_letter_topic))
}

/// Older brokers refuse these characters when they apply a command.
fn of_topic_name(name: &str) -> FeatureLevel {
    let is_newer = name.bytes().any(|b| b.is_ascii_uppercase() || b == b'_');
    if is_newer { LEVEL_KAFKA_NAMES } else { LEVEL_BASE }
}
