//! Names of internal objects: topics and subscriptions that brokers create for themselves. They
//! have their own namespace, in which no client may create, change, delete, subscribe or publish. A
//! name contains the id of the object it belongs to. So its length does not depend on the name of
//! that object, and a re-created object does not find internal objects of its predecessor.
//!
//! Data of builds before 0.1.0 has internal objects under legacy names, in the namespace of the
//! object that they belong to. They are never renamed: all versions must apply commands to the same
//! state. Only lookups outside of commands know them, and `legacy.rs`.

/// Namespace of all internal objects.
pub const INTERNAL_NAMESPACE: &str = "weir-system";

/// Topic whose partitions are the coordinators of consumer groups. It has no records.
pub const COORDINATORS: &str = "weir-system/coordinators";

/// Returns true if a full name, `namespace/name`, is that of an internal object.
pub fn is_internal(full_name: &str) -> bool {
    full_name.strip_prefix(INTERNAL_NAMESPACE).is_some_and(|rest| rest.starts_with('/'))
}

/// Topic for the scheduled messages of a topic, and its subscription.
pub fn scheduled(topic_id: u64) -> String {
    format!("{INTERNAL_NAMESPACE}/scheduled-{topic_id}")
}

/// Subscription that records which dead letters of a subscription in a topic were redriven.
pub fn redrive(subscription_id: u64, topic_id: u64) -> String {
    format!("{INTERNAL_NAMESPACE}/redrive-{subscription_id}-{topic_id}")
}

/// Subscription that holds a snapshot of another one. `snapshot` is the name of the snapshot.
pub fn snapshot(subscription_id: u64, snapshot: &str) -> String {
    format!("{INTERNAL_NAMESPACE}/snapshot-{subscription_id}-{snapshot}")
}

/// Topic in which a restore stages the records of its topic with a number.
pub fn staged(restore: u64, number: u32) -> String {
    format!("{INTERNAL_NAMESPACE}/restore-{restore}-{number}")
}

/// Topic for the scheduled messages of a staged topic.
pub fn staged_schedule(staged: &str) -> String {
    format!("{staged}-scheduled")
}

/// Legacy name of the topic for the scheduled messages of a topic, and of its subscription.
pub fn legacy_scheduled(topic: &str) -> String {
    format!("{topic}.scheduled")
}

/// Legacy name of a snapshot. No other name has an `@`.
pub fn legacy_snapshot(subscription: &str, snapshot: &str) -> String {
    format!("{subscription}@{snapshot}")
}

/// Returns false if a full name cannot be that of an internal object, whatever the metadata holds.
pub fn may_be_internal(full_name: &str) -> bool {
    is_internal(full_name) || full_name.ends_with(".scheduled") || full_name.contains('@')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pattern;

    #[test]
    fn internal_names_are_short_and_match_no_pattern_of_another_namespace() {
        for name in [scheduled(u64::MAX), redrive(7, u64::MAX), snapshot(7, "before-upgrade")] {
            assert!(is_internal(&name) && name.len() < 64, "{name}");
            for words in ["#", "*", "#.#"] {
                assert!(
                    !pattern::matches_topic(&format!("default/{words}"), &name),
                    "{words} {name}"
                );
            }
        }
        for user in [
            "default/jobs.scheduled",
            "default/mail.redrive",
            "weir-systems/x",
            "weir/weir-system",
            "weir-system",
        ] {
            assert!(!is_internal(user), "{user}");
        }
    }
}
