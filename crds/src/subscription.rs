//! Subscription: its fields, their validation, and their conversion to `weir.v1`.

use crate::backlog::{BacklogQuota, HOUR_RULE, SubscriptionDefaults};
use crate::cluster::{self, StreamClusterSpec};
use crate::common::{ClusterRef, DeletionPolicy, NAME_PATTERN, VALUE_CHARS_MAX};
use crate::quantity::{self, OMIT};
use crate::queue::QueueSettings;
use crate::status::SubscriptionStatus;
use crate::wire::{Invalid, bytes, invalid, millis, object_name, time_ms};
use crate::{DURATION_PATTERN, DURATION_SET_PATTERN, SIZE_PATTERN, time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_proto::{limits, names, v1};

/// End of the error for a manifest that is valid, but only in Kubernetes.
pub const NEEDS_OPERATOR: &str = "only the operator reads Secrets; apply the resource with kubectl";

/// Where a new subscription starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum StartPosition {
    /// With the first record that is published after the subscription was created.
    #[default]
    Latest,
    /// With the oldest record that is kept.
    Earliest,
}

/// How messages are distributed among the consumers of a subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Mode {
    /// One consumer receives all messages in order; others are refused.
    #[default]
    Exclusive,
    /// One consumer is active and receives all messages in order; the next one takes over when it
    /// disconnects.
    Failover,
    /// Each message is delivered to one consumer, in no particular order.
    Shared,
    /// Messages of one key are delivered to one consumer at a time, in order.
    KeyShared,
    /// Kafka's clients consume in a consumer group, whose offsets the position follows.
    Group,
}

/// When an unacknowledged message is redelivered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Redelivery {
    /// Backoff before the first redelivery, such as `1s`; at most `1d`. It doubles with each
    /// redelivery. Default: none.
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_PATTERN))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_backoff: Option<String>,
    /// Longest backoff, such as `5m`; at least `minBackoff`, at most `1d`. Default: `1m`, or
    /// `minBackoff` if that is longer.
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_SET_PATTERN))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_backoff: Option<String>,
}

/// A durable position in a topic. Messages that consumers do not acknowledge are redelivered.
#[derive(
    CustomResource, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema,
)]
#[kube(
    group = "weir.dev",
    version = "v1alpha1",
    kind = "Subscription",
    namespaced,
    shortname = "wsub",
    category = "weir",
    status = "SubscriptionStatus",
    validation = crate::common::same_cluster("measuredAt", "create a new subscription"),
    doc = "A durable position in a topic. Messages that consumers do not acknowledge are redelivered. Publishers do not change when a Subscription is added.",
    printcolumn(name = "Topic", type_ = "string", json_path = ".spec.topic"),
    printcolumn(name = "Mode", type_ = "string", json_path = ".spec.mode"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Backlog", type_ = "integer", json_path = ".status.backlog"),
    printcolumn(name = "Members", type_ = "integer", json_path = ".status.members", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new("!has(self.priorities) || !self.priorities || self.mode == 'shared'").message("priorities require mode shared: the other modes keep the order"))]
#[x_kube(validation = Rule::new("!has(self.filter) || !has(self.selector)")
    .message("selector cannot be combined with a filter"))]
#[x_kube(validation = Rule::new(
    "has(self.subscriptionName) == has(oldSelf.subscriptionName) && \
     (!has(self.subscriptionName) || self.subscriptionName == oldSelf.subscriptionName)"
).message("subscriptionName cannot change: create a new subscription"))]
#[x_kube(validation = Rule::new(
    "(self.mode == 'group') == (oldSelf.mode == 'group') && \
     has(self.groupId) == has(oldSelf.groupId) && \
     (!has(self.groupId) || self.groupId == oldSelf.groupId)"
).message("the adopted group cannot change: create a new subscription"))]
#[x_kube(validation = Rule::new(
    "self.mode == 'group' || !has(self.groupId) && !(has(self.holdRetention) && self.holdRetention)"
).message("groupId and holdRetention require mode group"))]
#[x_kube(validation = Rule::new("!has(self.queue) || self.mode == 'shared'")
    .message("queue requires mode shared"))]
pub struct SubscriptionSpec {
    /// Name of the subscription in the brokers, for clients, policies and metrics: any text of up
    /// to 255 bytes, with `/ % * # @` written as `%XX`. Default: `metadata.name`. Cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255), regex(pattern = NAME_PATTERN))]
    pub subscription_name: Option<String>,
    /// Name of a topic in the same namespace, or `namespace/name`. A pattern such as `orders.*`
    /// selects several topics of one namespace: `*` matches one word between dots, `#` any number
    /// of words. Topics created later are read from their beginning. Cannot change.
    #[schemars(length(min = 1, max = 507))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("a subscription's topic cannot change: create a new subscription"))]
    pub topic: String,
    /// How messages are distributed among consumers. `exclusive` (the default): one consumer in
    /// order, others are refused. `failover`: one active consumer in order, the next one takes
    /// over. `shared`: each message to one consumer, in no particular order. `keyShared`: messages
    /// of one key to one consumer at a time, in order. `group`: Kafka's clients consume in a
    /// consumer group, whose offsets then do not expire; it cannot change to or from this mode.
    #[serde(default)]
    pub mode: Mode,
    /// Id of the consumer group that mode `group` adopts, written like `subscriptionName`. Default:
    /// the name of the subscription. Cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = limits::GROUP_ID.min, max = limits::GROUP_ID.max))]
    #[schemars(regex(pattern = NAME_PATTERN))]
    pub group_id: Option<String>,
    /// In mode `group`, keep the records that the group has not committed beyond the retention of
    /// the topic. The other modes always keep unacknowledged messages.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hold_retention: bool,
    /// Where a new subscription starts. `latest` (the default): with the next message that is
    /// published. `earliest`: with the oldest message that is kept.
    #[serde(default)]
    pub start: StartPosition,
    /// Start with the first message appended at or after this time, such as
    /// `2026-01-31T08:00:00Z`. It takes precedence over `start`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = time::PATTERN))]
    pub start_time: Option<String>,
    /// How long a consumer may hold a message without acknowledging it, such as `30s` (the
    /// default); `1ms` to `1d`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_SET_PATTERN))]
    pub ack_deadline: Option<String>,
    /// When a message is redelivered that was refused or not acknowledged in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redelivery: Option<Redelivery>,
    /// Unacknowledged messages that all consumers together may hold, in each partition. Default:
    /// 100000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = limits::IN_FLIGHT.min, max = limits::IN_FLIGHT.max))]
    pub max_in_flight: Option<u32>,
    /// Unacknowledged messages that one consumer may hold, in each partition. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = limits::IN_FLIGHT_CONSUMER.min, max = limits::IN_FLIGHT_CONSUMER.max))]
    pub max_in_flight_per_consumer: Option<u32>,
    /// Deliver messages by priority, the digit in their header `weir-priority`, 9 first. Every
    /// eighth message is the oldest one, so that none is starved. Requires mode `shared`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub priorities: bool,
    /// Deliver only messages whose header `weir-routing-key` matches one of these patterns: words
    /// between dots, `*` for one word, `#` for any number. Default: all messages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = limits::ROUTING_KEYS.max))]
    pub routing_keys: Vec<String>,
    /// Send messages to an HTTP endpoint as CloudEvents; a response of 2xx acknowledges them.
    /// Default: consumers connect and receive messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub push: Option<Push>,
    /// Deliver only messages for which this CEL expression is true. Its variables are `key` (a
    /// string), `headers` (a map of strings), `timestamp`, `value` (read as JSON) and `size` (bytes
    /// of the value). It is false if a header or a field is missing. Example:
    /// `headers.kind == "order" && value.total > 100`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = limits::FILTER.min, max = limits::FILTER.max))]
    pub filter: Option<String>,
    /// Deliver only messages for which this SQL-92 condition over their headers is true. Example:
    /// `region = 'eu' AND amount > 100`. It cannot be combined with `filter`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = limits::SELECTOR.min, max = limits::SELECTOR.max))]
    pub selector: Option<String>,
    /// Limit of the delivery rate, over all partitions. Messages above the limit are delayed.
    /// Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<Rate>,
    /// What happens to a message whose delivery fails repeatedly. Default: unlimited redelivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<DeadLetter>,
    /// Age at which a message is moved to the dead-letter topic or dropped, such as `7d`. Default:
    /// `subscriptionDefaults` of the cluster, or else no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_SET_PATTERN))]
    pub message_ttl: Option<String>,
    /// Limits of the backlog in each partition. Default: `subscriptionDefaults` of the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backlog_quota: Option<BacklogQuota>,
    /// Time without a consumer or a seek after which the brokers delete the subscription with its
    /// backlog, at least `1h`. The resource then shows `Expired` until its spec changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_SET_PATTERN))]
    #[x_kube(validation = Rule::new(HOUR_RULE).message("expireAfter must be at least 1h"))]
    pub expire_after: Option<String>,
    /// Deliver and push nothing. Consumers stay connected, and the subscription does not expire.
    /// `messageTtl` and `backlogQuota` still apply. Not in mode `group`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// Makes the subscription a queue, on which QueuePolicies act. Requires mode `shared`, and a
    /// topic of the same name with one partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<QueueSettings>,
    /// StreamCluster that holds the topic. Default: the one named `default` in the subscription's
    /// namespace. It can change only while that cluster has never been found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_ref: Option<ClusterRef>,
    /// What happens to the position when the Subscription is deleted. `Delete` (the default)
    /// deletes it. `Retain` keeps it, and with it the topic's unacknowledged records, until a
    /// Subscription of the same name takes it over.
    #[serde(default = "crate::common::delete")]
    pub deletion_policy: DeletionPolicy,
}

/// HTTP endpoint to which messages are pushed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Push {
    /// URL that receives a POST request for each message, such as `http://mail.shop.svc/events`.
    #[schemars(length(max = limits::ENDPOINT.max), regex(pattern = "^https?://[^/ ]+"))]
    pub endpoint: String,
    /// Concurrent requests from each partition, 1 (the default) to 100. It is always 1 in the modes
    /// `exclusive` and `failover`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = limits::PUSH_CONCURRENCY.min, max = limits::PUSH_CONCURRENCY.max))]
    pub concurrency: Option<u32>,
    /// Timeout of a request, such as `10s` (the default); `1ms` to `10m`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_SET_PATTERN))]
    pub timeout: Option<String>,
    /// Secret whose keys and values are sent as headers with each request, such as `Authorization`.
    /// It needs the label `weir.dev/credentials=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers_secret_ref: Option<cluster::listeners::SecretRef>,
}

/// Limit of the delivery rate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Rate {
    /// Messages per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = limits::MESSAGE_RATE.min, max = limits::MESSAGE_RATE.max))]
    pub messages_per_second: Option<u64>,
    /// Bytes of keys and values per second, such as `10Mi`; at most `1Ti`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = SIZE_PATTERN))]
    #[x_kube(validation = quantity::rule(limits::BYTE_RATE, "rate.bytesPerSecond", OMIT))]
    #[serde(default, deserialize_with = "quantity::deserialize")]
    pub bytes_per_second: Option<String>,
    /// Messages that may be delivered at once after a pause. Default: one tenth of a second's rate.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = limits::BURST.min, max = limits::BURST.max))]
    pub burst: Option<u64>,
}

/// What happens to a message whose delivery fails repeatedly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeadLetter {
    /// Delivery attempts that may fail: the message was refused or not acknowledged in time, or the
    /// consumer disconnected. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = limits::DELIVERIES.min, max = limits::DELIVERIES.max))]
    pub max_deliveries: Option<u32>,
    /// Topic that receives dead letters, with their origin and the reason in headers: a name in the
    /// same namespace, or `namespace/name`. `weir subscription redrive` moves them back. Default:
    /// the message is dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 507))]
    pub topic: Option<String>,
}

/// A subscription whose fields are valid.
#[derive(Clone, Debug, PartialEq)]
pub struct ValidatedSubscription {
    /// Full name, `namespace/name`.
    pub name: String,
    /// Spec in the form of the brokers' API.
    pub spec: v1::SubscriptionSpec,
}

impl Subscription {
    /// Returns the resource with the limits of its cluster where it sets none.
    pub fn with_defaults(&self, cluster: &StreamClusterSpec) -> Self {
        // An adopted group has no limits, because its clients decide what they read.
        let defaults = cluster.subscription_defaults.clone();
        let defaults = defaults.filter(|_| self.spec.mode != Mode::Group).unwrap_or_default();
        let mut whole = self.clone();
        whole.spec.message_ttl = whole.spec.message_ttl.or(defaults.message_ttl);
        whole.spec.backlog_quota = whole.spec.backlog_quota.or(defaults.backlog_quota);
        if self.spec.deletion_policy != DeletionPolicy::Retain {
            whole.spec.expire_after = whole.spec.expire_after.or(defaults.expire_after);
        }
        whole
    }

    fn limits(&self) -> SubscriptionDefaults {
        SubscriptionDefaults {
            message_ttl: self.spec.message_ttl.clone(),
            backlog_quota: self.spec.backlog_quota.clone(),
            expire_after: self.spec.expire_after.clone(),
        }
    }

    /// As [`Self::validate`], for a manifest outside of Kubernetes, where there are no Secrets.
    pub(crate) fn validate_without_secrets(&self) -> Result<ValidatedSubscription, Invalid> {
        let valid = self.validate()?;
        if self.spec.push.as_ref().is_some_and(|push| push.headers_secret_ref.is_some()) {
            return Err(limits::PUSH_HEADERS.refuse(NEEDS_OPERATOR).into());
        }
        Ok(valid)
    }

    /// Validates every field and converts the spec for the brokers, with all defaults.
    pub fn validate(&self) -> Result<ValidatedSubscription, Invalid> {
        let spec = &self.spec;
        let name = object_name(&self.metadata, "spec.subscriptionName", &spec.subscription_name)?;
        if spec.topic.is_empty() {
            return Err(invalid("spec.topic", "is empty"));
        }
        let namespace = name.split('/').next().unwrap_or(names::NAMESPACE_DEFAULT);
        let in_namespace =
            |t: &String| if t.contains('/') { t.clone() } else { format!("{namespace}/{t}") };
        let topic = in_namespace(&spec.topic);
        let dead_letter = spec.dead_letter.as_ref();
        let dead_letter_topic =
            dead_letter.and_then(|d| d.topic.as_ref()).map(in_namespace).unwrap_or_default();
        if dead_letter_topic == topic {
            return Err(invalid(
                "spec.deadLetter.topic",
                "a topic cannot take its own dead letters",
            ));
        }
        for (text, limit) in [(&spec.filter, limits::FILTER), (&spec.selector, limits::SELECTOR)] {
            if text.as_ref().is_some_and(String::is_empty) {
                return Err(limit
                    .refuse(format!("must have {} characters", limit.bounds()))
                    .into());
            }
        }
        if spec.priorities && spec.mode != Mode::Shared {
            return Err(invalid(
                "spec.priorities",
                "requires mode shared: the other modes keep the order",
            ));
        }
        let push = |push: &Push| -> Result<_, Invalid> {
            let timeout_ms = millis(limits::PUSH_TIMEOUT, &push.timeout)?;
            Ok(v1::Push {
                endpoint: push.endpoint.clone(),
                concurrency: push.concurrency,
                timeout_ms,
                headers: Vec::new(), // the operator reads their Secret
            })
        };
        let rate = spec.rate.clone().unwrap_or_default();
        let redelivery = spec.redelivery.clone().unwrap_or_default();
        let backlog = self.limits().to_wire()?;
        // without `..`, so that a new field of the API must be set here
        let wire = v1::SubscriptionSpec {
            topic,
            from_earliest: spec.start == StartPosition::Earliest,
            start_ms: time_ms(limits::START, &spec.start_time)?,
            ack_deadline_ms: millis(limits::ACK_DEADLINE, &spec.ack_deadline)?,
            mode: spec.mode as i32,
            group_id: spec.group_id.clone().unwrap_or_default(),
            hold_retention: spec.hold_retention,
            backoff_min_ms: millis(limits::BACKOFF_MIN, &redelivery.min_backoff)?.unwrap_or(0),
            backoff_max_ms: millis(limits::BACKOFF_MAX, &redelivery.max_backoff)?,
            in_flight_max: spec.max_in_flight,
            deliveries_max: dead_letter.and_then(|d| d.max_deliveries),
            dead_letter_topic,
            filter: spec.filter.clone().unwrap_or_default(),
            selector: spec.selector.clone().unwrap_or_default(),
            messages_per_second: rate.messages_per_second,
            bytes_per_second: bytes(limits::BYTE_RATE, &rate.bytes_per_second)?,
            burst_messages: rate.burst,
            in_flight_consumer_max: spec.max_in_flight_per_consumer,
            priorities: spec.priorities,
            routing_keys: spec.routing_keys.clone(),
            push: spec.push.as_ref().map(push).transpose()?,
            message_ttl_ms: backlog.message_ttl_ms,
            backlog_quota: backlog.backlog_quota,
            expire_after_ms: backlog.expire_after_ms,
            paused: spec.paused,
            queue: spec.queue.as_ref().map(|queue| queue.to_wire(&self.metadata)).transpose()?,
        };
        limits::check_subscription(&wire)?;
        weir_proto::queues::check_settings(&name, &wire)
            .map_err(|why| invalid("spec.queue", why))?;
        Ok(ValidatedSubscription { name, spec: limits::with_defaults(wire) })
    }
}

#[cfg(test)]
mod tests {
    use crate::{Subscription, Topic};

    #[test]
    fn a_resource_names_its_object_but_not_in_another_namespace() {
        let topic = |spec| Topic::new("t", serde_yaml_ng::from_str(spec).unwrap()).validate();
        assert_eq!(topic("topicName: My Topic").unwrap().name, "default/My Topic");
        assert_eq!(topic("topicName: bank/t").unwrap_err().field, "spec.topicName");
        let spec = serde_yaml_ng::from_str("{topic: t, subscriptionName: S_1}").unwrap();
        assert_eq!(Subscription::new("s", spec).validate().unwrap().name, "default/S_1");
    }
}
