//! The names that the metadata can hold. Replicas of all versions must refuse the same commands, so
//! these rules change only with a feature level. They accept more than [`syntax`](crate::syntax):
//! `-a` and `a..b` pass for DNS names, and `..` for the name of a topic.

use crate::name;

/// Length of a DNS name, such as that of a namespace or a resource, in characters.
pub const CHARS_MAX: usize = 253;

/// Returns true if a text has the length and the characters of a DNS name, in any order.
pub fn has_dns_characters(text: &str) -> bool {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
    (1..=CHARS_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// Returns true if a text can be the full name of a policy or a user.
pub fn is_full_dns_name(text: &str) -> bool {
    without_namespace(text).is_some_and(has_dns_characters)
}

/// Returns true if a text can be the full name of a topic or a subscription.
pub fn is_full_name(text: &str) -> bool {
    without_namespace(text).is_some_and(name::is_valid)
}

fn without_namespace(text: &str) -> Option<&str> {
    let (namespace, name) = text.split_once('/')?;
    has_dns_characters(namespace).then_some(name)
}
