//! Waits until a cluster has all its replicas. A leader may be killed only then: otherwise the
//! benchmark would measure how a replica is rebuilt. [`Whole`] is the proof, and nothing outside of
//! this module can create one.

use std::collections::HashMap;
use std::time::Duration;
use weir_client::proto as v1;
use weir_harness::try_eventually_blocking;

/// Proof that every partition and the metadata group had all their replicas, in sync.
pub(crate) struct Whole(());

impl Whole {
    /// Waits until `lacking` returns no group, for at most `within`.
    pub(crate) fn wait(
        within: Duration,
        mut lacking: impl FnMut() -> anyhow::Result<Option<v1::Partition>>,
    ) -> anyhow::Result<Self> {
        try_eventually_blocking(within, || match lacking()? {
            Some(group) => anyhow::bail!("a replica is not in sync: {group:?}"),
            None => Ok(Self(())),
        })
    }
}

/// Returns a partition, or the metadata group, that lacks an in-sync replica or whose replicas are
/// changing. `statuses` are those that the leaders report.
pub(crate) fn lacking(
    metadata: &v1::GetMetadataResponse,
    statuses: &[v1::PartitionStatus],
) -> Option<v1::Partition> {
    let statuses: HashMap<u64, _> = statuses.iter().map(|status| (status.group, status)).collect();
    let in_sync = |group: &v1::Partition| {
        let replicas = statuses.get(&group.group).into_iter().flat_map(|s| &s.replicas);
        replicas.filter(|r| r.in_sync && r.voter).count()
    };
    let is_whole = |group: &v1::Partition| {
        group.settled && !group.replicas.is_empty() && in_sync(group) == group.replicas.len()
    };
    let partitions = metadata.topics.iter().flat_map(|t| &t.partitions);
    partitions.chain(&metadata.metadata_group).find(|group| !is_whole(group)).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const METADATA: u64 = 0;
    const PARTITION: u64 = 5;

    fn cluster() -> (v1::GetMetadataResponse, Vec<v1::PartitionStatus>) {
        let group = |group| v1::Partition {
            group,
            replicas: vec![1, 2, 3],
            settled: true,
            ..Default::default()
        };
        let replica =
            |broker| v1::ReplicaStatus { broker, in_sync: true, voter: true, ..Default::default() };
        let status = |group| v1::PartitionStatus {
            group,
            replicas: (1..=3).map(replica).collect(),
            ..Default::default()
        };
        let topic = v1::Topic { partitions: vec![group(PARTITION)], ..Default::default() };
        let metadata = v1::GetMetadataResponse {
            topics: vec![topic],
            metadata_group: Some(group(METADATA)),
            ..Default::default()
        };
        (metadata, vec![status(METADATA), status(PARTITION)])
    }

    #[test]
    fn a_cluster_is_whole_once_all_replicas_of_partitions_and_metadata_are_in_sync() {
        let (metadata, statuses) = cluster();
        assert_eq!(lacking(&metadata, &statuses), None);
        for (at, group) in [METADATA, PARTITION].into_iter().enumerate() {
            let found = |statuses: &[v1::PartitionStatus]| lacking(&metadata, statuses).unwrap();
            let (mut behind, mut learns, mut silent) =
                (statuses.clone(), statuses.clone(), statuses.clone());
            behind[at].replicas[2].in_sync = false;
            learns[at].replicas[2].voter = false;
            silent.remove(at);
            for statuses in [behind, learns, silent] {
                assert_eq!(found(&statuses).group, group);
            }
        }
        let mut moving = metadata.clone();
        moving.metadata_group.as_mut().unwrap().settled = false;
        assert_eq!(lacking(&moving, &statuses).unwrap().group, METADATA);
    }

    // `Weir::failover` kills a leader, and takes this proof.
    #[test]
    fn nothing_is_killed_before_the_cluster_is_whole() {
        let mut answers = vec![None, Some(v1::Partition::default())];
        let whole = Whole::wait(Duration::MAX, || Ok(answers.pop().unwrap()));
        assert!(whole.is_ok() && answers.is_empty());
        let late = Whole::wait(Duration::ZERO, || Ok(Some(v1::Partition::default())));
        assert!(late.is_err());
        assert!(Whole::wait(Duration::ZERO, || anyhow::bail!("no broker answers")).is_err());
    }
}
