//! Conversion between the resources of Pub/Sub and the specs of Weir. A creation is an update of
//! all fields. An update keeps the settings that Pub/Sub does not have.

use crate::paths::{SUBSCRIPTIONS, TOPICS};
use crate::refusal::{Result, not_offered, refuse};
use crate::{filter, wire};
use bytes::Bytes;
use prost::Message as _;
use std::ops::RangeInclusive;
use weir_engine::error::ErrorKind;
use weir_engine::model::{SubscriptionSpec, TopicSpec};
use weir_proto::v1::{self, SubscriptionMode};
use weir_rpc::declare;

/// Bounds of an acknowledgement deadline, in seconds.
pub(crate) const DEADLINE_SECONDS: RangeInclusive<i32> = 10..=600;
/// Largest publish request, in bytes, and the largest batch of a new topic.
pub(crate) const PUBLISH_BYTES_MAX: u32 = 10 << 20;
/// Concurrent push requests of a partition.
const PUSH_CONCURRENCY: u32 = 10;

/// The settings of an object that only Pub/Sub has. It is stored, so tags are stable.
#[derive(Clone, prost::Message)]
struct Annotation {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<wire::Pair>,
    /// The filter before its translation.
    #[prost(string, tag = "2")]
    filter: String,
    /// The opposite of exactly-once delivery, which subscriptions without an annotation have.
    #[prost(bool, tag = "3")]
    ignores_expired_ids: bool,
    #[prost(bool, tag = "4")]
    retain_acked_messages: bool,
    /// The configurations of Kafka's listener, which an update keeps.
    #[prost(bytes = "vec", repeated, tag = "16")]
    kafka_configs: Vec<Vec<u8>>,
}

impl Annotation {
    fn read(stored: &[u8]) -> Self {
        Self::decode(stored).unwrap_or_default()
    }

    fn stored(&self) -> Result<Bytes> {
        Ok(declare::annotation(self.encode_to_vec().into())?)
    }
}

/// Converts ms.
pub(crate) fn time(ms: u64) -> wire::Time {
    wire::Time { seconds: (ms / 1_000) as i64, nanos: (ms % 1_000) as i32 * 1_000_000 }
}

/// Converts to ms, rounded down. A negative time is 0.
pub(crate) fn millis(time: wire::Time) -> u64 {
    let ms = time.seconds.saturating_mul(1_000).saturating_add(i64::from(time.nanos) / 1_000_000);
    ms.max(0).unsigned_abs()
}

/// Checks the value of a field against bounds that are not negative.
pub(crate) fn within(field: &str, value: i32, bounds: RangeInclusive<i32>) -> Result<u32> {
    if bounds.contains(&value) {
        return Ok(value.unsigned_abs());
    }
    let text = format!("{field} must be {} to {}, not {value}", bounds.start(), bounds.end());
    refuse(ErrorKind::InvalidSpec, text)
}

/// As [`within`], but 0 means the lower bound.
fn or_least(field: &str, value: i32, bounds: RangeInclusive<i32>) -> Result<u32> {
    within(field, if value == 0 { *bounds.start() } else { value }, bounds)
}

fn immutable<T>(field: &str) -> Result<T> {
    let text = format!("the field '{field:.60}' cannot be updated; remove it from update_mask");
    refuse(ErrorKind::InvalidSpec, text)
}

const OMIT: &str = "omit the setting";

/// Returns the spec of a new topic. Without a retention it has the one of `defaults`.
pub(crate) fn new_topic(defaults: v1::TopicSpec, given: &wire::Topic) -> Result<TopicSpec> {
    let spec = v1::TopicSpec { message_bytes_max: Some(PUBLISH_BYTES_MAX), ..defaults };
    let retention = given.message_retention_duration.map(|_| "message_retention_duration");
    update_topic(&declare::topic(Some(spec))?, given, retention.into_iter().chain(["labels"]))
}

/// Returns a spec in which some fields have the given values.
pub(crate) fn update_topic<'a>(
    old: &TopicSpec,
    given: &wire::Topic,
    fields: impl IntoIterator<Item = &'a str>,
) -> Result<TopicSpec> {
    not_offered(given.schema_settings.is_some(), "schemas", OMIT)?;
    not_offered(given.ingestion_data_source_settings.is_some(), "ingestion", OMIT)?;
    not_offered(!given.message_transforms.is_empty(), "message transforms", OMIT)?;
    not_offered(given.message_storage_policy.is_some(), "storage policies", OMIT)?;
    not_offered(!given.kms_key_name.is_empty(), "KMS keys", "use encrypted volumes")?;
    let mut spec = declare::topic_declared(old);
    let mut own = Annotation::read(&old.annotation);
    for field in fields {
        match field {
            "labels" => own.labels.clone_from(&given.labels),
            "message_retention_duration" => {
                spec.retention_ms = given.message_retention_duration.map(millis)
            }
            _ => return immutable(field),
        }
    }
    Ok(TopicSpec { annotation: own.stored()?, ..declare::topic(Some(spec))? })
}

/// Describes the topic with a full name.
pub(crate) fn topic(name: &str, spec: &TopicSpec) -> wire::Topic {
    wire::Topic {
        name: TOPICS.path(name),
        labels: Annotation::read(&spec.annotation).labels,
        message_retention_duration: declare::topic_declared(spec).retention_ms.map(time),
        ..Default::default()
    }
}

/// Returns the spec of a new subscription.
pub(crate) fn new_subscription(given: &wire::Subscription) -> Result<SubscriptionSpec> {
    let mode = if given.enable_message_ordering {
        SubscriptionMode::KeyShared
    } else {
        SubscriptionMode::Shared
    };
    let fixed = SubscriptionSpec {
        topic: TOPICS.name(&given.topic)?,
        mode: mode.into(),
        filter: filter::to_cel(&given.filter)?,
        annotation: Annotation { filter: given.filter.clone(), ..Default::default() }.stored()?,
        outlives_topic: true,
        ..Default::default()
    };
    let fields = "labels retain_acked_messages enable_exactly_once_delivery ack_deadline_seconds \
        message_retention_duration expiration_policy dead_letter_policy retry_policy push_config";
    update_subscription(&fixed, given, fields.split(' '))
}

/// Returns a spec in which some fields have the given values.
pub(crate) fn update_subscription<'a>(
    old: &SubscriptionSpec,
    given: &wire::Subscription,
    fields: impl IntoIterator<Item = &'a str>,
) -> Result<SubscriptionSpec> {
    let export = given.bigquery_config.or(given.cloud_storage_config).or(given.bigtable_config);
    not_offered(export.is_some(), "export subscriptions", "pull or push the messages")?;
    not_offered(!given.message_transforms.is_empty(), "message transforms", OMIT)?;
    not_offered(given.detached, "detached subscriptions", "delete the subscription")?;
    let mut spec = declare::subscription_declared(old);
    let mut own = Annotation::read(&old.annotation);
    for field in fields {
        match field {
            "labels" => own.labels.clone_from(&given.labels),
            "retain_acked_messages" => own.retain_acked_messages = given.retain_acked_messages,
            "enable_exactly_once_delivery" => {
                own.ignores_expired_ids = !given.enable_exactly_once_delivery
            }
            "ack_deadline_seconds" => {
                let seconds = or_least(field, given.ack_deadline_seconds, DEADLINE_SECONDS)?;
                spec.ack_deadline_ms = Some(u64::from(seconds) * 1_000);
                spec.push.iter_mut().for_each(|push| push.timeout_ms = spec.ack_deadline_ms);
            }
            "message_retention_duration" => {
                spec.message_ttl_ms = given.message_retention_duration.map(millis)
            }
            "expiration_policy" | "expiration_policy.ttl" => {
                // clients also write "never" as a duration of 0
                let ttl = given.expiration_policy.and_then(|policy| policy.ttl);
                spec.expire_after_ms = ttl.filter(|ttl| *ttl != time(0)).map(millis);
            }
            "dead_letter_policy"
            | "dead_letter_policy.dead_letter_topic"
            | "dead_letter_policy.max_delivery_attempts" => {
                set_dead_letters(&mut spec, field, given.dead_letter_policy.clone())?;
            }
            "retry_policy" => {
                let retry = given.retry_policy;
                let backoffs = retry.iter().flat_map(|r| [r.minimum_backoff, r.maximum_backoff]);
                if backoffs.flatten().any(|time| time.seconds < 0 || time.nanos < 0) {
                    let text = "retry_policy has a negative backoff; use 0 or more";
                    return refuse(ErrorKind::InvalidSpec, text);
                }
                spec.backoff_min_ms = retry.map_or(0, |r| r.minimum_backoff.map_or(10_000, millis));
                spec.backoff_max_ms =
                    retry.map(|r| r.maximum_backoff.map_or(600_000, millis).max(1));
            }
            "push_config" => {
                spec.push = push(&spec, given.push_config.clone().unwrap_or_default())?
            }
            _ => return immutable(field),
        }
    }
    let annotation = own.stored()?;
    let outlives_topic = old.outlives_topic;
    Ok(SubscriptionSpec { annotation, outlives_topic, ..declare::subscription(Some(spec))? })
}

fn set_dead_letters(
    spec: &mut v1::SubscriptionSpec,
    field: &str,
    given: Option<wire::DeadLetters>,
) -> Result<()> {
    let wire::DeadLetters { dead_letter_topic: topic, max_delivery_attempts } =
        given.unwrap_or_default();
    if !field.ends_with("attempts") {
        spec.dead_letter_topic = if topic.is_empty() { topic } else { TOPICS.name(&topic)? };
    }
    if spec.dead_letter_topic.is_empty() {
        // a limit without a topic would drop messages
        within("max_delivery_attempts without dead_letter_topic", max_delivery_attempts, 0..=0)?;
        spec.deliveries_max = None;
    } else if !field.ends_with("topic") || spec.deliveries_max.is_none() {
        spec.deliveries_max =
            Some(or_least("max_delivery_attempts", max_delivery_attempts, 5..=100)?);
    }
    Ok(())
}

/// The result has no secret headers, so that a new endpoint never gets those of the old one.
fn push(spec: &v1::SubscriptionSpec, given: wire::Push) -> Result<Option<v1::Push>> {
    let remedy = "use push.headersSecretRef of a Subscription resource";
    not_offered(given.oidc_token.is_some(), "OIDC tokens in push requests", remedy)?;
    let wrapper = given.no_wrapper.or(given.pubsub_wrapper);
    not_offered(wrapper.is_some(), "a choice of wrappers", "omit it to receive CloudEvents")?;
    Ok((!given.push_endpoint.is_empty()).then(|| v1::Push {
        endpoint: given.push_endpoint,
        concurrency: Some(PUSH_CONCURRENCY),
        timeout_ms: spec.ack_deadline_ms.map(|ms| ms.min(weir_proto::limits::PUSH_TIMEOUT.max)),
        headers: Vec::new(),
    }))
}

/// Returns true if a subscription has exactly-once delivery.
pub(crate) fn is_exactly_once(spec: &SubscriptionSpec) -> bool {
    !Annotation::read(&spec.annotation).ignores_expired_ids
}

/// Returns true if a consumer gets a message only after it has settled the previous one of its key.
/// Clients continue with the later messages that they have, after a nack and while they confirm a
/// receipt.
pub(crate) fn is_one_per_key(spec: &SubscriptionSpec) -> bool {
    spec.mode == i32::from(SubscriptionMode::KeyShared)
}

/// The properties to which the consumers of a subscription adapt.
pub(crate) fn properties(spec: &SubscriptionSpec) -> wire::Properties {
    wire::Properties {
        exactly_once_delivery_enabled: is_exactly_once(spec),
        message_ordering_enabled: spec.mode != i32::from(SubscriptionMode::Shared),
    }
}

/// Describes the subscription with a full name. A push endpoint may contain a secret.
pub(crate) fn subscription(
    name: &str,
    stored: &SubscriptionSpec,
    shows_endpoint: bool,
) -> wire::Subscription {
    let spec = declare::subscription_declared(stored);
    let own = Annotation::read(&stored.annotation);
    let push_endpoint = spec.push.filter(|_| shows_endpoint).unwrap_or_default().endpoint;
    wire::Subscription {
        name: SUBSCRIPTIONS.path(name),
        topic: TOPICS.path(&spec.topic),
        push_config: Some(wire::Push { push_endpoint, ..Default::default() }),
        ack_deadline_seconds: stored.ack_deadline_ms.div_ceil(1_000) as i32,
        retain_acked_messages: own.retain_acked_messages,
        message_retention_duration: spec.message_ttl_ms.map(time),
        labels: own.labels,
        enable_message_ordering: properties(stored).message_ordering_enabled,
        expiration_policy: Some(wire::Expiration { ttl: spec.expire_after_ms.map(time) }),
        filter: own.filter,
        dead_letter_policy: (!spec.dead_letter_topic.is_empty()).then(|| wire::DeadLetters {
            dead_letter_topic: TOPICS.path(&spec.dead_letter_topic),
            max_delivery_attempts: stored.deliveries_max as i32,
        }),
        retry_policy: (spec.backoff_min_ms > 0).then(|| wire::Retry {
            minimum_backoff: Some(time(spec.backoff_min_ms)),
            maximum_backoff: spec.backoff_max_ms.map(time),
        }),
        enable_exactly_once_delivery: !own.ignores_expired_ids,
        state: 1, // active
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code::{self, InvalidArgument, Unimplemented};

    fn whole() -> wire::Subscription {
        let dead_letter_topic = "projects/p/topics/%dead".into();
        wire::Subscription {
            name: "projects/p/subscriptions/s".into(),
            topic: "projects/q/topics/t".into(),
            push_config: Some(wire::Push {
                push_endpoint: "http://a/".into(),
                ..Default::default()
            }),
            ack_deadline_seconds: 20,
            retain_acked_messages: true,
            message_retention_duration: Some(time(600_500)),
            labels: vec![wire::Pair { key: "a".into(), value: "b".into() }],
            enable_message_ordering: true,
            expiration_policy: Some(wire::Expiration { ttl: Some(time(86_400_000)) }),
            filter: "attributes:a".into(),
            dead_letter_policy: Some(wire::DeadLetters {
                dead_letter_topic,
                max_delivery_attempts: 7,
            }),
            retry_policy: Some(wire::Retry {
                minimum_backoff: Some(time(5)),
                maximum_backoff: Some(time(9)),
            }),
            state: 1,
            ..Default::default()
        }
    }

    #[test]
    fn a_subscription_is_described_as_created_and_an_update_changes_only_its_fields() {
        let spec = SubscriptionSpec { in_flight_max: 3, ..new_subscription(&whole()).unwrap() };
        assert_eq!(subscription("p/s", &spec, true), whole());
        assert_eq!(subscription("p/s", &spec, false).push_config, Some(Default::default()));
        assert_eq!((spec.message_ttl_ms, spec.expire_after_ms), (600_500, 86_400_000));
        let clear = |field| update_subscription(&spec, &Default::default(), [field]).ok();
        assert_eq!(clear("push_config"), Some(SubscriptionSpec { push: None, ..spec.clone() }));
        let attempts = clear("dead_letter_policy.max_delivery_attempts");
        assert_eq!(attempts, Some(SubscriptionSpec { deliveries_max: 5, ..spec.clone() }));
        assert_eq!(clear("dead_letter_policy").unwrap().deliveries_max, 0);
        assert_eq!(["filter", "topic", "enable_message_ordering"].map(clear), [None, None, None]);
    }

    #[test]
    fn a_setting_is_refused_if_it_is_out_of_bounds_or_not_offered() {
        let refuses = |code: Code, change: fn(&mut wire::Subscription)| {
            let mut given = whole();
            change(&mut given);
            assert_eq!(new_subscription(&given).unwrap_err().0.code(), code, "{given:?}");
        };
        refuses(InvalidArgument, |s| s.ack_deadline_seconds = 601);
        refuses(InvalidArgument, |s| {
            s.dead_letter_policy.as_mut().unwrap().max_delivery_attempts = 4
        });
        refuses(InvalidArgument, |s| {
            s.dead_letter_policy.as_mut().unwrap().dead_letter_topic.clear()
        });
        refuses(InvalidArgument, |s| {
            s.message_retention_duration.as_mut().unwrap().seconds = i64::MIN
        });
        refuses(InvalidArgument, |s| {
            s.retry_policy.as_mut().unwrap().minimum_backoff.as_mut().unwrap().seconds = -1
        });
        refuses(InvalidArgument, |s| s.labels[0].value = "x".repeat(5_000));
        refuses(Unimplemented, |s| s.bigquery_config = Some(wire::Empty {}));
        refuses(Unimplemented, |s| {
            s.push_config.as_mut().unwrap().oidc_token = Some(wire::Empty {})
        });
        refuses(Unimplemented, |s| {
            s.push_config.as_mut().unwrap().no_wrapper = Some(wire::Empty {})
        });
    }
}
