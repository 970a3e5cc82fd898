//! The consumer group that a subscription adopts.

/// A consumer group of Kafka's clients that a subscription has adopted. Its offsets in the topics
/// of the subscription do not expire.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AdoptedGroup {
    /// Name of the group in the namespace of the subscription; empty for the subscription's own.
    #[prost(string, tag = "1")]
    pub id: String,
    /// Whether retention keeps the records that the group has not committed.
    #[prost(bool, tag = "2")]
    pub holds_retention: bool,
}

impl AdoptedGroup {
    /// Returns the full name of the group, given that of its subscription.
    pub fn name(&self, subscription: &str) -> String {
        match subscription.split_once('/') {
            Some((namespace, _)) if !self.id.is_empty() => format!("{namespace}/{}", self.id),
            _ => subscription.to_owned(),
        }
    }
}
