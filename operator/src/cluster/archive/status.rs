//! Derives `status.archive` and the condition `Archiving`.

use crate::cluster::seen::Seen;
use crate::conditions::ConditionUpdate;
use crate::reason::{Blocked, Reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use weir_crds::StreamCluster;
use weir_crds::cluster::archive::{ArchivePoint, ArchiveStatus};
use weir_proto::v1::{self, ArchiveRole, ArchiveState};

pub(in crate::cluster) const CONDITION: &str = "Archiving";

/// Each write of the status reconciles the cluster and its resources again. Points and the figures
/// in a message change all the time, so they are written at this interval.
const REFRESH_SECONDS: i64 = 60;

/// Returns the status and the condition. `obstacle` is a fault that only the operator knows.
pub(in crate::cluster) fn report(
    cluster: &StreamCluster,
    seen: &Seen,
    obstacle: Option<Blocked>,
    now: Timestamp,
) -> (Option<ArchiveStatus>, Option<ConditionUpdate>) {
    let Some(wanted) = &cluster.spec.archive else { return (None, None) };
    let is_wanted = |url: &str| url.trim_end_matches('/') == wanted.url.trim_end_matches('/');
    let reported = seen.snapshot.as_ref().and_then(|snapshot| snapshot.metadata.archive.as_ref());
    let known = reported.and_then(|reported| Some((reported, reason(reported.state())?)));
    let known = known.filter(|(reported, _)| is_wanted(&reported.url));

    let mut condition = match (obstacle, known) {
        (Some(Blocked { reason, message }), _) => {
            ConditionUpdate::new(CONDITION, false, reason, message)
        }
        (None, Some((reported, reason))) => {
            ConditionUpdate::new(CONDITION, reason == Reason::Current, reason, &reported.message)
        }
        (None, None) => {
            let text = "the brokers have not reported this archive; they begin once all pods have \
                        its credentials";
            ConditionUpdate::unknown(CONDITION, Reason::NotReported, text)
        }
    };

    let before = cluster.status.as_ref();
    let old_status = before.and_then(|status| status.archive.clone());
    let old_id = before.and_then(|status| status.cluster_id.as_ref());
    let new_id = seen.snapshot.as_ref().map(|snapshot| &snapshot.metadata.cluster_id);
    let is_same_cluster = old_id.zip(new_id).is_none_or(|(old, new)| old == new);
    let old_status = old_status.filter(|status| is_same_cluster && is_wanted(&status.url));
    let Some((reported, _)) = known else { return (old_status, Some(condition)) };

    let new_status = ArchiveStatus {
        url: reported.url.clone(),
        role: role(reported.role()).map(str::to_owned),
        source_cluster_id: Some(reported.source_cluster_id.clone()).filter(|id| !id.is_empty()),
        is_final: reported.is_final,
        newest: reported.newest.as_ref().map(point),
        newest_exact: reported.newest_exact.as_ref().map(point),
        recovered_point: reported.recovery.and_then(|at| Some(at.point?.number as i64)),
        measured_at: time(now.as_second()),
    };

    let mut old_conditions = before.into_iter().flat_map(|status| &status.conditions);
    let unchanged = old_conditions.find(|old| {
        old.type_ == CONDITION
            && old.reason == condition.reason.name()
            && old.observed_generation == cluster.metadata.generation
    });
    if let (Some(old), Some(status)) = (unchanged, old_status)
        && differ_only_in_points(&status, &new_status)
        && (0..REFRESH_SECONDS).contains(&(now.as_second() - status.measured_at.0.as_second()))
    {
        condition.message.clone_from(&old.message);
        return (Some(status), Some(condition));
    }
    (Some(new_status), Some(condition))
}

fn differ_only_in_points(old: &ArchiveStatus, new: &ArchiveStatus) -> bool {
    old.role == new.role
        && old.source_cluster_id == new.source_cluster_id
        && old.is_final == new.is_final
        && old.recovered_point == new.recovered_point
}

fn role(role: ArchiveRole) -> Option<&'static str> {
    match role {
        ArchiveRole::Unspecified => None,
        ArchiveRole::Primary => Some("Primary"),
        ArchiveRole::Standby => Some("Standby"),
        ArchiveRole::Demoted => Some("Demoted"),
        ArchiveRole::Fenced => Some("Fenced"),
    }
}

fn reason(state: ArchiveState) -> Option<Reason> {
    Some(match state {
        ArchiveState::Unspecified => return None,
        ArchiveState::Current => Reason::Current,
        ArchiveState::Behind => Reason::Behind,
        ArchiveState::Inexact => Reason::Inexact,
        ArchiveState::BucketUnreachable => Reason::BucketUnreachable,
        ArchiveState::BucketUnsuitable => Reason::BucketUnsuitable,
        ArchiveState::ArchiveInUse => Reason::ArchiveInUse,
        ArchiveState::Fenced => Reason::Fenced,
        ArchiveState::PromotionRefused => Reason::PromotionRefused,
        ArchiveState::SourceNotFenced => Reason::SourceNotFenced,
    })
}

fn point(point: &v1::ArchivePoint) -> ArchivePoint {
    ArchivePoint { number: point.number as i64, time: time((point.time_ms / 1_000) as i64) }
}

fn time(second: i64) -> Time {
    Time(Timestamp::from_second(second).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::brokers::ClusterSnapshot;
    use crate::cluster::build::tests::spec;
    use crate::conditions::merge;

    /// Writes the status for a report whose point and message are those of this second. Returns the
    /// condition and the number of the point.
    fn shown(cluster: &mut StreamCluster, second: i64, state: ArchiveState) -> String {
        let reported = v1::ArchiveStatus {
            url: "s3://a".into(),
            state: state.into(),
            message: format!("at {second}"),
            newest: Some(v1::ArchivePoint { number: second as u64, time_ms: 0 }),
            ..Default::default()
        };
        write(cluster, second, reported)
    }

    fn write(cluster: &mut StreamCluster, second: i64, reported: v1::ArchiveStatus) -> String {
        let mut snapshot = ClusterSnapshot::default();
        snapshot.metadata.archive = Some(reported);
        let seen = Seen { snapshot: Some(snapshot.into()), ..Default::default() };
        let now = time(second).0;
        let (archive, condition) = report(cluster, &seen, None, now);

        let status = cluster.status.get_or_insert_default();
        status.conditions = merge(&status.conditions, Vec::from_iter(condition), None, now);
        status.archive = archive;
        let number = status.archive.as_ref().and_then(|a| Some(a.newest.as_ref()?.number));
        let condition = &status.conditions[0];
        format!("{} {} {number:?} {}", condition.status, condition.reason, condition.message)
    }

    #[test]
    fn a_new_reason_is_written_at_once_and_new_figures_each_minute() {
        let mut cluster = StreamCluster::new("default", spec("archive: {url: 's3://a/'}"));
        for (second, state, expected) in [
            (0, ArchiveState::Current, "True Current Some(0) at 0"),
            (59, ArchiveState::Current, "True Current Some(0) at 0"),
            (60, ArchiveState::Current, "True Current Some(60) at 60"),
            (61, ArchiveState::BucketUnreachable, "False BucketUnreachable Some(61) at 61"),
            (62, ArchiveState::BucketUnreachable, "False BucketUnreachable Some(61) at 61"),
            (63, ArchiveState::Unspecified, "Unknown NotReported Some(61)"),
        ] {
            let shown = shown(&mut cluster, second, state);
            assert!(shown.starts_with(expected), "{shown}");
        }
    }

    #[test]
    fn a_new_role_and_a_final_point_are_written_at_once() {
        let mut cluster = StreamCluster::new("default", spec("archive: {url: 's3://a'}"));
        for (role, is_final, expected) in [
            (ArchiveRole::Primary, false, "Primary"),
            (ArchiveRole::Demoted, false, "Demoted"),
            (ArchiveRole::Demoted, true, "Demoted"),
        ] {
            let reported = v1::ArchiveStatus {
                url: "s3://a".into(),
                state: ArchiveState::Current.into(),
                role: role.into(),
                is_final,
                ..Default::default()
            };
            write(&mut cluster, 0, reported);

            let status = cluster.status.clone().unwrap().archive.unwrap();
            assert_eq!((status.role.as_deref(), status.is_final), (Some(expected), is_final));
        }
    }

    #[test]
    fn the_points_of_a_lost_cluster_are_not_shown_for_its_successor() {
        let mut cluster = StreamCluster::new("default", spec("archive: {url: 's3://a'}"));
        shown(&mut cluster, 0, ArchiveState::Current);
        cluster.status.as_mut().unwrap().cluster_id = Some("lost".into());
        let shown = shown(&mut cluster, 1, ArchiveState::Unspecified);
        assert!(shown.starts_with("Unknown NotReported None"), "{shown}");
    }

    #[test]
    fn the_report_of_an_earlier_url_does_not_count() {
        let mut cluster = StreamCluster::new("default", spec("archive: {url: 's3://a'}"));
        shown(&mut cluster, 0, ArchiveState::Current);
        cluster.spec = spec("archive: {url: 's3://b'}");
        let shown = shown(&mut cluster, 1, ArchiveState::Current);
        assert!(shown.starts_with("Unknown NotReported None"), "{shown}");
    }
}
