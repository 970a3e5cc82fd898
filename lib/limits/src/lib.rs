//! Bounds and defaults of the numbers and texts that users set. Resource definitions, the checks of
//! the API, the core, the command line and the manual all read this table. A value outside its
//! bounds is refused at the first component that receives it, with a message from this crate. The
//! number of messages or bytes and the waiting time that a reader requests are upper limits, and a
//! broker may return less; weir.proto documents its limits.

pub mod arguments;
pub mod policy;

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

/// Names, inclusive bounds and default of one field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// Name of the field in `weir.v1`.
    pub wire: &'static str,
    /// Path of the field in a resource.
    pub path: &'static str,
    /// Name of the field in the JSON of the command line; empty if it is not printed.
    pub json: &'static str,
    /// Stable error reason of a value outside the bounds.
    pub reason: &'static str,
    /// Smallest value.
    pub min: u64,
    /// Largest value.
    pub max: u64,
    /// Value of a field that is not set; 0 if there is none.
    pub default: u64,
    /// Format of its values in messages.
    pub unit: Unit,
}

const SECOND_MS: u64 = 1_000;
const DAY_MS: u64 = 86_400 * SECOND_MS;
const TIB: u64 = 1 << 40;

macro_rules! limits {
    ($(#[$group_doc:meta] $group:ident { $(
        $(#[$doc:meta])*
        $name:ident =
            $wire:literal, $path:literal, $reason:literal, $min:expr, $max:expr, $unit:ident
            $(, json = $json:literal)? $(, default = $default:expr)?;
    )* })*) => {
        $(
            $($(#[$doc])*
            pub const $name: Limit = Limit {
                wire: $wire,
                path: $path,
                json: concat!($($json)?),
                reason: $reason,
                min: $min,
                max: $max,
                default: [$($default,)? 0][0],
                unit: Unit::$unit,
            };)*
            #[$group_doc]
            pub const $group: &[Limit] = &[$($name),*];
        )*
        /// All limits of this table.
        pub const ALL: &[Limit] = &[$($($name,)*)*];
    };
}

limits! {
/// The numbers in the spec of a topic.
TOPIC {
    /// Number of partitions of a topic.
    PARTITIONS = "partitions", "spec.partitions", "PARTITIONS", 1, 10_000, Count,
        json = "partitions", default = 1;
    /// Number of replicas of each partition.
    REPLICAS = "replicas", "spec.replicas", "REPLICAS", 1, 7, Count, json = "replicas", default = 3;
    /// Age up to which records are retained; the maximum is a hundred years of 365 days.
    RETENTION = "retention_ms", "spec.retention.time", "RETENTION", SECOND_MS, 36_500 * DAY_MS,
        Millis, json = "retentionMs";
    /// Size up to which the records of a partition are retained.
    RETENTION_BYTES = "retention_bytes", "spec.retention.bytes", "RETENTION", 1, 1_024 * TIB, Bytes,
        json = "retentionBytes";
    /// Age up to which archived records stay on the brokers' disks.
    LOCAL_RETENTION = "local_retention_ms", "spec.retention.localTime", "RETENTION", RETENTION.min,
        RETENTION.max, Millis, json = "localRetentionMs";
    /// Size up to which the archived records of a partition stay on the brokers' disks.
    LOCAL_RETENTION_BYTES = "local_retention_bytes", "spec.retention.localBytes", "RETENTION",
        RETENTION_BYTES.min, RETENTION_BYTES.max, Bytes, json = "localRetentionBytes";
    /// Age below which a record is not compacted.
    MIN_LAG = "cleanup.min_lag_ms", "spec.cleanup.minLag", "RETENTION", 0, 36_500 * DAY_MS, Millis,
        json = "minLagMs";
    /// Age of a record at which compaction begins.
    MAX_LAG = "cleanup.max_lag_ms", "spec.cleanup.maxLag", "RETENTION", 1, 36_500 * DAY_MS, Millis,
        json = "maxLagMs";
    /// Time for which tombstones are kept.
    DELETE_RETENTION = "cleanup.delete_retention_ms", "spec.cleanup.deleteRetention", "RETENTION",
        0, 36_500 * DAY_MS, Millis, json = "deleteRetentionMs", default = DAY_MS;
    /// Share of new bytes at which compaction begins.
    DIRTY = "cleanup.dirty_percent", "spec.cleanup.dirtyPercent", "RETENTION", 0, 100, Count,
        json = "dirtyPercent", default = 50;
    /// Largest batch that a topic accepts. The maximum fits into every message between clients and
    /// brokers; the minimum is slightly more than a batch's header of 61 bytes. The default is Kafka's.
    BATCH_BYTES = "message_bytes_max", "spec.maxMessageBytes", "MESSAGE_BYTES", 64, 32 << 20, Bytes,
        default = (1 << 20) + 12;
    /// Bytes published to a topic per second.
    PUBLISH_RATE = "publish_bytes_per_second", "spec.limits.publishBytesPerSecond", "RATE", 1, TIB,
        Bytes, json = "publishBytesPerSecond";
}
/// The numbers in the spec of a subscription.
SUBSCRIPTION {
    /// Time after which an unacknowledged message is redelivered.
    ACK_DEADLINE = "ack_deadline_ms", "spec.ackDeadline", "ACK_DEADLINE", 1, DAY_MS, Millis,
        json = "ackDeadlineMs", default = 30 * SECOND_MS;
    /// Backoff before the first redelivery.
    BACKOFF_MIN = "backoff_min_ms", "spec.redelivery.minBackoff", "BACKOFF", 0, DAY_MS, Millis,
        json = "minBackoffMs";
    /// Longest backoff before a redelivery.
    BACKOFF_MAX = "backoff_max_ms", "spec.redelivery.maxBackoff", "BACKOFF", 1, DAY_MS, Millis,
        json = "maxBackoffMs", default = 60 * SECOND_MS;
    /// Number of messages of a partition that are leased at one time.
    IN_FLIGHT = "in_flight_max", "spec.maxInFlight", "IN_FLIGHT", 1, 1_000_000, Count,
        json = "maxInFlight", default = 100_000;
    /// Number of messages of a partition that one consumer holds at one time.
    IN_FLIGHT_CONSUMER = "in_flight_consumer_max", "spec.maxInFlightPerConsumer", "IN_FLIGHT", 1,
        1_000_000, Count, json = "maxInFlightPerConsumer";
    /// Number of failed deliveries after which a message is a dead letter.
    DELIVERIES = "deliveries_max", "spec.deadLetter.maxDeliveries", "DELIVERIES", 1, 1_000, Count,
        json = "maxDeliveries";
    /// Age at which a message expires.
    MESSAGE_TTL = "message_ttl_ms", "spec.messageTtl", "BACKLOG", 1, 36_500 * DAY_MS, Millis,
        json = "messageTtlMs";
    /// Number of unacknowledged messages in a partition.
    BACKLOG_MESSAGES = "backlog_quota.messages", "spec.backlogQuota.messages", "BACKLOG", 1,
        10_u64.pow(12), Count, json = "maxBacklog";
    /// Size of a backlog in a partition.
    BACKLOG_BYTES = "backlog_quota.bytes", "spec.backlogQuota.bytes", "BACKLOG", 1 << 20,
        1_024 * TIB, Bytes, json = "maxBacklogBytes";
    /// Time after which a subscription that is not used is deleted. Resources need an hour.
    EXPIRE_AFTER = "expire_after_ms", "spec.expireAfter", "BACKLOG", SECOND_MS, 36_500 * DAY_MS,
        Millis, json = "expireAfterMs";
    /// Highest priority that a queue distinguishes.
    PRIORITY_MAX = "queue.priority_max", "spec.queue.maxPriority", "PRIORITIES", 1, 255, Count;
    /// Time for which a consumer of a queue may hold a message.
    CONSUMER_TIMEOUT = "queue.consumer_timeout_ms", "spec.queue.consumerTimeout", "ACK_DEADLINE", 1,
        36_500 * DAY_MS, Millis;
    /// Messages delivered per second.
    MESSAGE_RATE = "messages_per_second", "spec.rate.messagesPerSecond", "RATE", 1, 1_000_000_000,
        Count, json = "messagesPerSecond";
    /// Bytes delivered per second.
    BYTE_RATE = "bytes_per_second", "spec.rate.bytesPerSecond", "RATE", 1, TIB, Bytes,
        json = "bytesPerSecond";
    /// Number of messages delivered at once after a pause.
    BURST = "burst_messages", "spec.rate.burst", "RATE", 1, 1_000_000_000, Count, json = "burst";
    /// Number of concurrent requests to a push endpoint.
    PUSH_CONCURRENCY = "push.concurrency", "spec.push.concurrency", "PUSH", 1, 100, Count,
        json = "pushConcurrency", default = 1;
    /// Timeout of a request to a push endpoint.
    PUSH_TIMEOUT = "push.timeout_ms", "spec.push.timeout", "PUSH", 1, 600 * SECOND_MS, Millis,
        json = "pushTimeoutMs", default = 10 * SECOND_MS;
    /// Start of a subscription in ms since the epoch, up to the end of the year 9999.
    START = "start_ms", "spec.startTime", "START", 0, 253_402_300_799_999, Count;
}
/// The lengths of texts and lists.
LENGTHS {
    /// Number of secret headers of push requests.
    PUSH_HEADERS = "push.headers", "spec.push.headersSecretRef", "PUSH", 0, 16, Count;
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
}

/// Largest delay of a scheduled message, counted from the time of the request.
pub const DELAY_MS_MAX: u64 = 3_650 * DAY_MS;
/// Largest redelivery delay or acknowledgement deadline that a consumer may request.
pub const WAIT_MS_MAX: u64 = DAY_MS;
const _: () = assert!(ACK_DEADLINE.max <= WAIT_MS_MAX && BACKOFF_MAX.max <= WAIT_MS_MAX);
/// Largest batch of a queue: a body of 16 MiB, and 1 MiB of headers.
pub const QUEUE_BATCH_BYTES: u32 = 17 << 20;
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

    /// Returns a stored value, or the default for 0, which means "not set" in the metadata.
    pub fn or_default(&self, stored: impl Into<u64>) -> u64 {
        Some(stored.into()).filter(|value| *value > 0).unwrap_or(self.default)
    }

    /// Returns a value as users write it, such as `30s`.
    pub fn text(&self, value: u64) -> String {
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

/// Name of the argument that says how the other arguments of a binding are combined.
pub const MATCH: &str = "x-match";
/// Its values. Without it, all arguments must match.
pub const MATCH_MODES: [&str; 4] = ["all", "any", "all-with-x", "any-with-x"];

/// The properties of a message that a consistent-hash exchange can hash.
pub const HASH_PROPERTIES: [&str; 3] = ["message_id", "correlation_id", "timestamp"];
/// Longest name of a hashed header, in bytes.
const HASH_HEADER_BYTES_MAX: usize = 255;

/// Checks what an exchange hashes instead of the routing key. An empty text is not set.
pub fn check_hash_source(is_hashing: bool, header: &str, property: &str) -> Result<(), String> {
    match (header, property) {
        ("", "") => Ok(()),
        _ if !is_hashing => {
            Err("only an exchange of the type consistentHash hashes a header or a property".into())
        }
        (_, "") if header.len() <= HASH_HEADER_BYTES_MAX => Ok(()),
        (_, "") => Err(format!("the name of a header may have {HASH_HEADER_BYTES_MAX} bytes")),
        ("", _) if HASH_PROPERTIES.contains(&property) => Ok(()),
        ("", _) => Err(format!(
            "the property '{property:.60}' cannot be hashed; use one of {}",
            HASH_PROPERTIES.join(", ")
        )),
        _ => Err("an exchange hashes either a header or a property; remove one of them".into()),
    }
}

/// Reads the key of a binding from a consistent-hash exchange.
pub fn binding_weight(key: &str) -> Result<u32, String> {
    key.parse().ok().filter(|weight| *weight > 0).ok_or_else(|| {
        format!(
            "the binding key '{key:.60}' is not a weight; use an integer from 1 to {}",
            u32::MAX
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
            assert!(limit.default == 0 || limit.check(limit.default).is_ok(), "{limit:?}");
            assert!(limit.check(limit.min).is_ok() && limit.check(limit.max).is_ok(), "{limit:?}");
            assert!(limit.check(limit.max + 1).is_err(), "{limit:?}");
            assert!(limit.min == 0 || limit.check(limit.min - 1).is_err(), "{limit:?}");
        }
    }
}
