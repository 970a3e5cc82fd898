//! Feature levels of commands. Each pattern names all fields, so that a new field does not compile
//! until its level is decided here. An older broker would drop it without notice.

use super::command::*;
use super::security::*;
use super::state::specs::{of_name, of_subscription, of_topic, of_topic_name};
use super::state::{
    ArchiveClaim, Argument, Binding, Broker, Conditions, DeadLetterExchange, EarlierLifetime,
    ExchangeSpec, MoveNote, Owner, Queue, QueuePolicy,
};
use crate::features::{
    FeatureLevel, LEVEL_ARCHIVE, LEVEL_BALANCING, LEVEL_BASE, LEVEL_KAFKA, LEVEL_QUEUES,
    LEVEL_REACH, LEVEL_RESTORE, LEVEL_SAFEGUARDS, LEVEL_SECURITY,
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
            Self::ApplySubscription(change) => of_applied(change),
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
                note: None,
            }) => LEVEL_BASE,
            Self::Reassign(Reassign {
                note: Some(MoveNote { reason: _, rests_until_ms: _, cluster_epoch: _ }),
                ..
            }) => LEVEL_BALANCING,
            Self::RecordUse(RecordUse { names: _, at_ms: _ })
            | Self::ExpireSubscription(ExpireSubscription { name: _, at_ms: _ }) => LEVEL_REACH,
            Self::Restore(Restore { id: _, step }) => step.as_ref().map_or(LEVEL_RESTORE, of_step),
            Self::ConfigureGroup(change) => of_group(change),
            Self::ClaimArchive(change) => {
                let ClaimArchive { claim, expected: _ } = &**change;
                let ArchiveClaim {
                    archive: _,
                    url: _,
                    generation: _,
                    number: _,
                    token: _,
                    previous_token: _,
                    is_fenced: _,
                    is_replaced: _,
                    is_demoted: _,
                } = claim;
                LEVEL_ARCHIVE
            }
            Self::Recover(Recover { state: _, expected_version: _ }) => LEVEL_ARCHIVE,
            Self::RaiseFirstTerm(_) => LEVEL_KAFKA,
            Self::CreateCoordinators(CreateCoordinators { placements: _ }) => LEVEL_KAFKA,
            Self::DeclareQueue(change) => of_queue(change),
            Self::DeclareExchange(DeclareExchange { name: _, spec }) => of_exchange(spec),
            Self::ApplyExchange(change) => {
                let ApplyExchange { name: _, spec, owner_uid: _, generation: _, bindings } = change;
                bindings.iter().map(of_binding).fold(of_exchange(spec), Ord::max)
            }
            Self::Bind(binding) | Self::Unbind(binding) => of_binding(binding),
            Self::BindAsReader(binding) => of_binding(binding).max(LEVEL_SAFEGUARDS),
            Self::DeleteQueue(DeleteQueue { name: _, id: _ })
            | Self::LoseMemory(LoseMemory { broker: _, successors: _ })
            | Self::RetractExchange(RetractExchange { name: _, if_unused: _ })
            | Self::DeleteExchange(Delete { name: _, owner_uid: _, release: _ }) => LEVEL_QUEUES,
            Self::BeginClosing(BeginClosing {
                name: _,
                id: _,
                conditions: Conditions { if_unused: _, if_empty: _, if_expired_at_ms: _ },
                groups: _,
            })
            | Self::VoteOnClosing(VoteOnClosing { name: _, attempt: _, agreed: _, obstacle: _ }) => {
                LEVEL_SAFEGUARDS
            }
            Self::ApplyQueuePolicy(ApplyQueuePolicy {
                policy:
                    QueuePolicy {
                        name: _,
                        pattern: _,
                        apply_to: _,
                        priority: _,
                        definition: _,
                        owner_uid: _,
                        generation: _,
                    },
                at_ms: _,
            })
            | Self::DeleteQueuePolicy(DeleteQueuePolicy {
                name: _,
                owner_uid: _,
                release: _,
                at_ms: _,
            }) => LEVEL_SAFEGUARDS,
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

fn of_applied(change: &ApplySubscription) -> FeatureLevel {
    let ApplySubscription { name, spec, owner_uid: _, generation: _, queue, at_ms } = change;
    let of_time = if *at_ms == 0 { LEVEL_BASE } else { LEVEL_SAFEGUARDS };
    let level = of_subscription(spec).max(of_name(name)).max(of_time);
    level.max(queue.as_deref().map_or(LEVEL_BASE, of_properties))
}

fn of_group(change: &ConfigureGroup) -> FeatureLevel {
    let ConfigureGroup { name: _, before: _, config, named } = change;
    let super::command::NamedLimits { ack_deadline: _, deliveries: _, in_flight: _ } = named;
    let super::state::GroupConfig {
        given: _,
        consumer: super::state::MemberTiming { session_ms: _, heartbeat_ms: _ },
        share: _,
        from_earliest: _,
        start_age_ms: _,
        ack_deadline_ms: _,
        deliveries_max: _,
        in_flight_max: _,
    } = config;
    LEVEL_SAFEGUARDS
}

fn of_step(step: &RestoreStep) -> FeatureLevel {
    match step {
        RestoreStep::Begin(()) | RestoreStep::Abort(()) => LEVEL_RESTORE,
        RestoreStep::Stage(RestoreStage { number: _, topic, schedule: _ }) => {
            of_topic(&topic.spec).max(LEVEL_RESTORE)
        }
        RestoreStep::Commit(RestoreCommit { topics: _, subscriptions, sealed: _ }) => {
            subscriptions.iter().map(of_applied).fold(LEVEL_RESTORE, Ord::max)
        }
    }
}

fn of_queue(change: &DeclareQueue) -> FeatureLevel {
    let DeclareQueue { name: _, topic, subscription, queue, brokers: _, binding } = change;
    let parts = of_topic(topic).max(of_subscription(subscription)).max(of_properties(queue));
    parts.max(binding.as_ref().map_or(LEVEL_QUEUES, of_binding))
}

fn of_properties(queue: &Queue) -> FeatureLevel {
    let Queue {
        arguments: _,
        owner: None | Some(Owner { broker: _, connection: _ }),
        auto_delete: _,
        waits_for_consumer: _,
        single_active_consumer: _,
        priority_max: _,
        dead_letters: None | Some(DeadLetterExchange { exchange: _, key: _ }),
        consumer_timeout_ms: _,
        earlier_lifetimes,
    } = queue;
    let lifetimes =
        earlier_lifetimes.iter().map(|EarlierLifetime { until_ms: _, ttl_ms: _ }| LEVEL_SAFEGUARDS);
    lifetimes.fold(LEVEL_QUEUES, Ord::max)
}

fn of_exchange(spec: &ExchangeSpec) -> FeatureLevel {
    let ExchangeSpec {
        kind: _,
        auto_delete: _,
        internal: _,
        alternate: _,
        delays: _,
        transient: _,
        hash_header,
        hash_property,
    } = spec;
    let hashes = spec.is_hashing() || !hash_header.is_empty() || !hash_property.is_empty();
    if hashes { LEVEL_SAFEGUARDS } else { LEVEL_QUEUES }
}

fn of_binding(binding: &Binding) -> FeatureLevel {
    let Binding { source: _, key: _, destination: _, to_exchange: _, arguments } = binding;
    let arguments = arguments.iter().map(|Argument { name: _, value: _ }| LEVEL_QUEUES);
    arguments.fold(LEVEL_QUEUES, Ord::max)
}

fn of_policy(policy: &Policy) -> FeatureLevel {
    let Policy { name: _, encoded_rules: _, owner_uid: _, generation: _ } = policy;
    policy.rules().iter().map(of_rule).fold(LEVEL_SECURITY, Ord::max)
}

fn of_rule(rule: &Rule) -> FeatureLevel {
    let Rule {
        subjects: _,
        actions: _,
        topics: _,
        subscriptions: _,
        transactional_id_prefixes,
        without_temporary_queues,
    } = rule;
    let is_new = !transactional_id_prefixes.is_empty() || *without_temporary_queues;
    if is_new { LEVEL_SAFEGUARDS } else { LEVEL_SECURITY }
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
