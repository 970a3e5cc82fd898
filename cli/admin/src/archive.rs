//! The state of a cluster's archive, for people and for scripts.

use crate::survey::Survey;
use crate::words::{age, time};
use serde::Serialize;
use weir_proto::v1::{self, ArchiveRole, ArchiveState};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveSummary<'a> {
    pub url: &'a str,
    #[serde(skip)]
    pub state: ArchiveState,
    /// The state as the condition `Archiving` names it.
    #[serde(rename = "state")]
    pub reason: &'static str,
    pub message: &'a str,
    newest: Option<Point>,
    newest_exact: Option<Point>,
    /// `None` if the controller has not reported it.
    pub role: Option<&'static str>,
    /// The value for `standby.replaces`.
    pub source_cluster_id: Option<&'a str>,
    #[serde(rename = "final")]
    is_final: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    recovery: Option<Recovery>,
    #[serde(skip)]
    taken_ms: u64,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
struct Recovery {
    point: Point,
    partitions: u32,
    recovered_partitions: u32,
}

impl Recovery {
    fn text(self) -> String {
        let Self { point: Point { number, time_ms }, partitions, recovered_partitions } = self;
        let when = if time_ms > 0 { format!(" of {}", time(time_ms)) } else { String::new() };
        format!("from point {number}{when}, {recovered_partitions} of {partitions} partitions")
    }
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
struct Point {
    number: u64,
    time_ms: u64,
}

fn reason(state: ArchiveState) -> &'static str {
    match state {
        ArchiveState::Unspecified => "NotReported",
        ArchiveState::Current => "Current",
        ArchiveState::Behind => "Behind",
        ArchiveState::Inexact => "Inexact",
        ArchiveState::BucketUnreachable => "BucketUnreachable",
        ArchiveState::BucketUnsuitable => "BucketUnsuitable",
        ArchiveState::ArchiveInUse => "ArchiveInUse",
        ArchiveState::Fenced => "Fenced",
        ArchiveState::PromotionRefused => "PromotionRefused",
        ArchiveState::SourceNotFenced => "SourceNotFenced",
    }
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

impl<'a> ArchiveSummary<'a> {
    /// Returns `None` if the cluster has no archive, or the caller may not see it.
    pub fn of(survey: &'a Survey) -> Option<Self> {
        let archive = survey.metadata.archive.as_ref()?;
        let point = |v1::ArchivePoint { number, time_ms }| Point { number, time_ms };
        Some(Self {
            url: &archive.url,
            state: archive.state(),
            reason: reason(archive.state()),
            message: &archive.message,
            newest: archive.newest.map(point),
            newest_exact: archive.newest_exact.map(point),
            role: role(archive.role()),
            source_cluster_id: Some(archive.source_cluster_id.as_str()).filter(|id| !id.is_empty()),
            is_final: archive.is_final,
            recovery: archive.recovery.map(|recovery| Recovery {
                point: point(recovery.point.unwrap_or_default()),
                partitions: recovery.partitions,
                recovered_partitions: recovery.recovered_partitions,
            }),
            taken_ms: survey.taken_ms,
        })
    }

    pub fn newest_text(&self) -> String {
        let point = self.point_text(self.newest);
        if self.is_final { format!("{point}, final") } else { point }
    }

    pub fn role_text(&self) -> String {
        match (self.role, self.source_cluster_id) {
            (Some("Standby"), Some(source)) => format!("Standby of cluster {source}"),
            (role, _) => role.unwrap_or("unknown").to_owned(),
        }
    }

    pub fn newest_exact_text(&self) -> String {
        self.point_text(self.newest_exact)
    }

    fn point_text(&self, point: Option<Point>) -> String {
        match point {
            Some(Point { number, time_ms }) => {
                format!("{number} ({} old)", age(self.taken_ms.saturating_sub(time_ms)))
            }
            None if self.state == ArchiveState::Unspecified => "unknown".to_owned(),
            None => "none".to_owned(),
        }
    }

    /// Returns the lines of `weir cluster status`.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!(
            "archive {}: {}, newest point {}, newest exact point {}",
            self.url,
            self.reason,
            self.newest_text(),
            self.newest_exact_text()
        )];
        if self.role.is_some_and(|role| role != "Primary") {
            lines.push(format!("  role: {}; clients are refused", self.role_text()));
        }
        lines.extend(self.recovery.map(|recovery| format!("  recovered: {}", recovery.text())));
        if !self.message.is_empty() {
            lines.push(format!("  {}", self.message));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn text_has_the_ages_of_points_and_json_their_times() {
        let mut survey = Survey { taken_ms: 9_000, ..Default::default() };
        assert!(ArchiveSummary::of(&survey).is_none());
        survey.metadata.archive = Some(v1::ArchiveStatus {
            url: "s3://a".into(),
            state: ArchiveState::Inexact.into(),
            message: "no leader".into(),
            newest: Some(v1::ArchivePoint { number: 7, time_ms: 5_000 }),
            ..Default::default()
        });
        let summary = ArchiveSummary::of(&survey).unwrap();

        let first = format!(
            "archive s3://a: Inexact, newest point 7 ({} old), newest exact point none",
            age(4_000)
        );
        assert_eq!(summary.lines(), [first.as_str(), "  no leader"]);
        let expected = json!({"url": "s3://a", "state": "Inexact", "message": "no leader",
            "newest": {"number": 7, "timeMs": 5_000}, "newestExact": null, "role": null,
            "sourceClusterId": null, "final": false});
        assert_eq!(json!(summary), expected);
    }

    #[test]
    fn a_promoted_cluster_shows_its_point_and_its_progress() {
        let point = Some(v1::ArchivePoint { number: 7, time_ms: 5_000 });
        let recovery = Some(v1::ArchiveRecovery {
            point,
            partitions: 9,
            recovered_partitions: 4,
            missed_point: 0,
        });
        let mut survey = Survey::default();
        survey.metadata.archive = Some(v1::ArchiveStatus { recovery, ..Default::default() });

        let lines = ArchiveSummary::of(&survey).unwrap().lines();
        assert_eq!(
            lines[1],
            "  recovered: from point 7 of 1970-01-01T00:00:05Z, 4 of 9 partitions"
        );
    }

    #[test]
    fn a_standby_names_the_cluster_to_replace_and_a_final_point() {
        let mut survey = Survey::default();
        survey.metadata.archive = Some(v1::ArchiveStatus {
            newest: Some(v1::ArchivePoint::default()),
            role: ArchiveRole::Standby.into(),
            source_cluster_id: "c1".into(),
            is_final: true,
            ..Default::default()
        });

        let lines = ArchiveSummary::of(&survey).unwrap().lines();
        assert!(lines[0].contains("old), final"), "{lines:?}");
        assert_eq!(lines[1], "  role: Standby of cluster c1; clients are refused");
    }
}
