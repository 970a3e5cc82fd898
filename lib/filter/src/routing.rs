//! The headers that direct a message to some subscriptions of its topic.

use weir_records::Record;

/// Header of a redriven message with the full name of the only subscription that receives it.
/// Subscriptions that deliver whole batches ignore it.
pub const ONLY_FOR: &str = "weir-only-for";
/// Header with the routing key.
const ROUTING_KEY: &str = "weir-routing-key";

/// Returns true if a message is not reserved for another subscription, and its routing key matches
/// one of the patterns. Without patterns, every routing key matches.
#[inline]
pub fn is_routed_to(record: &Record, subscription: &[u8], routing_keys: &[String]) -> bool {
    let matches = || {
        let key = record.header(ROUTING_KEY);
        let key = key.map_or(Default::default(), |key| String::from_utf8_lossy(key));
        routing_keys.iter().any(|pattern| weir_pattern::matches(pattern, &key))
    };
    record.header(ONLY_FOR).is_none_or(|name| name == subscription)
        && (routing_keys.is_empty() || matches())
}
