//! Decides whether a cluster accepts changes of topics, subscriptions, exchanges and queue policies.

use crate::brokers::ClusterSnapshot;
use crate::conditions::last_known;
use crate::reason::{Blocked, Reason};
use kube::ResourceExt as _;
use weir_crds::StreamCluster;
use weir_proto::v1::{self, ArchiveRole, ArchiveState};

/// Checks that a cluster is a primary.
pub(crate) fn check_primary(
    cluster: &StreamCluster,
    snapshot: &ClusterSnapshot,
) -> Result<(), Blocked> {
    let archive = snapshot.metadata.archive.as_ref();
    let state = match archive.map(v1::ArchiveStatus::role).unwrap_or_default() {
        ArchiveRole::Standby => "is a standby; this resource is applied after its promotion",
        ArchiveRole::Demoted => "is demoted, and accepts no changes",
        ArchiveRole::Fenced => "is fenced, because another cluster has replaced it",
        _ if cluster.spec.standby.is_some() && !is_past_standby(snapshot) => {
            "has spec.standby, and is not promoted yet; see its condition Archiving"
        }
        _ if may_have_foreign_archive(cluster, snapshot) => {
            "is empty, and may have to continue from the archive of another cluster; see its \
             condition Archiving"
        }
        ArchiveRole::Primary | ArchiveRole::Unspecified => return Ok(()),
    };

    let namespace = cluster.namespace().unwrap_or_default();
    let message = format!("StreamCluster {namespace}/{} {state}", cluster.name_any());
    Err(Blocked { reason: Reason::ClusterStandby, message })
}

/// Returns true if a cluster without topics has found another cluster's archive at its URL, or has
/// not looked yet. That happens when a lost cluster is installed again with the same values.
fn may_have_foreign_archive(cluster: &StreamCluster, snapshot: &ClusterSnapshot) -> bool {
    if cluster.spec.archive.is_none() || is_past_standby(snapshot) {
        return false;
    }

    let conditions = cluster.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let has_point = snapshot.metadata.archive.as_ref().is_some_and(|at| at.newest.is_some());
    match last_known(conditions, "Archiving").map(|condition| condition.reason) {
        Some(Reason::ArchiveInUse) => true,
        Some(Reason::NotReported | Reason::Behind) => !has_point,
        _ => false,
    }
}

/// Returns false while the brokers may not know yet that they are a standby. One topic would keep
/// them from ever becoming one.
fn is_past_standby(snapshot: &ClusterSnapshot) -> bool {
    let v1::GetMetadataResponse { archive, topics, .. } = &snapshot.metadata;
    let writes_points = archive.as_ref().is_some_and(|archive| {
        matches!(archive.state(), ArchiveState::Current | ArchiveState::SourceNotFenced)
    });
    writes_points || topics.iter().any(|topic| !topic.internal)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepts(spec: &str, archive: Option<(ArchiveRole, ArchiveState)>, topics: usize) -> bool {
        let cluster = StreamCluster::new("default", serde_yaml_ng::from_str(spec).unwrap());
        let mut snapshot = ClusterSnapshot::default();
        snapshot.metadata.topics = vec![v1::Topic::default(); topics];
        snapshot.metadata.archive = archive.map(|(role, state)| v1::ArchiveStatus {
            role: role.into(),
            state: state.into(),
            ..Default::default()
        });
        check_primary(&cluster, &snapshot).is_ok()
    }

    #[test]
    fn only_a_primary_accepts_changes() {
        assert!(accepts("{}", None, 0));
        assert!(accepts("{}", Some((ArchiveRole::Primary, ArchiveState::BucketUnreachable)), 0));
        for role in [ArchiveRole::Standby, ArchiveRole::Demoted, ArchiveRole::Fenced] {
            assert!(!accepts("{}", Some((role, ArchiveState::Current)), 1));
        }
    }

    #[test]
    fn an_empty_cluster_gets_no_topic_until_it_knows_that_the_archive_is_no_other_clusters() {
        use crate::conditions::{ConditionUpdate, merge};
        let accepts = |reason, topics| {
            let spec = serde_yaml_ng::from_str("archive: {url: 's3://a'}").unwrap();
            let mut cluster = StreamCluster::new("default", spec);
            let update = ConditionUpdate::new("Archiving", false, reason, "");
            let conditions = merge(&[], vec![update], None, Default::default());
            cluster.status.get_or_insert_default().conditions = conditions;

            let mut snapshot = ClusterSnapshot::default();
            snapshot.metadata.topics = vec![v1::Topic::default(); topics];
            check_primary(&cluster, &snapshot).is_ok()
        };

        for reason in [Reason::NotReported, Reason::Behind, Reason::ArchiveInUse] {
            assert!(!accepts(reason, 0) && accepts(reason, 1), "{reason:?}");
        }
        assert!(accepts(Reason::BucketUnreachable, 0) && accepts(Reason::SecretNotFound, 0));
    }

    #[test]
    fn a_cluster_that_is_to_become_a_standby_gets_no_topic() {
        let primary = |state| Some((ArchiveRole::Primary, state));
        assert!(!accepts("standby: {}", None, 0));
        assert!(!accepts("standby: {}", primary(ArchiveState::ArchiveInUse), 0));

        assert!(accepts("standby: {}", primary(ArchiveState::Current), 0));
        assert!(accepts("standby: {}", primary(ArchiveState::PromotionRefused), 1));
    }
}
