//! Syntax of the names of topics, subscriptions, snapshots, brokers and hosts, as manifests, the
//! command line and listeners check it. It may change with the version, unlike [`stored`].

pub use crate::name::{BYTES_MAX, decode, encode, namespace, short_text};
pub use crate::stored::CHARS_MAX;
use crate::{is_pattern, is_well_formed, name, stored};
use std::net::IpAddr;

/// Namespace of a name without a namespace.
pub const NAMESPACE_DEFAULT: &str = "default";
/// Syntax of a DNS name, for error messages.
const RULE: &str =
    "names are a-z, 0-9, '-' and '.', begin and end with a letter or digit, at most 253 characters";
/// Syntax of the name of a topic, a subscription or a snapshot, for error messages.
const OBJECT_RULE: &str = "names have 1 to 255 bytes and are not '.' or '..'; write / % * # @ and \
    control characters, but no others, as %XX in upper case";

/// Returns true if `part` is a DNS name: 1 to 253 characters of `a-z`, `0-9`, `-` and `.`, with a
/// letter or digit at both ends, and no two dots in a row.
pub fn is_part(part: &str) -> bool {
    stored::has_dns_characters(part)
        && part.trim_matches(['-', '.']) == part
        && !part.contains("..")
}

/// Returns true if `text` is a DNS label: a DNS name of at most 63 characters, without a dot.
pub fn is_label(text: &str) -> bool {
    text.len() <= 63 && !text.contains('.') && is_part(text)
}

/// Parses a DNS name. The error describes its syntax.
pub fn part(text: &str) -> Result<String, String> {
    if is_part(text) { Ok(text.to_owned()) } else { Err(refusal(text)) }
}

/// Returns the namespace of one of RabbitMQ's virtual hosts, or none for `/`, which is the client's
/// own namespace. Letters become lower case, and spaces and punctuation other than dots become `-`
/// or are dropped at both ends. A valid namespace is therefore its own virtual host.
pub fn namespace_of_virtual_host(virtual_host: &str) -> Result<Option<String>, String> {
    if virtual_host == "/" {
        return Ok(None);
    }

    // Other alphabets are refused, because their names would all become the same dashes.
    let is_separator = |c: char| c == ' ' || (c.is_ascii_punctuation() && c != '.');
    let dashed = virtual_host.to_ascii_lowercase().replace(is_separator, "-");
    let namespace = dashed.trim_matches(['-', '.']);
    if !is_part(namespace) {
        return Err(format!(
            "virtual host '{}' maps to no namespace: use / or up to {CHARS_MAX} ASCII characters, \
             with a letter or digit and without two dots in a row",
            name::shown(virtual_host)
        ));
    }
    Ok(Some(namespace.to_owned()))
}

/// Validates the name of a topic, a subscription or a snapshot, without a namespace. `.` and `..`
/// are refused, because HTTP clients remove them from paths.
pub fn check_object(name: &str) -> Result<(), String> {
    let is_valid = name::is_valid(name) && !matches!(name, "." | "..");
    if is_valid { Ok(()) } else { Err(refusal_by(OBJECT_RULE, name)) }
}

/// Returns true if a text is the name of an object or a pattern of names, without a namespace.
pub fn is_object_or_pattern(text: &str) -> bool {
    (!is_pattern(text) || is_well_formed(text)) && check_object(&crate::instance(text)).is_ok()
}

/// Validates a prefix of transactional ids in a grant. It follows the rules for names, so it is not
/// empty and does not end within an escape.
pub fn check_id_prefix(prefix: &str) -> Result<(), String> {
    check_object(prefix).map_err(|_| {
        format!(
            "'{}' is not a prefix of transactional ids; write their beginning, such as billing-, \
             without a namespace or wildcards",
            name::shown(prefix)
        )
    })
}

/// Validates the name of a topic or a subscription, and returns it with its namespace. The error
/// describes the syntax of names.
pub fn full_name(name: &str) -> Result<String, String> {
    full_name_in(NAMESPACE_DEFAULT, name)
}

/// As [`full_name`], with another namespace for a name without one.
pub fn full_name_in(namespace: &str, name: &str) -> Result<String, String> {
    let (namespace, short) = name.split_once('/').unwrap_or((namespace, name));
    if !is_part(namespace) {
        return Err(refusal_by(&format!("namespace {RULE}"), namespace));
    }
    check_object(short).map(|()| format!("{namespace}/{short}"))
}

/// As [`full_name`], for a resource, a policy or a user, which have DNS names.
pub fn full_dns_name(name: &str) -> Result<String, String> {
    if name.splitn(2, '/').all(is_part) { full_name(name) } else { Err(refusal(name)) }
}

/// Returns the error message for an invalid DNS name.
pub fn refusal(name: &str) -> String {
    refusal_by(RULE, name)
}

fn refusal_by(rule: &str, name: &str) -> String {
    format!("'{}' is not a valid name: {rule}", name::shown(name))
}

/// Parses a host without a port: a name or an IP address.
pub fn host(text: &str) -> Result<String, String> {
    let bare = text.strip_prefix('[').and_then(|t| t.strip_suffix(']')).unwrap_or(text);
    let letter = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let is_label = |label: &str| {
        label.starts_with(letter)
            && label.ends_with(letter)
            && label.chars().all(|c| letter(c) || c == '-')
    };
    let mut labels = bare.strip_suffix('.').unwrap_or(bare).split('.');
    // if the last label has only digits, the host can only be an IP address
    let is_name = labels.clone().all(is_label)
        && labels.next_back().is_some_and(|last| last.contains(|c: char| !c.is_ascii_digit()));
    match bare.parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => {
            Err(format!("{ip} names no machine: use a host by which others reach this one"))
        }
        Ok(_) => Ok(bare.to_owned()),
        Err(_) if is_name && bare.len() <= CHARS_MAX => Ok(bare.to_owned()),
        Err(_) => {
            Err("use a host without a port, such as broker-0.example.com or 192.0.2.7".to_owned())
        }
    }
}

/// Returns the message for a partition number that a topic of `count` partitions lacks.
pub fn no_partition(topic: &str, count: usize, partition: u32) -> String {
    let valid = if count > 1 { format!("0 to {}", count - 1) } else { "0".to_owned() };
    format!("topic {topic} has no partition {partition}; use {valid}")
}

#[cfg(test)]
mod tests {
    use super::{full_dns_name, full_name, is_part, namespace_of_virtual_host};

    #[test]
    fn a_virtual_host_maps_to_a_namespace_that_resembles_it() {
        assert_eq!(namespace_of_virtual_host("/"), Ok(None));
        for (virtual_host, namespace) in
            [("/prod", "prod"), ("Prod", "prod"), ("my_app", "my-app"), ("/EU/a b.c/", "eu-a-b.c")]
        {
            assert_eq!(namespace_of_virtual_host(virtual_host), Ok(Some(namespace.to_owned())));
        }
        for bad in ["", "//", "_", "a..b", "заказы1", "a\n", &"x".repeat(254)] {
            assert!(namespace_of_virtual_host(bad).is_err(), "{bad:?}");
        }
    }

    proptest::proptest! {
        #[test]
        fn only_a_namespace_is_its_own_virtual_host(text in "[aB0_/.-]{0,5}") {
            let is_same = namespace_of_virtual_host(&text) == Ok(Some(text.clone()));
            proptest::prop_assert_eq!(is_same, is_part(&text));
        }
    }

    #[test]
    fn names_get_their_namespace_and_invalid_ones_are_refused() {
        assert_eq!(full_name("orders").unwrap(), "default/orders");
        assert_eq!(full_name("shop/orders.v1").unwrap(), "shop/orders.v1");
        let long = "x".repeat(300);
        for bad in
            ["", "../x", "a/../b", "a\0b", "A", "a/b/c", "-a", "a-", "a..b", &long, "/", "a/"]
        {
            assert!(full_dns_name(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_topic_or_a_subscription_has_any_text_as_its_name() {
        for good in ["Orders_V1", "-", "a..b", "...", "a b", "é", "%25DLQ%25g", &"X".repeat(255)] {
            assert_eq!(full_name(good), Ok(format!("default/{good}")));
        }
        for bad in ["", ".", "..", "a/..", "a@b", "a\n", "a.*", "A/b", "a/b/c", &"x".repeat(256)] {
            assert!(full_name(bad).is_err(), "{bad:?}");
        }
    }
}
