//! Conversion between specs of the protocol and of the metadata. All limits are checked and all
//! defaults are set here. The functions are pure; the gRPC listener proposes the results.

pub mod queues;
pub mod security;

pub use crate::bounds::owner_uid;
use crate::bounds::{self, at_most};
use crate::names::{Names, full_name};
use std::collections::BTreeMap;
use weir_core::delivery::Mode;
use weir_core::machine::metadata::command::{
    ApplySubscription, ApplyTopic, Command, CommandKind, RestoreStep,
};
use weir_core::machine::metadata::coordinators::COORDINATORS_COUNT;
use weir_core::machine::metadata::names::COORDINATORS;
use weir_core::machine::metadata::security::ClusterKey;
use weir_core::machine::metadata::state as core;
use weir_core::pattern;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::queues::QueueSpec;
use weir_engine::subscribe::filter::Filters;
use weir_engine::subscribe::selector::Selector;
use weir_engine::{Broker, schedule};
use weir_proto::limits::{self, OutOfBounds};
use weir_proto::v1;
use weir_security::Session;

/// Time after which an auto-delete queue expires if the broker of its last consumer has failed, ms.
const ABANDONED_MS: u64 = 60_000;
/// Largest annotation, in bytes.
const ANNOTATION_BYTES_MAX: usize = 4 << 10;
/// Longest full name, in characters.
const NAME_CHARS_MAX: usize = weir_proto::names::CHARS_MAX + 1 + weir_proto::names::BYTES_MAX;

/// Converts the refusal of a value that is out of its bounds.
pub fn out_of_bounds(refused: OutOfBounds) -> Error {
    let has_its_reason = |kind: &ErrorKind| kind.reason() == refused.limit.reason;
    let kind = ErrorKind::ALL.iter().copied().find(has_its_reason);
    let message = format!("{} {}", refused.limit.wire, refused.message);
    Error::new(kind.unwrap_or(ErrorKind::InvalidSpec), message)
}

/// Converts and checks the spec of a topic.
pub fn topic(spec: Option<v1::TopicSpec>) -> Result<core::TopicSpec, Error> {
    let spec = spec.ok_or_else(|| Error::new(ErrorKind::InvalidSpec, "a topic needs a spec"))?;
    limits::check_topic(&spec).map_err(out_of_bounds)?;
    // in the metadata 0 means "not set"; all limits exclude it
    Ok(core::TopicSpec {
        partitions: spec.partitions,
        replicas: spec.replicas,
        retention_ms: spec.retention_ms.unwrap_or(0),
        retention_bytes: spec.retention_bytes.unwrap_or(0),
        local_retention_ms: spec.local_retention_ms.unwrap_or(0),
        local_retention_bytes: spec.local_retention_bytes.unwrap_or(0),
        message_bytes_max: spec.message_bytes_max.unwrap_or(0),
        quorum_memory: spec.quorum_memory,
        log_append_time: spec.log_append_time,
        schedule_for: String::new(),
        until_acknowledged: spec.until_acknowledged,
        memory: spec.memory,
        annotation: Default::default(),
        publish_bytes_per_second: spec.publish_bytes_per_second.unwrap_or(0),
        cleanup: spec.cleanup.map(|cleanup| core::Cleanup {
            policy: cleanup.policy,
            min_lag_ms: cleanup.min_lag_ms,
            max_lag_ms: cleanup.max_lag_ms,
            delete_retention_ms: cleanup.delete_retention_ms,
            dirty_percent: cleanup.dirty_percent,
        }),
    })
}

/// Returns the spec of a topic that a client of another system's API creates without any value.
pub fn topic_defaults(broker: &Broker, session: &Session) -> Result<v1::TopicSpec, Error> {
    let brokers = broker.cluster(session)?.brokers().count();
    let replicas = if matches!(brokers, 1 | 2) { 1 } else { limits::REPLICAS.default as u32 };
    let defaults = &broker.settings().borrow().topic_defaults;
    Ok(v1::TopicSpec {
        partitions: defaults.partitions.unwrap_or(limits::PARTITIONS.default as u32),
        replicas: defaults.replicas.unwrap_or(replicas),
        retention_ms: defaults.retention_ms,
        retention_bytes: defaults.retention_bytes,
        ..Default::default()
    })
}

/// Converts and checks the spec of a subscription.
pub fn subscription(spec: Option<v1::SubscriptionSpec>) -> Result<core::SubscriptionSpec, Error> {
    let spec =
        spec.ok_or_else(|| Error::new(ErrorKind::InvalidSpec, "a subscription needs a spec"))?;
    limits::check_subscription(&spec).map_err(out_of_bounds)?;
    let spec = limits::with_defaults(spec);
    let is_group = spec.mode() == v1::SubscriptionMode::Group;
    let mode = Mode::try_from(if is_group { 0 } else { spec.mode }).map_err(|_| {
        Error::new(ErrorKind::InvalidMode, format!("unknown subscription mode {}", spec.mode))
    })?;
    let start = if spec.from_earliest { core::Start::Earliest } else { core::Start::Latest };
    let queue = queues::settings(&spec)?;
    // in the metadata 0 means "not set", as for topics
    let whole = core::SubscriptionSpec {
        topic: topic_or_pattern(&spec.topic)?,
        outlives_topic: false,
        annotation: Default::default(),
        start: start.into(),
        ack_deadline_ms: spec.ack_deadline_ms.unwrap_or(0),
        mode: mode.into(),
        backoff_min_ms: spec.backoff_min_ms,
        backoff_max_ms: spec.backoff_max_ms.unwrap_or(0),
        in_flight_max: spec.in_flight_max.unwrap_or(0),
        deliveries_max: spec.deliveries_max.unwrap_or(0),
        dead_letter_topic: match spec.dead_letter_topic.as_str() {
            "" => String::new(),
            topic => full_name(topic)?,
        },
        filter: spec.filter,
        selector: spec.selector,
        messages_per_second: spec.messages_per_second.unwrap_or(0),
        bytes_per_second: spec.bytes_per_second.unwrap_or(0),
        burst_messages: spec.burst_messages.unwrap_or(0),
        in_flight_consumer_max: spec.in_flight_consumer_max.unwrap_or(0),
        priorities: spec.priorities,
        routing_keys: routing_keys(spec.routing_keys)?,
        push: spec.push.map(push),
        message_ttl_ms: spec.message_ttl_ms.unwrap_or(0),
        backlog_quota: spec.backlog_quota.map(|quota| core::BacklogQuota {
            messages: quota.messages.unwrap_or(0),
            bytes: quota.bytes.unwrap_or(0),
            refuse_publish: quota.refuse_publish,
        }),
        expire_after_ms: spec.expire_after_ms.unwrap_or(0),
        group: is_group.then_some(core::AdoptedGroup {
            id: spec.group_id,
            holds_retention: spec.hold_retention,
        }),
        start_ms: spec.start_ms,
        paused: spec.paused,
        queue,
    };
    let reads = |topic: &str| topic == whole.topic || pattern::matches_topic(&whole.topic, topic);
    if !whole.dead_letter_topic.is_empty() && reads(&whole.dead_letter_topic) {
        return Err(Error::new(
            ErrorKind::InvalidDeadLetterTopic,
            "the dead-letter topic cannot be a topic that the subscription reads",
        ));
    }
    if whole.priorities && mode != Mode::Shared {
        return Err(Error::new(
            ErrorKind::InvalidPriorities,
            "priorities require the mode shared; the other modes preserve order",
        ));
    }
    Ok(whole)
}

/// Describes the queue that a client declares with a full name, and with valid flags and arguments.
pub fn queue_spec(
    name: &str,
    arguments: &BTreeMap<String, String>,
    is_temporary: bool,
) -> Result<QueueSpec, Error> {
    let spec = weir_proto::queues::spec_of_arguments(name, arguments);
    let spec = spec.map_err(|why| Error::new(ErrorKind::InvalidName, why))?;
    let mut subscription = subscription(Some(spec))?;
    let mut queue = subscription.queue.take().unwrap_or_default().into_queue(arguments.clone());

    let is_set = |flag: &str| arguments.get(flag).is_some_and(|text| text == "true");
    queue.auto_delete = is_set("auto_delete");
    if queue.auto_delete && !is_temporary && subscription.expire_after_ms == 0 {
        queue.waits_for_consumer = true;
        subscription.expire_after_ms = ABANDONED_MS;
    }
    Ok(QueueSpec { is_durable: is_set("durable"), is_temporary, subscription, queue })
}

/// Converts the metadata of a topic back to its spec.
pub fn topic_declared(spec: &core::TopicSpec) -> v1::TopicSpec {
    v1::TopicSpec {
        partitions: spec.partitions,
        replicas: spec.replicas,
        memory: spec.memory,
        until_acknowledged: spec.until_acknowledged,
        retention_ms: set(spec.retention_ms),
        retention_bytes: set(spec.retention_bytes),
        local_retention_ms: set(spec.local_retention_ms),
        local_retention_bytes: set(spec.local_retention_bytes),
        message_bytes_max: set(spec.message_bytes_max),
        publish_bytes_per_second: set(spec.publish_bytes_per_second),
        cleanup: spec.cleanup.map(|cleanup| v1::Cleanup {
            policy: cleanup.policy,
            min_lag_ms: cleanup.min_lag_ms,
            max_lag_ms: cleanup.max_lag_ms,
            delete_retention_ms: cleanup.delete_retention_ms,
            dirty_percent: cleanup.dirty_percent,
        }),
        quorum_memory: spec.quorum_memory,
        log_append_time: spec.log_append_time,
    }
}

/// Converts the metadata of a subscription back to its spec, including secret headers.
pub fn subscription_declared(spec: &core::SubscriptionSpec) -> v1::SubscriptionSpec {
    let header = |(name, value)| v1::PushHeader { name, value };
    v1::SubscriptionSpec {
        topic: spec.topic.clone(),
        from_earliest: spec.start() == core::Start::Earliest,
        start_ms: spec.start_ms,
        ack_deadline_ms: set(spec.ack_deadline_ms),
        mode: if spec.group.is_some() { v1::SubscriptionMode::Group.into() } else { spec.mode },
        group_id: spec.group.as_ref().map(|group| group.id.clone()).unwrap_or_default(),
        hold_retention: spec.group.as_ref().is_some_and(|group| group.holds_retention),
        backoff_min_ms: spec.backoff_min_ms,
        backoff_max_ms: set(spec.backoff_max_ms),
        in_flight_max: set(spec.in_flight_max),
        deliveries_max: set(spec.deliveries_max),
        dead_letter_topic: spec.dead_letter_topic.clone(),
        filter: spec.filter.clone(),
        selector: spec.selector.clone(),
        messages_per_second: set(spec.messages_per_second),
        bytes_per_second: set(spec.bytes_per_second),
        burst_messages: set(spec.burst_messages),
        in_flight_consumer_max: set(spec.in_flight_consumer_max),
        priorities: spec.priorities,
        routing_keys: spec.routing_keys.clone(),
        message_ttl_ms: set(spec.message_ttl_ms),
        backlog_quota: spec.backlog_quota.map(|quota| v1::BacklogQuota {
            messages: set(quota.messages),
            bytes: set(quota.bytes),
            refuse_publish: quota.refuse_publish,
        }),
        expire_after_ms: set(spec.expire_after_ms),
        paused: spec.paused,
        queue: spec.queue.as_deref().map(queues::settings_declared),
        push: spec.push.as_ref().map(|p| v1::Push {
            endpoint: p.endpoint.clone(),
            concurrency: set(p.concurrency),
            timeout_ms: set(p.timeout_ms),
            headers: p.headers.clone().into_iter().map(header).collect(),
        }),
    }
}

/// Returns `None` for 0, which means "not set" in the metadata.
fn set<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

/// Checks the topic of a subscription, which is a name or a pattern within one namespace.
fn topic_or_pattern(topic: &str) -> Result<String, Error> {
    if !pattern::is_pattern(topic) {
        return full_name(topic);
    }
    let (namespace, names) =
        topic.split_once('/').unwrap_or((weir_proto::names::NAMESPACE_DEFAULT, topic));
    full_name(&format!("{namespace}/{}", pattern::instance(names)))?;
    if !pattern::is_well_formed(names) {
        let text = format!("'{topic}' is not a pattern: * and # replace whole words between dots");
        return Err(Error::new(ErrorKind::InvalidPattern, text));
    }
    Ok(format!("{namespace}/{names}"))
}

fn routing_keys(patterns: Vec<String>) -> Result<Vec<String>, Error> {
    match patterns.iter().find(|p| !pattern::is_well_formed(p)) {
        Some(bad) => {
            let shown: String = bad.chars().take(60).collect();
            let text = format!(
                "'{shown}' is not a routing-key pattern: \
                 use words between dots, * for one, # for any"
            );
            Err(Error::new(ErrorKind::InvalidRoutingKeys, text))
        }
        None => Ok(patterns),
    }
}

fn push(push: v1::Push) -> core::Push {
    core::Push {
        endpoint: push.endpoint,
        concurrency: push.concurrency.unwrap_or(0),
        timeout_ms: push.timeout_ms.unwrap_or(0),
        headers: push.headers.into_iter().map(|header| (header.name, header.value)).collect(),
    }
}

/// Refuses a forwarded command that no client request could have produced. Brokers' own decisions
/// are proposed by the metadata leader only, and it verifies a broker that joins itself.
pub async fn check_forwarded(command: &Command, filters: &Filters) -> Result<(), Error> {
    match &command.kind {
        Some(CommandKind::ApplyTopic(change)) => check_forwarded_topic(change),
        Some(CommandKind::ApplySubscription(change)) => {
            check_forwarded_subscription(change, filters).await
        }
        Some(CommandKind::Restore(change)) => match &change.step {
            Some(RestoreStep::Stage(stage)) => check_forwarded_topic(&stage.topic),
            Some(RestoreStep::Commit(commit)) => {
                for change in &commit.subscriptions {
                    check_forwarded_subscription(change, filters).await?;
                }
                Ok(())
            }
            Some(RestoreStep::Begin(()) | RestoreStep::Abort(())) | None => Ok(()),
        },
        Some(CommandKind::DeclareQueue(change)) => {
            let (topic, subscription) = change.parts();
            check_forwarded_topic(&topic)?;
            check_forwarded_subscription(&subscription, filters).await
        }
        Some(CommandKind::ApplyExchange(change)) => owner_uid(change.owner_uid.clone()).map(drop),
        Some(CommandKind::ApplyQueuePolicy(change)) => {
            queues::policy(Names(""), queues::policy_declared(&change.policy)).map(drop)
        }
        Some(CommandKind::DeleteQueuePolicy(change)) => {
            full_name(&change.name).and_then(|_| owner_uid(change.owner_uid.clone())).map(drop)
        }
        Some(CommandKind::BeginClosing(change)) => full_name(&change.name).map(drop),
        Some(CommandKind::VoteOnClosing(change)) => full_name(&change.name).map(drop),
        Some(CommandKind::DeleteQueue(change)) => full_name(&change.name).map(drop),
        Some(CommandKind::RetractExchange(change)) => full_name(&change.name).map(drop),
        Some(CommandKind::DeclareExchange(change)) => full_name(&change.name).map(drop),
        Some(
            CommandKind::Bind(binding)
            | CommandKind::BindAsReader(binding)
            | CommandKind::Unbind(binding),
        ) => full_name(&binding.source).and_then(|_| full_name(&binding.destination)).map(drop),
        Some(CommandKind::CreateCoordinators(change)) => {
            spec_of(COORDINATORS, change.placements.len() == COORDINATORS_COUNT as usize)
        }
        Some(CommandKind::AllocateProducers(count)) => bounds::producer_ids(*count).map(drop),
        Some(CommandKind::Expect(broker)) => {
            rack(broker.rack.clone())?;
            broker_name(broker.name.clone()).map(drop)
        }
        Some(CommandKind::UpdateBroker(broker)) => rack(broker.rack.clone()).map(drop),
        Some(
            CommandKind::DeleteTopic(change)
            | CommandKind::DeleteSubscription(change)
            | CommandKind::DeleteExchange(change)
            | CommandKind::DeletePolicy(change)
            | CommandKind::DeleteUser(change),
        ) => {
            // not checked as a name: the internal name of a snapshot may be longer than clients'
            // names
            at_most(ErrorKind::InvalidName, "name", NAME_CHARS_MAX, change.name.clone())?;
            owner_uid(change.owner_uid.clone()).map(drop)
        }
        Some(CommandKind::TakeSnapshot(change)) => {
            full_name(&change.subscription)?;
            snapshot_name(&change.name)
        }
        Some(CommandKind::OpenRedrive(change)) => full_name(&change.subscription).map(drop),
        Some(CommandKind::RecordUse(c)) => c.names.iter().try_for_each(|n| full_name(n).map(drop)),
        Some(CommandKind::SetPhase(_) | CommandKind::RaiseFeatureLevel(_)) => Ok(()),
        Some(CommandKind::ConfigureGroup(change)) => full_name(&change.name).map(drop),
        Some(CommandKind::RaiseFirstTerm(_)) => Ok(()),
        Some(CommandKind::ApplyPolicy(p)) => {
            spec_of(&p.name, security::policy(security::policy_declared(p))? == *p)
        }
        Some(CommandKind::ApplyUser(u)) => security::user(security::user_declared(u)).map(drop),
        Some(CommandKind::ApplyIssuer(issuer)) => security::check_issuer(issuer),
        Some(CommandKind::SetIssuerKeys(change)) => security::check_issuer(&change.issuer),
        Some(CommandKind::DeleteIssuer(name)) => part(name),
        Some(CommandKind::BeginKeyFetch(change)) => part(&change.issuer),
        Some(CommandKind::Revoke(change)) => change.of.iter().try_for_each(security::check_revoked),
        Some(CommandKind::SetClusterKey(k)) => {
            spec_of("a key", k.secret.len() == ClusterKey::BYTES)
        }
        // of a newer version: the core refuses it with a reason of its own
        None => Ok(()),
        Some(
            CommandKind::Register(_)
            | CommandKind::Reassign(_)
            | CommandKind::Settled(_)
            | CommandKind::ExpireSubscription(_)
            | CommandKind::LoseMemory(_)
            | CommandKind::ClaimArchive(_)
            | CommandKind::Recover(_)
            | CommandKind::SetIncarnation(_),
        ) => Err(Error::new(
            ErrorKind::CommandNotForwarded,
            "this command is never forwarded between brokers",
        )),
    }
}

async fn check_forwarded_subscription(
    change: &ApplySubscription,
    filters: &Filters,
) -> Result<(), Error> {
    full_name(&change.name)?;
    owner_uid(change.owner_uid.clone())?;
    filters.get(&change.spec.filter).await?;
    Selector::parse(&change.spec.selector)?;
    let mut declared = subscription(Some(subscription_declared(&change.spec)))?;
    declared.annotation = annotation(change.spec.annotation.clone())?;
    declared.outlives_topic = change.spec.outlives_topic;
    spec_of(&change.name, declared == change.spec)
}

fn check_forwarded_topic(change: &ApplyTopic) -> Result<(), Error> {
    owner_uid(change.owner_uid.clone())?;
    let mut declared = change.spec.clone();
    annotation(std::mem::take(&mut declared.annotation))?;
    if declared.schedule_for.is_empty() {
        full_name(&change.name)?;
    } else {
        declared.message_bytes_max =
            declared.message_bytes_max.saturating_sub(schedule::OVERHEAD_BYTES);
        declared.schedule_for = String::new();
    }
    spec_of(&change.name, topic(Some(topic_declared(&declared)))? == declared)
}

fn spec_of(name: &str, is_right: bool) -> Result<(), Error> {
    let text = format!("no request produces this specification of {name}");
    if is_right { Ok(()) } else { Err(Error::new(ErrorKind::InvalidSpec, text)) }
}

/// Checks the name of a broker.
pub fn broker_name(name: String) -> Result<String, Error> {
    part(&name).map(|()| name)
}

/// Checks the size of the annotation of a topic or a subscription.
pub fn annotation(encoded: bytes::Bytes) -> Result<bytes::Bytes, Error> {
    if encoded.len() <= ANNOTATION_BYTES_MAX {
        return Ok(encoded);
    }
    let text = format!("labels need more than {ANNOTATION_BYTES_MAX} bytes; remove some");
    Err(Error::new(ErrorKind::InvalidSpec, text))
}

/// Checks the name of a snapshot.
pub fn snapshot_name(name: &str) -> Result<(), Error> {
    weir_proto::names::check_object(name).map_err(|text| Error::new(ErrorKind::InvalidName, text))
}

/// Checks a DNS name.
pub fn part(name: &str) -> Result<(), Error> {
    weir_proto::names::part(name).map(drop).map_err(|text| Error::new(ErrorKind::InvalidName, text))
}

/// Checks the name of a failure domain; it may be empty.
pub fn rack(rack: String) -> Result<String, Error> {
    if rack.contains(char::is_control) {
        return Err(Error::new(ErrorKind::InvalidRack, "rack has a control character; remove it"));
    }
    at_most(ErrorKind::InvalidRack, "rack", limits::RACK_CHARS_MAX, rack)
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_core::machine::metadata::security::Policy;

    fn spec() -> v1::SubscriptionSpec {
        v1::SubscriptionSpec { topic: "t".into(), ..Default::default() }
    }

    #[test]
    fn a_cleanup_policy_is_returned_as_declared_and_its_bounds_are_checked() {
        let with = |cleanup| {
            let one = v1::TopicSpec { partitions: 1, replicas: 1, ..Default::default() };
            v1::TopicSpec { cleanup: Some(cleanup), ..one }
        };
        let good = v1::Cleanup {
            policy: v1::CleanupPolicy::CompactAndDelete.into(),
            min_lag_ms: Some(5),
            max_lag_ms: Some(6),
            delete_retention_ms: Some(0),
            dirty_percent: Some(7),
        };
        let stored = topic(Some(with(good))).unwrap();
        assert_eq!(stored.compaction().unwrap().policy(), core::CleanupPolicy::CompactAndDelete);
        assert_eq!(topic_declared(&stored), with(good));
        for bad in [
            v1::Cleanup { policy: 3, ..good },
            v1::Cleanup { max_lag_ms: Some(4), ..good },
            v1::Cleanup { delete_retention_ms: Some(u64::MAX), ..good },
            v1::Cleanup { dirty_percent: Some(101), ..good },
        ] {
            assert_eq!(topic(Some(with(bad))).unwrap_err().kind, ErrorKind::InvalidRetention);
        }
    }

    #[test]
    fn a_topic_limit_is_bounded_and_needs_level_3_like_secret_headers() {
        use weir_core::machine::metadata::command::{ApplySubscription, ApplyTopic};
        let level = |kind: CommandKind| Command::from(kind).required_level().number();
        let limited = |publish_bytes_per_second| {
            let one = v1::TopicSpec { partitions: 1, replicas: 1, ..Default::default() };
            let declared = v1::TopicSpec { publish_bytes_per_second, ..one };
            let spec = super::topic(Some(declared)).map_err(|error| error.kind)?;
            assert_eq!(topic_declared(&spec), declared);
            Ok(level(CommandKind::ApplyTopic(ApplyTopic { spec, ..Default::default() })))
        };
        let refused = Err(ErrorKind::InvalidRate);
        let rates = [None, Some(1), Some(0), Some((1 << 40) + 1)];
        assert_eq!(rates.map(limited), [Ok(1), Ok(3), refused, refused]);
        let mut change = ApplySubscription::default();
        change.spec.push.get_or_insert_default().headers.insert("a".into(), "b".into());
        assert_eq!(level(CommandKind::ApplySubscription(change)), 3);
    }

    #[test]
    fn a_failure_domain_is_one_line_of_limited_length() {
        let longest = "é".repeat(limits::RACK_CHARS_MAX);
        for right in ["", "zone a", &longest] {
            assert_eq!(rack(right.to_owned()).unwrap(), right);
        }
        for wrong in ["a\nb", "\u{1b}[2J", &format!("{longest}a")] {
            assert_eq!(rack(wrong.to_owned()).unwrap_err().kind, ErrorKind::InvalidRack);
        }
    }

    #[test]
    fn each_limit_has_an_error_kind_with_its_reason() {
        for limit in limits::ALL {
            let error = out_of_bounds(limit.refuse("is out of bounds"));
            assert_eq!(error.kind.reason(), limit.reason);
            assert_eq!(crate::status::code(error.kind), tonic::Code::InvalidArgument);
        }
    }

    #[test]
    fn each_number_outside_of_its_bounds_is_refused_by_its_name() {
        type Case<Spec> = (fn(&mut Spec), &'static str);
        fn push(spec: &mut v1::SubscriptionSpec) -> &mut v1::Push {
            spec.push.insert(v1::Push { endpoint: "http://mail/".into(), ..Default::default() })
        }
        let of_topics: [Case<v1::TopicSpec>; 8] = [
            (
                |s| s.retention_ms = Some(u64::MAX),
                "retention_ms must be 1s to 36500d, not 18446744073709551615ms",
            ),
            (|s| s.retention_ms = Some(0), "retention_ms must be 1s to 36500d"),
            (|s| s.retention_bytes = Some(u64::MAX), "retention_bytes must be 1 to 1024Ti"),
            (|s| s.local_retention_ms = Some(999), "local_retention_ms must be 1s to 36500d"),
            (|s| s.local_retention_bytes = Some(0), "local_retention_bytes must be 1 to 1024Ti"),
            (|s| s.message_bytes_max = Some(0), "message_bytes_max must be 64 to 32Mi"),
            (|s| s.partitions = 0, "partitions must be 1 to 10000"),
            (|s| s.replicas = u32::MAX, "replicas must be 1 to 7"),
        ];
        for (change, expected) in of_topics {
            let mut spec = v1::TopicSpec { partitions: 1, replicas: 1, ..Default::default() };
            change(&mut spec);
            let refused = topic(Some(spec)).expect_err(expected).message;
            assert!(refused.starts_with(expected), "{refused}");
        }
        let of_subscriptions: [Case<v1::SubscriptionSpec>; 14] = [
            (|s| s.ack_deadline_ms = Some(0), "ack_deadline_ms must be 1ms to 1d"),
            (|s| s.ack_deadline_ms = Some(u64::MAX), "ack_deadline_ms must be 1ms to 1d"),
            (|s| s.backoff_min_ms = u64::MAX, "backoff_min_ms must be 0ms to 1d"),
            (|s| s.backoff_max_ms = Some(0), "backoff_max_ms must be 1ms to 1d"),
            (|s| s.in_flight_max = Some(0), "in_flight_max must be 1 to 1000000"),
            (|s| s.in_flight_consumer_max = Some(u32::MAX), "in_flight_consumer_max must be"),
            (|s| s.deliveries_max = Some(0), "deliveries_max must be 1 to 1000"),
            (|s| s.messages_per_second = Some(u64::MAX), "messages_per_second must be"),
            (|s| s.bytes_per_second = Some(0), "bytes_per_second must be 1 to 1Ti"),
            (|s| s.burst_messages = Some(u64::MAX), "burst_messages must be"),
            (|s| s.start_ms = Some(u64::MAX), "start_ms must be"),
            (|s| s.mode = 9, "unknown subscription mode 9"),
            (|s| push(s).concurrency = Some(0), "push.concurrency must be 1 to 100"),
            (|s| push(s).timeout_ms = Some(600_001), "push.timeout_ms must be 1ms to 10m"),
        ];
        for (change, expected) in of_subscriptions {
            let mut spec = spec();
            change(&mut spec);
            let refused = subscription(Some(spec)).expect_err(expected).message;
            assert!(refused.starts_with(expected), "{refused}");
        }
        assert!(subscription(None).is_err() && topic(None).is_err());
    }

    #[test]
    fn a_value_that_is_absent_gets_its_default_and_one_that_is_given_is_kept() {
        let made = subscription(Some(spec())).expect("all by default");
        let core = weir_core::delivery::Policy::default();
        assert_eq!(
            (made.ack_deadline_ms, made.backoff_max_ms, u64::from(made.in_flight_max)),
            (core.ack_deadline_ms, core.backoff_max_ms, core.leased_max)
        );
        assert_eq!((made.start_ms, made.deliveries_max), (None, 0));
        let slow = v1::SubscriptionSpec { backoff_min_ms: 300_000, start_ms: Some(0), ..spec() };
        let made = subscription(Some(slow)).expect("within all bounds");
        assert_eq!(
            (made.backoff_max_ms, made.start_ms),
            (300_000, Some(0)),
            "the epoch is a time like others"
        );
    }

    #[tokio::test]
    async fn only_commands_that_requests_produce_are_forwarded() {
        use weir_core::machine::metadata::command::*;
        let filters = Filters::default();
        let topic_spec = v1::TopicSpec { partitions: 3, replicas: 3, ..Default::default() };
        let topic_spec = topic(Some(topic_spec)).expect("a topic");
        let push = v1::Push { endpoint: "http://mail/".into(), ..Default::default() };
        let whole = v1::SubscriptionSpec {
            topic: "shop/#.*".into(),
            mode: Mode::Shared.into(),
            filter: "key == 'a'".into(),
            routing_keys: vec!["*.paid".into()],
            push: Some(push),
            ..Default::default()
        };
        let whole = subscription(Some(whole)).expect("a subscription");
        let plain = subscription(Some(spec())).expect("a subscription");
        let made = |change: &dyn Fn(&mut core::TopicSpec)| {
            let mut spec = topic_spec.clone();
            change(&mut spec);
            CommandKind::ApplyTopic(ApplyTopic {
                name: "shop/t".into(),
                spec,
                ..Default::default()
            })
        };
        let subscribed = |change: &dyn Fn(&mut core::SubscriptionSpec)| {
            let mut spec = whole.clone();
            change(&mut spec);
            CommandKind::ApplySubscription(ApplySubscription {
                name: "shop/s".into(),
                spec,
                ..Default::default()
            })
        };
        let snapshot = |subscription: &str, name: &str| TakeSnapshot {
            subscription: subscription.into(),
            name: name.into(),
        };
        let delete = |name: &str, uid: &str| Delete {
            name: name.into(),
            owner_uid: uid.into(),
            release: false,
        };
        let named = |name: &str| core::Broker { name: name.into(), ..Default::default() };
        let largest = limits::BATCH_BYTES.max as u32 + schedule::OVERHEAD_BYTES;
        let schedule = |bytes| {
            made(&move |s| (s.schedule_for, s.message_bytes_max) = ("shop/t".into(), bytes))
        };
        for kind in [
            made(&|_| ()),
            made(&|s| s.message_bytes_max = limits::BATCH_BYTES.max as u32),
            schedule(largest),
            subscribed(&|_| ()),
            subscribed(&|s| *s = plain.clone()),
            CommandKind::AllocateProducers(1_000),
            CommandKind::ApplyPolicy(Policy::new("a/p", vec![])),
            CommandKind::Expect(named("b-9")),
            CommandKind::UpdateBroker(named("b-9")),
            CommandKind::SetPhase(SetPhase::default()),
            CommandKind::TakeSnapshot(snapshot("shop/s", "before")),
            CommandKind::DeleteTopic(delete("shop/t", "u")),
            CommandKind::DeleteSubscription(delete(
                &weir_core::machine::metadata::names::snapshot(u64::MAX, &"x".repeat(253)),
                "",
            )),
            CommandKind::OpenRedrive(OpenRedrive { subscription: "shop/s".into() }),
        ] {
            assert!(check_forwarded(&kind.clone().into(), &filters).await.is_ok(), "{kind:?}");
        }
        let uid = "u".repeat(limits::OWNER_UID_CHARS_MAX + 1);
        let by_another = [
            CommandKind::DeleteTopic(delete("shop/t", &uid)),
            CommandKind::DeleteSubscription(delete("shop/s", &uid)),
        ];
        let owned = ApplyTopic {
            name: "shop/t".into(),
            spec: topic_spec.clone(),
            owner_uid: uid,
            ..Default::default()
        };
        let internal = ApplyTopic {
            name: "weir-system/x".into(),
            spec: topic_spec.clone(),
            ..Default::default()
        };
        for kind in [
            made(&|s| s.partitions = 10_001),
            made(&|s| s.replicas = u32::MAX),
            made(&|s| s.retention_ms = u64::MAX),
            made(&|s| s.retention_bytes = u64::MAX),
            made(&|s| s.local_retention_ms = u64::MAX),
            made(&|s| s.local_retention_bytes = u64::MAX),
            made(&|s| s.message_bytes_max = u32::MAX),
            schedule(largest + 1),
            CommandKind::ApplyTopic(owned),
            CommandKind::ApplyTopic(internal),
            subscribed(&|s| s.topic = "t".into()), // without its namespace
            subscribed(&|s| s.mode = 9),
            subscribed(&|s| s.start = 9),
            subscribed(&|s| s.ack_deadline_ms = u64::MAX),
            subscribed(&|s| s.backoff_min_ms = u64::MAX),
            subscribed(&|s| s.backoff_max_ms = 0),
            subscribed(&|s| s.in_flight_max = u32::MAX),
            subscribed(&|s| s.filter = "no filter (".into()),
            subscribed(&|s| (s.filter, s.selector) = (String::new(), "a =".into())),
            subscribed(&|s| (s.filter, s.selector) = ("true".into(), "TRUE".into())),
            subscribed(&|s| s.routing_keys = vec!["a".into(); 33]),
            subscribed(&|s| s.routing_keys = vec!["a*".into()]),
            subscribed(&|s| s.push.iter_mut().for_each(|p| p.concurrency = u32::MAX)),
            subscribed(&|s| s.push.iter_mut().for_each(|p| p.timeout_ms = 0)),
            subscribed(&|s| s.push.iter_mut().for_each(|p| p.endpoint = "file:///".into())),
            CommandKind::DeleteTopic(delete(&"x".repeat(3 << 20), "")),
            CommandKind::TakeSnapshot(snapshot("shop/s", "a/b")),
            CommandKind::TakeSnapshot(snapshot("weir-system/s", "before")),
            CommandKind::OpenRedrive(OpenRedrive { subscription: "../s".into() }),
            CommandKind::AllocateProducers(0),
            CommandKind::AllocateProducers(u32::MAX),
            CommandKind::Expect(named("")),
            CommandKind::Expect(core::Broker { rack: "r".repeat(256), ..named("b-9") }),
            CommandKind::UpdateBroker(core::Broker { rack: "r".repeat(256), ..named("b-9") }),
            CommandKind::Register(named("b-1")),
            CommandKind::Reassign(Reassign::default()),
            CommandKind::ApplyPolicy(Policy {
                encoded_rules: vec![255],
                ..Policy::new("a/p", vec![])
            }),
            CommandKind::ApplyUser(Default::default()),
            CommandKind::SetIssuerKeys(Default::default()),
            CommandKind::Settled(Settled::default()),
            CommandKind::SetIncarnation(SetIncarnation { broker: 1, incarnation: u64::MAX }),
        ]
        .into_iter()
        .chain(by_another)
        {
            assert!(check_forwarded(&kind.clone().into(), &filters).await.is_err(), "{kind:?}");
        }
        let unknown = check_forwarded(&Command::default(), &filters).await;
        assert!(unknown.is_ok(), "the core refuses what it does not know");
    }
}
