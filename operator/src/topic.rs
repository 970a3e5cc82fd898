//! The resource kind Topic, see [`Declared`].

use crate::brokers::{BrokerError, ClusterSnapshot};
use crate::cluster::status::human_bytes;
use crate::conditions::ConditionUpdate;
use crate::declared::{Applied, Declared, Existing, Lookup, Named, Owner};
use crate::locate::Blocked;
use crate::reason::Reason;
use tonic::transport::Channel;
use weir_crds::cluster::TopicDefaults;
use weir_crds::{
    ClusterRef, DeletionPolicy, StreamCluster, Topic, TopicPartitionStatus, TopicStatus,
};
use weir_proto::v1::admin_client::AdminClient;
use weir_proto::{levels, v1};

/// Partitions that a status lists.
const LISTED_MAX: usize = 100;

impl Declared for Topic {
    type Spec = v1::TopicSpec;

    const FINALIZER: &'static str = "weir.dev/topic";

    fn level_needed(&self) -> u32 {
        if self.spec.has_local_limit() {
            return levels::ARCHIVE;
        }
        if self.spec.is_in_memory() || self.spec.until_acknowledged { levels::QUEUES } else { 0 }
    }

    fn object_name(&self) -> Option<String> {
        self.spec.topic_name.clone()
    }

    fn cluster_ref(&self) -> Option<&ClusterRef> {
        self.spec.cluster_ref.as_ref()
    }

    fn deletion_policy(&self) -> DeletionPolicy {
        self.spec.deletion_policy
    }

    /// If a default of the cluster is invalid, the message names its field in the StreamCluster.
    fn validate_in(&self, cluster: &StreamCluster) -> Result<Named<v1::TopicSpec>, Blocked> {
        let invalid = |message: String| Blocked { reason: Reason::Invalid, message };
        let TopicDefaults { replicas, retention } = cluster.spec.topic_defaults.clone();
        let used = TopicDefaults {
            replicas: replicas
                .filter(|_| self.spec.replicas.is_none() && !self.spec.is_in_memory()),
            retention: retention
                .filter(|_| self.spec.retention.is_none() && self.spec.has_retention()),
        };
        used.validate().map_err(|e| invalid(format!("the StreamCluster's {e}")))?;
        let mut complete = self.clone();
        complete.spec.replicas = complete.spec.replicas.or(used.replicas);
        complete.spec.retention = complete.spec.retention.or(used.retention.map(Into::into));
        let valid = complete.validate()?;
        Ok(Named { name: valid.name, spec: valid.spec })
    }

    async fn find(lookup: Lookup<'_>) -> Result<Option<Existing<Self::Spec>>, BrokerError> {
        let found = lookup.snapshot.metadata.topics.iter().find(|t| t.name == lookup.name);
        Ok(found.map(|t| Existing { spec: t.spec, owner_uid: t.owner_uid.clone() }))
    }

    async fn apply(
        to: Channel,
        Named { name, spec }: Named<v1::TopicSpec>,
        Owner { uid: owner_uid, generation }: Owner,
    ) -> Applied {
        let spec = Some(spec);
        AdminClient::new(to)
            .apply_topic(v1::ApplyTopicRequest { name, spec, owner_uid, generation })
            .await
    }

    async fn delete(to: Channel, request: v1::DeleteRequest) -> Applied {
        AdminClient::new(to).delete_topic(request).await
    }

    fn observe(
        &self,
        applied: &Named<v1::TopicSpec>,
        snapshot: &ClusterSnapshot,
        _: Option<u64>,
    ) -> (TopicStatus, Vec<ConditionUpdate>) {
        let found = snapshot.metadata.topics.iter().find(|t| t.name == applied.name);
        let partitions = found.map_or(&[][..], |t| &t.partitions);
        let leaderless = snapshot.leaderless(partitions);
        let behind = snapshot.shown_under_replicated(partitions);
        let name = |id: u64| snapshot.name(id).map(str::to_owned);
        let listed = partitions.iter().take(LISTED_MAX).map(|p| TopicPartitionStatus {
            partition: p.partition,
            leader: name(p.leader),
            in_sync: snapshot.shown_in_sync(p).into_iter().filter_map(name).collect(),
        });
        let sizes =
            partitions.iter().filter_map(|p| snapshot.statuses.get(&p.group)).map(|s| s.log_bytes);
        let status = TopicStatus {
            applied_partitions: Some(applied.spec.partitions),
            replicas: Some(applied.spec.replicas),
            leaderless: Some(leaderless as u32),
            under_replicated: Some(behind as u32),
            size: Some(human_bytes(sizes.sum())),
            partitions: listed.collect(),
            ..Default::default()
        };
        let ready = if partitions.len() < applied.spec.partitions as usize {
            ConditionUpdate::new("Ready", false, Reason::Creating, "partitions are being created")
        } else if leaderless > 0 {
            ConditionUpdate::leaderless(leaderless)
        } else {
            ConditionUpdate::serving(format!("publish to {}", applied.name))
        };
        let degraded = if behind > 0 {
            ConditionUpdate::new(
                "Degraded",
                true,
                Reason::UnderReplicated,
                format!("{behind} partitions lack a replica"),
            )
        } else {
            ConditionUpdate::new("Degraded", false, Reason::FullyReplicated, "")
        };
        (status, vec![ready, degraded])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_memory_topic_does_not_take_the_default_replicas() {
        let defaults = serde_yaml_ng::from_str("topicDefaults: {replicas: 3}").unwrap();
        let topic = Topic::new("a", serde_yaml_ng::from_str("durability: memory").unwrap());
        let valid = topic.validate_in(&StreamCluster::new("default", defaults));
        assert_eq!(valid.ok().map(|valid| valid.spec.replicas), Some(1));
    }

    #[test]
    fn a_local_limit_waits_for_the_feature_level_of_archives() {
        let level = |spec| Topic::new("a", serde_yaml_ng::from_str(spec).unwrap()).level_needed();
        assert_eq!(level("retention: {time: 1d}"), 0);
        assert_eq!(level("retention: {localTime: 2h}"), levels::ARCHIVE);
        assert_eq!(
            level("{retention: {localBytes: 1Gi}, untilAcknowledged: true}"),
            levels::ARCHIVE
        );
    }

    #[test]
    fn an_invalid_default_is_reported_with_its_field_in_the_cluster_and_only_if_it_is_used() {
        let defaults = "{topicDefaults: {retention: {time: 40000d}}}";
        let cluster = StreamCluster::new("default", serde_yaml_ng::from_str(defaults).unwrap());
        let refusal = |spec: &str| {
            let topic = Topic::new("orders", serde_yaml_ng::from_str(spec).unwrap());
            topic.validate_in(&cluster).err().map(|blocked| blocked.message)
        };
        let bounds = "retention.time: must be 1s to 36500d, not";
        let default = format!("the StreamCluster's spec.topicDefaults.{bounds} 40000d");
        assert_eq!(refusal("{partitions: 1}"), Some(default));
        assert_eq!(refusal("{retention: {time: 7d}}"), None);
        assert_eq!(refusal("{cleanup: {policy: compact}}"), None, "it takes no default");
        assert!(refusal("{cleanup: {policy: compact}, retention: {time: 7d}}").is_some());
        assert_eq!(refusal("{retention: {time: 50000d}}"), Some(format!("spec.{bounds} 50000d")));
    }
}
