//! The client's view of the cluster: brokers, topics and leaders.

use crate::error::Error;
use weir_proto::v1;

/// The latest metadata that the client received.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// Answer of a broker.
    pub metadata: v1::GetMetadataResponse,
}

impl Cluster {
    /// Returns `namespace/name`. A name without a namespace is in that of the caller, or in
    /// `default` before a broker has answered.
    pub fn full_name(&self, name: &str) -> String {
        match self.metadata.namespace.as_str() {
            _ if name.contains('/') => name.to_owned(),
            "" => format!("{}/{name}", weir_proto::names::NAMESPACE_DEFAULT),
            namespace => format!("{namespace}/{name}"),
        }
    }

    /// Returns a subscription by name, with or without its namespace.
    pub fn subscription(&self, name: &str) -> Option<&v1::Subscription> {
        let full = self.full_name(name);
        self.metadata.subscriptions.iter().find(|s| s.name == full)
    }

    /// Returns a topic by name, with or without its namespace.
    pub fn topic(&self, name: &str) -> Option<&v1::Topic> {
        let full = self.full_name(name);
        self.metadata.topics.iter().find(|t| t.name == full)
    }

    /// Returns the address of a partition's leader, if it is known.
    pub fn leader(&self, topic: &str, partition: u32) -> Option<String> {
        self.address(self.topic(topic)?.partitions.get(partition as usize)?.leader)
    }

    /// Returns the address at which a broker serves clients, or `None` if the broker is unknown or
    /// has not announced its address yet.
    pub fn address(&self, broker: u64) -> Option<String> {
        let found = self.metadata.brokers.iter().find(|b| b.id == broker);
        found.map(|b| b.client_address.clone()).filter(|a| !a.is_empty())
    }

    /// Returns the id of the broker that serves clients at an address.
    pub(crate) fn broker_at(&self, address: &str) -> Option<u64> {
        self.metadata.brokers.iter().find(|b| b.client_address == address).map(|b| b.id)
    }

    /// Returns the address of a random replica of a topic in a zone.
    pub(crate) fn random_replica_in(&self, zone: &str, topic: &str) -> Option<String> {
        let in_zone = self.metadata.brokers.iter().filter(|broker| broker.rack == zone);
        let in_zone: Vec<u64> = in_zone.map(|broker| broker.id).collect();

        let replicas = self.topic(topic)?.partitions.iter().flat_map(|found| &found.replicas);
        let near: Vec<u64> = replicas.copied().filter(|id| in_zone.contains(id)).collect();
        self.address(fastrand::choice(near)?)
    }

    /// Returns true if a broker has answered.
    pub(crate) fn is_known(&self) -> bool {
        !self.metadata.brokers.is_empty()
    }

    /// Returns the address of the broker that sent this metadata.
    pub(crate) fn answered_by(&self) -> Option<String> {
        self.address(self.metadata.answered_by)
    }
}

/// Refuses a partition that a topic does not have, with `NO_PARTITION` as a broker would.
pub fn check_partition(topic: &v1::Topic, partition: u32) -> Result<(), Error> {
    let count = topic.partitions.len();
    if (partition as usize) < count {
        return Ok(());
    }

    let text = weir_proto::names::no_partition(&topic.name, count, partition);
    Err(Error::missing("NO_PARTITION", text))
}

/// Returns true if an answer is older than the known metadata of the same cluster. The version of
/// an old copy says nothing, because its broker may have served alone.
pub(crate) fn is_older(answer: &v1::GetMetadataResponse, known: &v1::GetMetadataResponse) -> bool {
    answer.cluster_id == known.cluster_id && answer.version < known.version && !is_old_copy(known)
}

/// Returns true for the answer of a broker whose volume was rolled back.
pub(crate) fn is_old_copy(answer: &v1::GetMetadataResponse) -> bool {
    answer.rolled_back_brokers.contains(&answer.answered_by)
}

/// Completes the answer to a caller without any grant, which names the cluster but no broker. With
/// the address that has answered, the client can ask which grant it lacks.
pub(crate) fn with_known_broker(
    mut answer: v1::GetMetadataResponse,
    address: &str,
) -> v1::GetMetadataResponse {
    if answer.brokers.is_empty() && !answer.cluster_id.is_empty() && answer.answered_by == 0 {
        answer.brokers.push(v1::Broker {
            client_address: address.to_owned(),
            phase: "active".to_owned(),
            ..Default::default()
        });
    }
    answer
}
