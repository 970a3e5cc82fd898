//! Names of headers with the prefix `weir-`. Publishers expect that brokers act on them.

const PREFIX: &[u8] = b"weir-";
/// The names after the prefix that mean something in a stored record, apart from `dead-*`.
#[rustfmt::skip]
const KNOWN: [&str; 21] = [
    "routing-key", "exchange", "delivery-mode", "types", "correlation-id", "expires-ms", "only-for",
    "priority", "reply-to", "rocketmq", "amqp-priority", "expiration", "timestamp", "type",
    "user-id", "app-id", "cluster-id", "frame", "amqp10", "sender", "group-sequence",
];

/// Returns true for a name that begins like a header of Weir, in any letter case, and that has no
/// effect in a stored record. This includes `weir-deliver-at`: the protocols in which it delays a
/// message remove it first.
pub fn is_ineffective_header(name: &[u8]) -> bool {
    let Some((prefix, rest)) = name.split_at_checked(PREFIX.len()) else { return false };
    let is_known = || rest.starts_with(b"dead-") || KNOWN.iter().any(|k| k.as_bytes() == rest);
    prefix.eq_ignore_ascii_case(PREFIX) && !(prefix == PREFIX && is_known())
}

/// Explains a name for which [`is_ineffective_header`] is true.
pub fn ineffective_header_warning(name: &str) -> String {
    let shown: String = name.chars().take(60).flat_map(char::escape_debug).collect();
    format!(
        "the header {shown} is stored, but has no effect; brokers act on weir-priority, \
         weir-expires-ms and weir-routing-key, and delays need deliver_at_ms or \
         `weir publish --delay`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_look_like_those_of_weir_can_be_ineffective() {
        for name in ["weir-dealy", "weir-deliver-at", "Weir-priority", "weir-Priority", "weir-"] {
            assert!(is_ineffective_header(name.as_bytes()), "{name}");
        }
        for name in ["weir-priority", "weir-dead-topic", "weird", "weir", "x-weir-key", ""] {
            assert!(!is_ineffective_header(name.as_bytes()), "{name}");
        }
    }
}
