//! The state of a cluster's archive, for people and for scripts.

use crate::survey::Survey;
use crate::words::age;
use serde::Serialize;
use weir_proto::v1::{self, ArchiveState};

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
    #[serde(skip)]
    taken_ms: u64,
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
            taken_ms: survey.taken_ms,
        })
    }

    pub fn newest_text(&self) -> String {
        self.point_text(self.newest)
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
            newest_exact: None,
        });
        let summary = ArchiveSummary::of(&survey).unwrap();

        let first = format!(
            "archive s3://a: Inexact, newest point 7 ({} old), newest exact point none",
            age(4_000)
        );
        assert_eq!(summary.lines(), [first.as_str(), "  no leader"]);
        let expected = json!({"url": "s3://a", "state": "Inexact", "message": "no leader",
            "newest": {"number": 7, "timeMs": 5_000}, "newestExact": null});
        assert_eq!(json!(summary), expected);
    }
}
