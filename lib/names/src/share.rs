//! Names of the subscriptions of Kafka's share groups: `namespace/GROUP:share-group:TOPIC`. The name
//! alone ties a subscription to its group, so backups and manifests need no further field. All
//! arguments are full names.

use crate::name::BYTES_MAX;
use fnv::FnvHasher;
use std::hash::Hasher as _;

/// What stands between the group and the topic. Kafka's topics have no colon.
pub const SEPARATOR: &str = ":share-group:";
/// Limit of the name of a share group in bytes. It leaves room for the hash of a topic.
pub const GROUP_BYTES_MAX: usize = 200;

fn short(full_name: &str) -> &str {
    full_name.split_once('/').map_or(full_name, |(_, name)| name)
}

/// Returns true if a group can be a share group.
pub fn is_group(group: &str) -> bool {
    short(group).len() <= GROUP_BYTES_MAX && !group.contains(SEPARATOR)
}

/// Returns the subscription with which a group reads a topic of its namespace.
pub fn subscription(group: &str, topic: &str) -> String {
    let whole = [group, SEPARATOR, short(topic)].concat();
    if short(&whole).len() <= BYTES_MAX {
        return whole;
    }

    // The name is stored, so the hash never changes.
    let mut hasher = FnvHasher::default();
    hasher.write(short(topic).as_bytes());
    format!("{group}{SEPARATOR}~{:016x}", hasher.finish())
}

/// Returns the share group to which a subscription belongs.
pub fn group_of(subscription: &str) -> Option<&str> {
    subscription[..=subscription.rfind(':')?].strip_suffix(SEPARATOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_has_a_valid_name_that_leads_back_to_its_group() {
        let long = |bytes| format!("n/{}", "x".repeat(bytes));
        for group in ["n/g", "n/g:", "n/g:share-group", &long(GROUP_BYTES_MAX)] {
            assert!(is_group(group));
            for topic in ["n/t", "n/share-group", &long(249)] {
                let name = subscription(group, topic);
                assert!(crate::stored::is_full_name(&name), "{name}");
                assert_eq!(group_of(&name), Some(group));
            }
        }

        assert_eq!(subscription("n/g", "n/t"), "n/g:share-group:t");
        assert_eq!(subscription("n/g", &long(249)), "n/g:share-group:~165fb350e336bd67");
        assert_eq!(group_of("n/g:t"), None);
        assert!(!is_group("n/g:share-group:t") && !is_group(&long(GROUP_BYTES_MAX + 1)));
    }
}
