//! Bounds and defaults of the numbers and texts that users set: one table for resource definitions,
//! the command line and brokers. A value outside its bounds is refused at the first component that
//! receives it, with a message from this module. The number of messages or bytes and the waiting
//! time that a reader requests are upper limits, and a broker may return less; weir.proto documents
//! its limits.

use crate::v1;
use tonic::codegen::http::uri::Authority;
use tonic::codegen::http::{HeaderName, Uri};

/// Format in which a number is shown to users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A plain number.
    Count,
    /// A number of bytes, as a Kubernetes quantity such as `32Mi`.
    Bytes,
    /// A number of ms, as a duration such as `5m`.
    Millis,
}

/// Bounds of one field, both inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// Name of the field in `weir.v1`.
    pub wire: &'static str,
    /// Path of the field in a resource.
    pub path: &'static str,
    /// Stable error reason of a value outside the bounds.
    pub reason: &'static str,
    /// Smallest value.
    pub min: u64,
    /// Largest value.
    pub max: u64,
    /// Format of its values in messages.
    pub unit: Unit,
}

const SECOND_MS: u64 = 1_000;
const DAY_MS: u64 = 86_400 * SECOND_MS;
const TIB: u64 = 1 << 40;

macro_rules! limits {
    ($(
        $(#[$doc:meta])*
        $name:ident =
            $wire:literal, $path:literal, $reason:literal, $min:expr, $max:expr, $unit:ident;
    )*) => {
        $(
            $(#[$doc])*
            pub const $name: Limit = Limit {
                wire: $wire,
                path: $path,
                reason: $reason,
                min: $min,
                max: $max,
                unit: Unit::$unit,
            };
        )*
        /// All limits of this table.
        pub const ALL: &[Limit] = &[$($name),*];
    };
}

limits! {
    /// Number of partitions of a topic.
    PARTITIONS = "partitions", "spec.partitions", "PARTITIONS", 1, 10_000, Count;
    /// Number of replicas of each partition.
    REPLICAS = "replicas", "spec.replicas", "REPLICAS", 1, 7, Count;
    /// Age up to which records are retained; the maximum is a hundred years of 365 days.
    RETENTION =
        "retention_ms", "spec.retention.time", "RETENTION", SECOND_MS, 36_500 * DAY_MS, Millis;
    /// Size up to which the records of a partition are retained.
    RETENTION_BYTES = "retention_bytes", "spec.retention.bytes", "RETENTION", 1, 1_024 * TIB, Bytes;
    /// Age below which a record is not compacted.
    MIN_LAG = "cleanup.min_lag_ms", "spec.cleanup.minLag", "RETENTION", 0, 36_500 * DAY_MS, Millis;
    /// Age of a record at which compaction begins.
    MAX_LAG = "cleanup.max_lag_ms", "spec.cleanup.maxLag", "RETENTION", 1, 36_500 * DAY_MS, Millis;
    /// Time for which tombstones are kept.
    DELETE_RETENTION = "cleanup.delete_retention_ms", "spec.cleanup.deleteRetention", "RETENTION",
        0, 36_500 * DAY_MS, Millis;
    /// Share of new bytes at which compaction begins.
    DIRTY = "cleanup.dirty_percent", "spec.cleanup.dirtyPercent", "RETENTION", 0, 100, Count;
    /// Largest batch that a topic accepts. The maximum fits into every message between clients and
    /// brokers; the minimum is slightly more than a batch's header of 61 bytes.
    BATCH_BYTES = "message_bytes_max", "spec.maxMessageBytes", "MESSAGE_BYTES", 64, 32 << 20, Bytes;
    /// Bytes published to a topic per second.
    PUBLISH_RATE =
        "publish_bytes_per_second", "spec.limits.publishBytesPerSecond", "RATE", 1, TIB, Bytes;
    /// Time after which an unacknowledged message is redelivered.
    ACK_DEADLINE = "ack_deadline_ms", "spec.ackDeadline", "ACK_DEADLINE", 1, DAY_MS, Millis;
    /// Backoff before the first redelivery.
    BACKOFF_MIN = "backoff_min_ms", "spec.redelivery.minBackoff", "BACKOFF", 0, DAY_MS, Millis;
    /// Longest backoff before a redelivery.
    BACKOFF_MAX = "backoff_max_ms", "spec.redelivery.maxBackoff", "BACKOFF", 1, DAY_MS, Millis;
    /// Number of messages of a partition that are leased at one time.
    IN_FLIGHT = "in_flight_max", "spec.maxInFlight", "IN_FLIGHT", 1, 1_000_000, Count;
    /// Number of messages of a partition that one consumer holds at one time.
    IN_FLIGHT_CONSUMER =
        "in_flight_consumer_max", "spec.maxInFlightPerConsumer", "IN_FLIGHT", 1, 1_000_000, Count;
    /// Number of failed deliveries after which a message is a dead letter.
    DELIVERIES = "deliveries_max", "spec.deadLetter.maxDeliveries", "DELIVERIES", 1, 1_000, Count;
    /// Age at which a message expires.
    MESSAGE_TTL = "message_ttl_ms", "spec.messageTtl", "BACKLOG", 1, 36_500 * DAY_MS, Millis;
    /// Number of unacknowledged messages in a partition.
    BACKLOG_MESSAGES =
        "backlog_quota.messages", "spec.backlogQuota.messages", "BACKLOG", 1, 10_u64.pow(12), Count;
    /// Size of a backlog in a partition.
    BACKLOG_BYTES =
        "backlog_quota.bytes", "spec.backlogQuota.bytes", "BACKLOG", 1 << 20, 1_024 * TIB, Bytes;
    /// Time after which a subscription that is not used is deleted. Resources need an hour.
    EXPIRE_AFTER =
        "expire_after_ms", "spec.expireAfter", "BACKLOG", SECOND_MS, 36_500 * DAY_MS, Millis;
    /// Messages delivered per second.
    MESSAGE_RATE =
        "messages_per_second", "spec.rate.messagesPerSecond", "RATE", 1, 1_000_000_000, Count;
    /// Bytes delivered per second.
    BYTE_RATE = "bytes_per_second", "spec.rate.bytesPerSecond", "RATE", 1, TIB, Bytes;
    /// Number of messages delivered at once after a pause.
    BURST = "burst_messages", "spec.rate.burst", "RATE", 1, 1_000_000_000, Count;
    /// Number of concurrent requests to a push endpoint.
    PUSH_CONCURRENCY = "push.concurrency", "spec.push.concurrency", "PUSH", 1, 100, Count;
    /// Timeout of a request to a push endpoint.
    PUSH_TIMEOUT = "push.timeout_ms", "spec.push.timeout", "PUSH", 1, 600 * SECOND_MS, Millis;
    /// Number of secret headers of push requests.
    PUSH_HEADERS = "push.headers", "spec.push.headersSecretRef", "PUSH", 0, 16, Count;
    /// Start of a subscription in ms since the epoch, up to the end of the year 9999.
    START = "start_ms", "spec.startTime", "START", 0, 253_402_300_799_999, Count;
    /// Length of a filter in characters.
    FILTER = "filter", "spec.filter", "FILTER", 1, 2_048, Count;
    /// Length of a selector in characters.
    SELECTOR = "selector", "spec.selector", "FILTER", 1, 8_192, Count;
    /// Number of routing-key patterns.
    ROUTING_KEYS = "routing_keys", "spec.routingKeys", "ROUTING_KEYS", 0, 32, Count;
    /// Length of the id of an adopted consumer group in characters.
    GROUP_ID = "group_id", "spec.groupId", "NAME", 1, 255, Count;
    /// Length of a push endpoint in characters.
    ENDPOINT = "push.endpoint", "spec.push.endpoint", "ENDPOINT", 1, 2_048, Count;
    /// Length of a log filter in characters.
    LOG_FILTER = "filter", "spec.logLevel", "FILTER", 1, 200, Count;
}

/// Largest delay of a scheduled message, counted from the time of the request.
pub const DELAY_MS_MAX: u64 = 3_650 * DAY_MS;
/// Largest redelivery delay or acknowledgement deadline that a consumer may request.
pub const WAIT_MS_MAX: u64 = DAY_MS;
/// Length of a resource's uid in characters; uids of Kubernetes have 36.
pub const OWNER_UID_CHARS_MAX: usize = 128;
/// Length of a failure domain in characters; label values of Kubernetes have at most 63.
pub const RACK_CHARS_MAX: usize = 255;
/// Length of a consumer's name in characters.
pub const CONSUMER_CHARS_MAX: usize = 255;
/// Length of a page token in bytes; it holds two full names and a keyword.
pub const PAGE_TOKEN_BYTES_MAX: usize = 1_200;
/// Number of topics that one request may list.
pub const TOPICS_ASKED_MAX: usize = 100_000;

/// A refused value of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutOfBounds {
    /// Limit of the field.
    pub limit: Limit,
    /// Message for users that names the accepted values.
    pub message: String,
}

impl Limit {
    /// Returns the value if it is within the bounds.
    pub fn check(&self, value: u64) -> Result<u64, OutOfBounds> {
        if (self.min..=self.max).contains(&value) {
            return Ok(value);
        }
        Err(self.refuse(format!("must be {}, not {}", self.bounds(), self.text(value))))
    }

    /// Creates an error for this field.
    pub fn refuse(&self, message: impl Into<String>) -> OutOfBounds {
        OutOfBounds { limit: *self, message: message.into() }
    }

    /// Returns the bounds as users write them, such as `1s to 36500d`.
    pub fn bounds(&self) -> String {
        format!("{} to {}", self.text(self.min), self.text(self.max))
    }

    fn text(&self, value: u64) -> String {
        match self.unit {
            Unit::Count => value.to_string(),
            Unit::Bytes => in_units(
                value,
                &[("Ti", TIB), ("Gi", 1 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10)],
                "",
            ),
            Unit::Millis => in_units(
                value,
                &[("d", DAY_MS), ("h", 3_600_000), ("m", 60_000), ("s", SECOND_MS)],
                "ms",
            ),
        }
    }

    fn check_set(&self, value: Option<impl Into<u64>>) -> Result<(), OutOfBounds> {
        value.map_or(Ok(()), |value| self.check(value.into()).map(drop))
    }

    /// Checks the number of characters of a text.
    pub fn check_chars(&self, text: &str) -> Result<(), OutOfBounds> {
        let chars = text.chars().count() as u64;
        self.check(chars).map(drop).map_err(|_| {
            self.refuse(format!("must have {} characters, not {chars}", self.bounds()))
        })
    }
}

/// Formats a number in the largest unit of which it is a multiple.
fn in_units(value: u64, units: &[(&str, u64)], smallest: &str) -> String {
    let unit = units.iter().find(|(_, size)| value > 0 && value.is_multiple_of(*size));
    unit.map_or_else(
        || format!("{value}{smallest}"),
        |(name, size)| format!("{}{name}", value / size),
    )
}

/// Checks all numbers of a topic's spec.
pub fn check_topic(spec: &v1::TopicSpec) -> Result<(), OutOfBounds> {
    PARTITIONS.check(spec.partitions.into())?;
    REPLICAS.check(spec.replicas.into())?;
    RETENTION.check_set(spec.retention_ms)?;
    RETENTION_BYTES.check_set(spec.retention_bytes)?;
    PUBLISH_RATE.check_set(spec.publish_bytes_per_second)?;
    spec.cleanup.as_ref().map_or(Ok(()), check_cleanup)?;
    BATCH_BYTES.check_set(spec.message_bytes_max)
}

fn check_cleanup(cleanup: &v1::Cleanup) -> Result<(), OutOfBounds> {
    if v1::CleanupPolicy::try_from(cleanup.policy).is_err() {
        let policy = Limit { wire: "cleanup.policy", path: "spec.cleanup.policy", ..MIN_LAG };
        return Err(policy.refuse("must be delete, compact or compactAndDelete"));
    }
    MIN_LAG.check_set(cleanup.min_lag_ms)?;
    MAX_LAG.check_set(cleanup.max_lag_ms)?;
    if cleanup.max_lag_ms.is_some_and(|max| max < cleanup.min_lag_ms()) {
        return Err(MAX_LAG.refuse("must not be below the minimum lag"));
    }
    DELETE_RETENTION.check_set(cleanup.delete_retention_ms)?;
    DIRTY.check_set(cleanup.dirty_percent)
}

/// Checks that an endpoint is an absolute HTTP or HTTPS URL. The HTTP client would connect to port
/// 80 or 443 if the port were invalid.
fn check_endpoint(endpoint: &str) -> Result<(), OutOfBounds> {
    ENDPOINT.check_chars(endpoint)?;
    let has_user = |uri: Uri| uri.authority().is_some_and(|a| a.as_str().contains('@'));
    if endpoint.parse().is_ok_and(has_user) {
        return Err(ENDPOINT.refuse("must not contain a user or a password; use secret headers"));
    }
    let has_host = |authority: &Authority| {
        let host = authority.host();
        let has_port = authority.as_str() != host;
        !host.is_empty() && (!has_port || authority.port_u16().is_some_and(|port| port > 0))
    };
    let is_valid = |uri: Uri| {
        matches!(uri.scheme_str(), Some("http" | "https")) && uri.authority().is_some_and(has_host)
    };
    if endpoint.parse().is_ok_and(is_valid) {
        return Ok(());
    }
    Err(ENDPOINT.refuse(
        "must be an http:// or https:// URL with a host, such as http://mail.shop.svc/events; \
         a port is 1 to 65535",
    ))
}

/// Size of all secret headers of a subscription, in bytes.
const PUSH_HEADERS_BYTES_MAX: usize = 8 << 10;
/// Headers that would change the target or the framing of a push request.
const RESERVED_HEADERS: [&str; 7] =
    ["host", "connection", "transfer-encoding", "upgrade", "te", "trailer", "expect"];
/// Prefixes of the headers that describe a pushed message.
const RESERVED_PREFIXES: [&str; 3] = ["content-", "ce-", "x-weir-"];

/// Checks the secret headers of push requests. The error never contains a value.
fn check_headers(headers: &[v1::PushHeader]) -> Result<(), OutOfBounds> {
    let bytes: usize = headers.iter().map(|h| h.name.len() + h.value.len()).sum();
    if headers.len() as u64 > PUSH_HEADERS.max || bytes > PUSH_HEADERS_BYTES_MAX {
        let (count, bytes) = (PUSH_HEADERS.max, PUSH_HEADERS_BYTES_MAX);
        let text = format!("must have at most {count} headers with {bytes} bytes together");
        return Err(PUSH_HEADERS.refuse(text));
    }
    for v1::PushHeader { name, value } in headers {
        let Ok(name) = HeaderName::try_from(name) else {
            return Err(PUSH_HEADERS.refuse("has a name that is not valid for an HTTP header"));
        };
        if RESERVED_HEADERS.contains(&name.as_str())
            || RESERVED_PREFIXES.iter().any(|prefix| name.as_str().starts_with(prefix))
        {
            return Err(PUSH_HEADERS.refuse(format!("must not set the reserved header '{name}'")));
        }
        if value.is_empty() || !value.bytes().all(|b| b == b' ' || b.is_ascii_graphic()) {
            return Err(PUSH_HEADERS.refuse(format!("needs printable ASCII text for '{name}'")));
        }
    }
    Ok(())
}

/// Checks that only the mode `group` has the fields of an adopted group, and none for delivery.
fn check_adoption(spec: &v1::SubscriptionSpec) -> Result<(), OutOfBounds> {
    let mode = Limit { wire: "mode", path: "spec.mode", reason: "MODE", ..GROUP_ID };
    if spec.mode() != v1::SubscriptionMode::Group {
        if spec.hold_retention || !spec.group_id.is_empty() {
            return Err(mode.refuse("must be group for a group id or for holding retention"));
        }
        return Ok(());
    }
    if !spec.group_id.is_empty() {
        GROUP_ID.check_chars(&spec.group_id)?;
    }
    let allowed = v1::SubscriptionSpec {
        topic: spec.topic.clone(),
        from_earliest: spec.from_earliest,
        start_ms: spec.start_ms,
        mode: spec.mode,
        group_id: spec.group_id.clone(),
        hold_retention: spec.hold_retention,
        ..Default::default()
    };
    if *spec == allowed {
        return Ok(());
    }
    Err(mode.refuse(
        "is group, in which Kafka's clients read the topic themselves; \
         remove the settings for delivery and the limits of the backlog",
    ))
}

/// Checks all numbers and lengths of a subscription's spec, its push endpoint, and that the
/// smallest backoff does not exceed the largest.
pub fn check_subscription(spec: &v1::SubscriptionSpec) -> Result<(), OutOfBounds> {
    START.check_set(spec.start_ms)?;
    check_adoption(spec)?;
    ACK_DEADLINE.check_set(spec.ack_deadline_ms)?;
    BACKOFF_MIN.check(spec.backoff_min_ms)?;
    BACKOFF_MAX.check_set(spec.backoff_max_ms)?;
    if let Some(most) = spec.backoff_max_ms.filter(|most| *most < spec.backoff_min_ms) {
        let text = |ms| BACKOFF_MIN.text(ms);
        let message = format!(
            "is {}, more than the longest wait of {}",
            text(spec.backoff_min_ms),
            text(most)
        );
        return Err(BACKOFF_MIN.refuse(message));
    }
    IN_FLIGHT.check_set(spec.in_flight_max)?;
    IN_FLIGHT_CONSUMER.check_set(spec.in_flight_consumer_max)?;
    DELIVERIES.check_set(spec.deliveries_max)?;
    MESSAGE_TTL.check_set(spec.message_ttl_ms)?;
    EXPIRE_AFTER.check_set(spec.expire_after_ms)?;
    if let Some(quota) = spec.backlog_quota {
        BACKLOG_MESSAGES.check_set(quota.messages)?;
        BACKLOG_BYTES.check_set(quota.bytes)?;
        if quota.messages.or(quota.bytes).is_none() {
            return Err(BACKLOG_MESSAGES.refuse("must be set unless the quota has bytes"));
        }
    }
    MESSAGE_RATE.check_set(spec.messages_per_second)?;
    BYTE_RATE.check_set(spec.bytes_per_second)?;
    BURST.check_set(spec.burst_messages)?;
    if !spec.filter.is_empty() {
        FILTER.check_chars(&spec.filter)?;
    }
    if !spec.selector.is_empty() {
        SELECTOR.check_chars(&spec.selector)?;
        if !spec.filter.is_empty() {
            return Err(SELECTOR.refuse("cannot be combined with a filter; remove one of them"));
        }
    }
    ROUTING_KEYS.check(spec.routing_keys.len() as u64)?;
    let Some(push) = &spec.push else { return Ok(()) };
    check_endpoint(&push.endpoint)?;
    check_headers(&push.headers)?;
    PUSH_CONCURRENCY.check_set(push.concurrency)?;
    PUSH_TIMEOUT.check_set(push.timeout_ms)
}

/// Acknowledgement deadline of a subscription that sets none.
const ACK_DEADLINE_MS_DEFAULT: u64 = 30 * SECOND_MS;
/// Longest backoff of a subscription that sets none.
const BACKOFF_MAX_MS_DEFAULT: u64 = 60 * SECOND_MS;
/// Limit of the leased messages of a subscription that sets none.
const IN_FLIGHT_DEFAULT: u32 = 100_000;
/// Timeout of push requests of a subscription that sets none.
const PUSH_TIMEOUT_MS_DEFAULT: u64 = 10 * SECOND_MS;

/// Returns a subscription's spec as brokers store and report it: each field that has a default and
/// is not set gets it. Specs can therefore be compared.
pub fn with_defaults(mut spec: v1::SubscriptionSpec) -> v1::SubscriptionSpec {
    if spec.mode() == v1::SubscriptionMode::Group {
        return spec; // the defaults concern delivery
    }
    let ordered = [v1::SubscriptionMode::Exclusive, v1::SubscriptionMode::Failover];
    let is_ordered = ordered.map(i32::from).contains(&spec.mode);
    spec.ack_deadline_ms.get_or_insert(ACK_DEADLINE_MS_DEFAULT);
    spec.backoff_max_ms.get_or_insert(BACKOFF_MAX_MS_DEFAULT.max(spec.backoff_min_ms));
    spec.in_flight_max.get_or_insert(IN_FLIGHT_DEFAULT);
    if let Some(push) = &mut spec.push {
        push.concurrency = push.concurrency.filter(|_| !is_ordered).or(Some(1));
        push.timeout_ms.get_or_insert(PUSH_TIMEOUT_MS_DEFAULT);
    }
    spec
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_headers_cannot_redirect_a_request_and_are_never_shown() {
        let header =
            |name: &str, value: &str| v1::PushHeader { name: name.into(), value: value.into() };
        let valid = header("Authorization", "Bearer s3cret");
        assert_eq!(check_headers(&vec![valid.clone(); 16]), Ok(()));
        for headers in [
            vec![valid; 17],
            vec![header("a", &"s3cret".repeat(2_000))],
            vec![header("Host", "s3cret")],
            vec![header("Content-Length", "s3cret")],
            vec![header("a b", "s3cret")],
            vec![header("a", "s3cret\r\nhost: b")],
            vec![header("a", "")],
        ] {
            let refusal = check_headers(&headers).unwrap_err();
            assert!(!format!("{refusal:?} {headers:?}").contains("s3cret"));
        }
        let refusal = check_endpoint("http://user:s3cret@mail/").unwrap_err().message;
        assert!(refusal.contains("password") && !refusal.contains("s3cret"));
    }

    #[test]
    fn bounds_are_written_as_users_write_them() {
        assert_eq!(RETENTION.bounds(), "1s to 36500d");
        assert_eq!(BATCH_BYTES.bounds(), "64 to 32Mi");
        assert_eq!(PUSH_TIMEOUT.bounds(), "1ms to 10m");
        assert_eq!(RETENTION.check(384).unwrap_err().message, "must be 1s to 36500d, not 384ms");
        assert_eq!(BACKOFF_MAX.check(0).unwrap_err().message, "must be 1ms to 1d, not 0ms");
        assert_eq!(
            RETENTION_BYTES.check(u64::MAX).unwrap_err().message,
            "must be 1 to 1024Ti, not 18446744073709551615"
        );
    }

    #[test]
    fn both_bounds_are_accepted_and_the_values_next_to_them_are_refused() {
        for limit in ALL {
            assert!(limit.min <= limit.max, "{limit:?}");
            assert!(limit.check(limit.min).is_ok() && limit.check(limit.max).is_ok(), "{limit:?}");
            assert!(limit.check(limit.max + 1).is_err(), "{limit:?}");
            assert!(limit.min == 0 || limit.check(limit.min - 1).is_err(), "{limit:?}");
        }
    }

    #[test]
    fn defaults_depend_on_the_other_fields_and_replace_no_value() {
        let push = Some(v1::Push { concurrency: Some(9), ..Default::default() });
        let mode = v1::SubscriptionMode::Shared.into();
        let shared = v1::SubscriptionSpec { mode, push: push.clone(), ..Default::default() };
        let ordered = v1::SubscriptionSpec { push, backoff_min_ms: 90_000, ..Default::default() };
        let (shared, ordered) = (with_defaults(shared), with_defaults(ordered));
        assert_eq!((shared.backoff_max_ms, ordered.backoff_max_ms), (Some(60_000), Some(90_000)));
        let concurrency = |spec: &v1::SubscriptionSpec| spec.push.as_ref().unwrap().concurrency;
        assert_eq!((concurrency(&shared), concurrency(&ordered)), (Some(9), Some(1)));
        assert_eq!(with_defaults(shared.clone()), shared);
    }

    #[test]
    fn an_endpoint_is_a_url_with_a_valid_port() {
        for good in [
            "http://mail.shop.svc/events",
            "https://example.org:8443/a?b=c:99999",
            "http://[::1]:1",
            "http://[::1]/",
        ] {
            assert_eq!(check_endpoint(good), Ok(()), "{good}");
        }
        for bad in ["", "mail", "ftp://x/y", "http://", "/events", "http:// x", "http://:80/"] {
            assert!(check_endpoint(bad).is_err(), "{bad}");
        }
        for port in ["0", "65536", "99999", "x", "-1", ""] {
            assert!(check_endpoint(&format!("http://a:{port}/")).is_err(), "{port}");
            assert!(check_endpoint(&format!("http://[::1]:{port}")).is_err(), "{port}");
        }
    }

    #[test]
    fn a_smallest_backoff_above_the_largest_is_refused() {
        let spec = v1::SubscriptionSpec {
            backoff_min_ms: 300_000,
            backoff_max_ms: Some(1_000),
            ..Default::default()
        };
        let refused = check_subscription(&spec).unwrap_err();
        assert_eq!(
            (refused.limit.path, refused.message.as_str()),
            ("spec.redelivery.minBackoff", "is 5m, more than the longest wait of 1s",)
        );
        assert!(check_subscription(&v1::SubscriptionSpec { backoff_max_ms: None, ..spec }).is_ok());
    }
}
