//! Decides whether a cluster accepts changes of topics, subscriptions, exchanges and queue policies.

use crate::brokers::ClusterSnapshot;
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
        ArchiveRole::Primary | ArchiveRole::Unspecified => return Ok(()),
    };

    let namespace = cluster.namespace().unwrap_or_default();
    let message = format!("StreamCluster {namespace}/{} {state}", cluster.name_any());
    Err(Blocked { reason: Reason::ClusterStandby, message })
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
    fn a_cluster_that_is_to_become_a_standby_gets_no_topic() {
        let primary = |state| Some((ArchiveRole::Primary, state));
        assert!(!accepts("standby: {}", None, 0));
        assert!(!accepts("standby: {}", primary(ArchiveState::ArchiveInUse), 0));

        assert!(accepts("standby: {}", primary(ArchiveState::Current), 0));
        assert!(accepts("standby: {}", primary(ArchiveState::PromotionRefused), 1));
    }
}
