//! The headers that direct a message to some subscriptions of its topic.

use fnv::FnvHasher;
use std::hash::Hasher as _;
use weir_records::Record;

/// Header of a redriven message with the full name of the only subscription that receives it.
/// Subscriptions that deliver whole batches ignore it.
pub const ONLY_FOR: &str = "weir-only-for";
/// Header that ties [`ONLY_FOR`] to one message in one topic. Services pass headers on, and the
/// mark must not hide what they publish.
const ONLY_FOR_CHECK: &str = "weir-only-for-check";
/// Header with the routing key.
const ROUTING_KEY: &str = "weir-routing-key";

/// The FNV-1a hash of a topic's name and a message. It is stored, so it must never change.
fn fingerprint(record: &Record, topic: &str) -> String {
    let headers = record.headers.iter().filter(|(name, _)| name != ONLY_FOR_CHECK);
    let headers = headers.flat_map(|(name, value)| [Some(name.as_bytes()), value.as_deref()]);
    let parts = [Some(topic.as_bytes()), record.key.as_deref(), record.value.as_deref()];

    let mut hasher = FnvHasher::default();
    for part in parts.into_iter().chain(headers).map(Option::unwrap_or_default) {
        hasher.write(&(part.len() as u32).to_be_bytes());
        hasher.write(part);
    }
    format!("{:016x}", hasher.finish())
}

/// Reserves a complete message for one subscription of a topic.
pub fn reserve(record: &mut Record, topic: &str, subscription: String) {
    record.set_header(ONLY_FOR, subscription);
    record.set_header(ONLY_FOR_CHECK, fingerprint(record, topic));
}

/// Undoes [`reserve`].
pub fn unreserve(record: &mut Record) {
    record.headers.retain(|(name, _)| name != ONLY_FOR && name != ONLY_FOR_CHECK);
}

/// Returns true if [`ONLY_FOR`] was written for another message or topic.
#[cold]
fn has_copied_mark(record: &Record, topic: &str) -> bool {
    record.header(ONLY_FOR_CHECK).is_some_and(|check| *check != fingerprint(record, topic))
}

/// Returns true if a message is not reserved for another subscription, and its routing key matches
/// one of the patterns. Without patterns, every routing key matches.
#[inline]
pub fn is_routed_to(
    record: &Record,
    topic: &str,
    subscription: &[u8],
    routing_keys: &[String],
) -> bool {
    let matches = || {
        let key = record.header(ROUTING_KEY);
        let key = key.map_or(Default::default(), |key| String::from_utf8_lossy(key));
        routing_keys.iter().any(|pattern| weir_pattern::matches(pattern, &key))
    };
    record
        .header(ONLY_FOR)
        .is_none_or(|name| name == subscription || has_copied_mark(record, topic))
        && (routing_keys.is_empty() || matches())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fingerprint_is_the_same_in_every_version() {
        let mut record = Record { value: Some("order".into()), ..Default::default() };
        record.set_header("step", "2");
        assert_eq!(fingerprint(&record, "n/orders"), "d10f6c041d945675");
    }

    #[test]
    fn a_reservation_holds_only_for_the_unchanged_message_in_its_topic() {
        let mut record = Record { value: Some("order".into()), ..Default::default() };
        reserve(&mut record, "n/orders", "n/check".into());
        assert!(is_routed_to(&record, "n/orders", b"n/check", &[]));
        assert!(!is_routed_to(&record, "n/orders", b"n/ship", &[]));
        assert!(is_routed_to(&record, "n/checked", b"n/ship", &[]));

        let result = Record { value: Some("result".into()), ..record.clone() };
        record.set_header("step", "2");
        for changed in [result, record] {
            assert!(is_routed_to(&changed, "n/orders", b"n/ship", &[]));
        }
    }
}
