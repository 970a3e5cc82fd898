//! Syntax of the names of topics, subscriptions, snapshots and brokers. Manifests, the command line
//! and brokers share it.

/// Length of each part of a name in characters, as for Kubernetes resources.
pub const CHARS_MAX: usize = 253;
/// Length of the name of a topic in Kafka's syntax, in characters.
const KAFKA_CHARS_MAX: usize = 249;
/// Namespace of a name without a namespace.
pub const NAMESPACE_DEFAULT: &str = "default";
/// Syntax of a name, for error messages.
const RULE: &str =
    "names are a-z, 0-9, '-' and '.', begin and end with a letter or digit, at most 253 characters";
/// Syntax of the name of a topic, for error messages.
const TOPIC_RULE: &str =
    "topic names are 1 to 249 characters of A-Z, a-z, 0-9, '.', '_' and '-', but not '.' or '..'";

/// Returns true if `part` is a valid part of a name: 1 to 253 characters of `a-z`, `0-9`, `-` and
/// `.`.
pub fn is_part(part: &str) -> bool {
    let letter = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    (1..=CHARS_MAX).contains(&part.len())
        && part.chars().all(|c| letter(c) || c == '-' || c == '.')
        && part.starts_with(letter)
        && part.ends_with(letter)
        && !part.contains("..")
}

/// Returns true if `part` is a valid name of a topic without its namespace: a name that Kafka
/// accepts, or the name of a Topic resource, which may be four characters longer.
pub fn is_topic_part(part: &str) -> bool {
    let is_kafka = (1..=KAFKA_CHARS_MAX).contains(&part.len())
        && part.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-'))
        && !matches!(part, "." | "..");
    is_kafka || is_part(part)
}

/// As [`full_name`], for a topic.
pub fn full_topic_name(name: &str) -> Result<String, String> {
    full_topic_name_in(NAMESPACE_DEFAULT, name)
}

/// As [`full_name_in`], for a topic.
pub fn full_topic_name_in(namespace: &str, name: &str) -> Result<String, String> {
    let (namespace, short) = name.split_once('/').unwrap_or((namespace, name));
    if !is_part(namespace) {
        Err(refusal_by(&format!("namespace {RULE}"), name))
    } else if !is_topic_part(short) {
        Err(refusal_by(TOPIC_RULE, name))
    } else {
        Ok(format!("{namespace}/{short}"))
    }
}

/// Validates `name` and returns it with its namespace. The error describes the syntax of names.
pub fn full_name(name: &str) -> Result<String, String> {
    full_name_in(NAMESPACE_DEFAULT, name)
}

/// As [`full_name`], with another namespace for a name without one.
pub fn full_name_in(namespace: &str, name: &str) -> Result<String, String> {
    let (namespace, short) = name.split_once('/').unwrap_or((namespace, name));
    if is_part(namespace) && is_part(short) {
        Ok(format!("{namespace}/{short}"))
    } else {
        Err(refusal(name))
    }
}

/// Returns the error message for an invalid name.
pub fn refusal(name: &str) -> String {
    refusal_by(RULE, name)
}

fn refusal_by(rule: &str, name: &str) -> String {
    let shown: String = name.chars().take(60).flat_map(char::escape_default).collect();
    format!("'{shown}' is not a valid name: {rule}")
}

#[cfg(test)]
mod tests {
    use super::{full_name, full_topic_name};

    #[test]
    fn names_get_their_namespace_and_invalid_ones_are_refused() {
        assert_eq!(full_name("orders").unwrap(), "default/orders");
        assert_eq!(full_name("shop/orders.v1").unwrap(), "shop/orders.v1");
        let long = "x".repeat(300);
        for bad in
            ["", "../x", "a/../b", "a\0b", "A", "a/b/c", "-a", "a-", "a..b", &long, "/", "a/"]
        {
            assert!(full_name(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_topic_has_a_name_of_kafka_or_of_a_resource() {
        for good in ["Orders_V1", "__a", "-", "a..b", "...", &"X".repeat(249), &"x".repeat(253)] {
            assert_eq!(full_topic_name(good), Ok(format!("default/{good}")));
        }
        let (kafka, resource) = ("X".repeat(250), "x".repeat(254));
        for bad in ["", ".", "..", "a/..", "a b", "é", "a.*", "A/b", "a/b/c", &kafka, &resource] {
            assert!(full_topic_name(bad).is_err(), "{bad:?}");
        }
    }
}
