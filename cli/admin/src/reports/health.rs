//! The result of `weir cluster health`, which is also part of `weir doctor` and `weir top`.

use crate::findings::{Finding, Severity, Subject};
use crate::reports::Report;
use crate::survey::Survey;
use crate::table::Layout;
use crate::words::counted;
use serde::Serialize;

/// Number of findings that are printed as text.
const PRINTED_MAX: usize = 20;

#[derive(Serialize)]
pub struct ClusterHealth {
    /// True if nothing is wrong with brokers and partitions.
    pub healthy: bool,
    pub findings: Vec<Finding>,
    /// A line such as `healthy: 3 of 3 brokers answer, 2 topics, 1 subscription`.
    #[serde(skip)]
    pub summary: String,
}

impl ClusterHealth {
    pub fn new(survey: &Survey, findings: Vec<Finding>) -> Self {
        let healthy = findings.iter().all(|finding| {
            finding.severity == Severity::Note
                || matches!(finding.subject, Subject::Subscription(_))
        });

        let metadata = &survey.metadata;
        let running = || weir_proto::running(metadata);
        let subscriptions = metadata.subscriptions.iter().filter(|s| !s.internal);
        let verdict = match findings.iter().any(|finding| finding.severity == Severity::Critical) {
            _ if !healthy => "unhealthy",
            true => "healthy, except for subscriptions",
            false => "healthy",
        };
        let summary = format!(
            "{}: {} of {} brokers answer, {}, {}",
            verdict,
            running().filter(|broker| survey.answers(broker.id)).count(),
            running().count(),
            counted(metadata.topics.iter().filter(|t| !t.internal).count() as u64, "topic"),
            counted(subscriptions.count() as u64, "subscription")
        );
        Self { healthy, findings, summary }
    }
}

impl Report for ClusterHealth {
    fn lines(&self, _: Layout) -> Vec<String> {
        let mut lines = vec![self.summary.clone()];
        for finding in self.findings.iter().take(PRINTED_MAX) {
            lines.push(finding.headline());
            lines.push(format!("{:<9}remedy: {}", "", finding.remedy));
        }

        if self.findings.len() > PRINTED_MAX {
            let more = self.findings.len() - PRINTED_MAX;
            lines.push(format!("and {more} more, which -o json lists"));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_text_has_the_first_findings_and_the_json_has_all() {
        let finding = Finding {
            severity: Severity::Warning,
            reason: "Behind",
            subject: Subject::Subscription("n/s".into()),
            cause: "it lags".into(),
            remedy: "wait".into(),
        };
        let report = ClusterHealth::new(&Survey::default(), vec![finding; 22]);

        let lines = report.lines(Layout::Fixed);
        assert_eq!(lines[1..3], ["warning  subscription n/s: it lags", "         remedy: wait"]);
        assert_eq!(lines[41..], ["and 2 more, which -o json lists"]);

        let finding = json!({"severity": "warning", "reason": "Behind", "kind": "subscription",
            "name": "n/s", "cause": "it lags", "remedy": "wait"});
        assert_eq!(report.json(), json!({"healthy": true, "findings": vec![finding; 22]}));
    }

    #[test]
    fn the_summary_names_a_critical_subscription() {
        let finding = Finding {
            severity: Severity::Critical,
            reason: "Stalled",
            subject: Subject::Subscription("n/s".into()),
            cause: "it stands still".into(),
            remedy: "start a consumer".into(),
        };

        let report = ClusterHealth::new(&Survey::default(), vec![finding]);
        assert!(report.summary.starts_with("healthy, except for subscriptions:"));
    }
}
