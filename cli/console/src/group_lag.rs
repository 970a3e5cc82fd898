//! The lag of consumer groups, from their offsets and the ends of partitions in a survey.

use std::collections::HashMap;
use weir_admin::findings::{Finding, Severity, Subject};
use weir_admin::rates::SubscriptionRate;
use weir_admin::survey::Survey;
use weir_admin::words::{age, counted, rate};
use weir_proto::v1;

/// Age of the oldest uncommitted message from which a group lags. Kafka's clients commit every 5 s.
const LAGS_FROM_MS: u64 = 15_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct GroupSummary {
    pub(crate) group: v1::Group,
    pub(crate) lag: u64,
    /// Partitions without a report, which the sums lack.
    pub(crate) unreported: usize,
    pub(crate) rate: Option<SubscriptionRate>,
    /// Committed offset and end of each partition, by Raft group.
    offsets: HashMap<u64, (u64, u64)>,
}

/// Sums up groups. `earlier` is ordered by name, and was current `seconds` before.
pub(crate) fn summarize(
    groups: Vec<v1::Group>,
    survey: &Survey,
    earlier: &[GroupSummary],
    seconds: f64,
) -> Vec<GroupSummary> {
    let reports = survey.partitions.values();
    let reports: HashMap<_, _> = reports.map(|p| ((p.topic.as_str(), p.partition), p)).collect();
    let mut all = Vec::new();
    for group in groups {
        let mut summary = GroupSummary::default();
        for topic in &group.topics {
            for at in &topic.offsets {
                let Some(log) = reports.get(&(topic.name.as_str(), at.partition)) else {
                    summary.unreported += 1;
                    continue;
                };
                let offset = u64::try_from(at.offset).unwrap_or(0);
                summary.lag += log.high_watermark.saturating_sub(offset.max(log.start_offset));
                summary.offsets.insert(log.group, (offset, log.high_watermark));
            }
        }
        let before = earlier.binary_search_by(|before| before.group.name.cmp(&group.name));
        summary.rate = before.ok().filter(|_| seconds > 0.0).map(|at| {
            let mut rate = SubscriptionRate::default();
            for (partition, (offset, end)) in &summary.offsets {
                let Some(was) = earlier[at].offsets.get(partition) else { continue };
                rate.acknowledged += offset.saturating_sub(was.0) as f64 / seconds;
                rate.published += end.saturating_sub(was.1) as f64 / seconds;
            }
            SubscriptionRate { growth: rate.published - rate.acknowledged, ..rate }
        });
        all.push(GroupSummary { group, ..summary });
    }
    all
}

/// Explains the lag of a group whose oldest uncommitted message has this age.
pub(crate) fn explain(summary: &GroupSummary, age_ms: u64) -> Option<Finding> {
    if summary.lag == 0 || age_ms < LAGS_FROM_MS {
        return None;
    }
    let faster = "add members, up to one for each partition, or speed them up";
    let (reason, cause, remedy) = match summary.rate {
        _ if summary.group.members == 0 => {
            ("NoConsumers", "it has no members".to_owned(), "start its consumers")
        }
        _ if summary.group.state != "Stable" => (
            "Rebalancing",
            "its members are dividing the partitions".to_owned(),
            "if this lasts, look for a member that restarts or exceeds max.poll.interval.ms",
        ),
        None => ("Behind", "its rate is not known yet".to_owned(), faster),
        Some(pace) if pace.acknowledged == 0.0 => (
            "NotAcknowledged",
            "nothing is being committed".to_owned(),
            "read the logs of the members: they hang, fail or commit rarely",
        ),
        Some(pace) if pace.growth >= 0.0 => {
            let (published, committed) = (rate(pace.published), rate(pace.acknowledged));
            let cause = format!("{published} are published a second, and {committed} committed");
            ("ConsumersTooSlow", cause, faster)
        }
        Some(pace) => {
            let left = age((summary.lag as f64 / -pace.growth * 1_000.0) as u64);
            ("CatchingUp", format!("it catches up in about {left}"), "wait, or add members")
        }
    };
    Some(Finding {
        severity: if reason == "CatchingUp" { Severity::Note } else { Severity::Warning },
        reason,
        subject: Subject::Subscription(summary.group.name.clone()),
        cause: format!("{} behind, for {}: {cause}", counted(summary.lag, "message"), age(age_ms)),
        remedy: remedy.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A group with one member, in one partition that is reported and in one that is not.
    fn at(offset: i64, end: u64, earlier: &[GroupSummary]) -> Vec<GroupSummary> {
        let mut survey = Survey::default();
        let topic = "default/t".to_owned();
        let log = v1::PartitionStatus { group: 9, start_offset: 10, ..Default::default() };
        survey.add(v1::PartitionStatus { topic: topic.clone(), high_watermark: end, ..log });
        let offsets = [0, 1].map(|partition| v1::GroupOffset { partition, offset }).into();
        let topics = vec![v1::GroupTopic { name: topic, offsets }];
        let group = v1::Group { topics, members: 1, state: "Stable".into(), ..Default::default() };
        summarize(vec![group], &survey, earlier, 10.0)
    }

    #[test]
    fn the_lag_leaves_out_deleted_messages_and_unreported_partitions() {
        let summary = &at(0, 100, &[])[0];
        assert_eq!((summary.lag, summary.unreported, summary.rate), (90, 1, None));
    }

    #[test]
    fn the_lag_is_explained_by_the_members_and_then_by_the_rates() {
        let first = at(20, 100, &[]);
        let reason = |offset, end| explain(&at(offset, end, &first)[0], 60_000).map(|f| f.reason);
        assert_eq!(reason(20, 200), Some("NotAcknowledged"));
        assert_eq!(reason(30, 200), Some("ConsumersTooSlow"));
        assert_eq!(reason(90, 110), Some("CatchingUp"));
        assert_eq!(reason(110, 110), None);
        let mut empty = first[0].clone();
        empty.group.members = 0;
        assert_eq!(explain(&empty, 60_000).unwrap().reason, "NoConsumers");
        assert_eq!(explain(&empty, 1_000), None);
    }
}
