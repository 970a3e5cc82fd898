//! Feature levels of commands. Each pattern names all fields, so that a new field does not compile
//! until its level is decided here. An older broker would drop it without notice.

use super::command::*;
use super::security::*;
use super::state::{
    AdoptedGroup, BacklogQuota, Broker, Cleanup, Push, SubscriptionSpec, TopicSpec,
};
use crate::features::{
    FeatureLevel, LEVEL_ADMINISTRATION, LEVEL_ADOPTION, LEVEL_BASE, LEVEL_KAFKA, LEVEL_KAFKA_NAMES,
    LEVEL_REACH, LEVEL_SECURITY,
};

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
                let ApplySubscription { name, spec, owner_uid: _, generation: _ } = change;
                of_subscription(spec).max(of_name(name))
            }
            Self::TakeSnapshot(TakeSnapshot { subscription: _, name }) => of_name(name),
            Self::AllocateProducers(_)
            | Self::DeleteTopic(Delete { name: _, owner_uid: _, release: _ })
            | Self::DeleteSubscription(Delete { name: _, owner_uid: _, release: _ })
            | Self::SetPhase(SetPhase { broker: _, phase: _, removed: _ })
            | Self::Settled(Settled { group: _, epoch: _ })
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
            Self::RecordUse(RecordUse { names: _, at_ms: _ })
            | Self::ExpireSubscription(ExpireSubscription { name: _, at_ms: _ }) => LEVEL_REACH,
            Self::RaiseFirstTerm(_) => LEVEL_KAFKA,
            Self::CreateCoordinators(CreateCoordinators { placements: _ }) => LEVEL_KAFKA,
            Self::ApplyPolicy(policy) => of_policy(policy),
            Self::ApplyUser(User { name: _, verifiers, owner_uid: _, generation: _ }) => {
                verifiers.iter().map(of_verifier).fold(LEVEL_SECURITY, Ord::max)
            }
            Self::ApplyIssuer(issuer)
            | Self::SetIssuerKeys(SetIssuerKeys { issuer, begun_ms: _ }) => of_issuer(issuer),
            Self::DeletePolicy(Delete { name: _, owner_uid: _, release: _ })
            | Self::DeleteUser(Delete { name: _, owner_uid: _, release: _ })
            | Self::DeleteIssuer(_)
            | Self::BeginKeyFetch(BeginKeyFetch { issuer: _, previous_ms: _, begun_ms: _ })
            | Self::SetClusterKey(ClusterKey { secret: _ })
            | Self::Revoke(Revocation {
                of: None | Some(Revoked::ServiceAccountUid(_) | Revoked::Principal(_)),
                until_ms: _,
                at_ms: _,
            }) => LEVEL_SECURITY,
        }
    }
}

fn of_policy(policy: &Policy) -> FeatureLevel {
    let Policy { name: _, encoded_rules: _, owner_uid: _, generation: _ } = policy;
    // All rules have one level, so they need not be decoded.
    let Rule { subjects: _, actions: _, topics: _, subscriptions: _ } = Rule::default();
    LEVEL_SECURITY
}

fn of_verifier(verifier: &Verifier) -> FeatureLevel {
    let Verifier {
        mechanism: _,
        salt: _,
        iterations: _,
        stored_key: _,
        server_key: _,
        until_ms: _,
    } = verifier;
    LEVEL_SECURITY
}

fn of_issuer(issuer: &Issuer) -> FeatureLevel {
    let Issuer {
        name: _,
        kind: _,
        issuer: _,
        audiences: _,
        keys,
        jwks_uri: _,
        jwks_ca: _,
        principal_claim: _,
        groups_claim: _,
        seen_ms: _,
        outage_grace_ms: _,
    } = issuer;
    let keys = keys.iter().map(|IssuerKey { jwk: _, until_ms: _ }| LEVEL_SECURITY);
    keys.fold(LEVEL_SECURITY, Ord::max)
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
        listeners,
    } = broker;
    if listeners.is_empty() { LEVEL_BASE } else { LEVEL_SECURITY }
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
        publish_bytes_per_second,
        annotation,
        cleanup,
        log_append_time,
    } = spec;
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

fn of_subscription(spec: &SubscriptionSpec) -> FeatureLevel {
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
    } = spec;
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
fn of_topic_name(name: &str) -> FeatureLevel {
    let of_byte = |byte| match byte {
        b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'/' | b'*' | b'#' => LEVEL_BASE,
        b'A'..=b'Z' | b'_' => LEVEL_KAFKA_NAMES,
        _ => LEVEL_REACH,
    };
    let is_long = name.split('/').any(|part| part.len() > super::names::PART_BYTES_MAX);
    name.bytes().map(of_byte).fold(if is_long { LEVEL_REACH } else { LEVEL_BASE }, Ord::max)
}

/// Subscriptions and snapshots have DNS names at lower levels.
fn of_name(name: &str) -> FeatureLevel {
    if of_topic_name(name) == LEVEL_BASE { LEVEL_BASE } else { LEVEL_REACH }
}
