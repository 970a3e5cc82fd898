//! The result of `weir subscription describe`.

use super::list::or_zero;
use super::spec::{spec_json, spec_lines};
use crate::modes::when_full;
use crate::reports::clients::{ConsumerList, MessageDescription};
use crate::reports::{Report, labelled, non_empty};
use crate::survey::positions_of;
use crate::table::{Column, Layout, Table};
use crate::words::{self, counted, duration};
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Duration;
use weir_proto::v1;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SubscriptionDescription<'a> {
    name: &'a str,
    topic: String,
    declared: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    policy: Option<&'a str>,
    #[serde(flatten)]
    settings: serde_json::Value,
    backlog: u64,
    backlog_bytes: u64,
    skipped: u64,
    filter_warning: Option<&'a str>,
    filter_failures: u64,
    dead_letter_topic: Option<String>,
    dead_letter_topic_exists: Option<bool>,
    push_error: Option<&'a str>,
    push_error_ms: Option<u64>,
    push_failing: bool,
    partitions: Vec<PartitionRow<'a>>,
    #[serde(flatten)]
    pub consumers: ConsumerList,
    pub oldest_message: Option<MessageDescription>,
    #[serde(skip)]
    push_refusal: Option<&'a str>,
    #[serde(skip)]
    spec: v1::SubscriptionSpec,
    #[serde(skip)]
    queue: Option<&'a v1::Queue>,
    #[serde(skip)]
    now_ms: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PartitionRow<'a> {
    topic: &'a str,
    partition: u32,
    position: u64,
    end: u64,
    backlog: u64,
    backlog_bytes: u64,
    backlog_full: bool,
    acked_above: u64,
    #[serde(serialize_with = "or_zero")]
    oldest_unacked_ms: Option<u64>,
    consumers: u32,
    stalled_by: Option<&'a str>,
    held_back: u64,
    in_flight: u64,
    skipped: u64,
    undecodable: u64,
    expired: u64,
    overflowed: u64,
}

impl<'a> PartitionRow<'a> {
    fn new(log: &'a v1::PartitionStatus, status: &'a v1::SubscriptionStatus, now_ms: u64) -> Self {
        Self {
            topic: &log.topic,
            partition: log.partition,
            position: status.position,
            end: log.high_watermark,
            backlog: status.backlog,
            backlog_bytes: status.backlog_bytes,
            backlog_full: status.backlog_full,
            acked_above: status.acked_above,
            oldest_unacked_ms: status.oldest_ms.map(|oldest| now_ms.saturating_sub(oldest)),
            consumers: status.consumers,
            stalled_by: non_empty(&status.stalled_by),
            held_back: log.held_back,
            in_flight: status.in_flight,
            skipped: status.skipped,
            undecodable: status.undecodable,
            expired: status.expired,
            overflowed: status.overflowed,
        }
    }
}

impl<'a> SubscriptionDescription<'a> {
    pub fn new(
        subscription: &'a v1::Subscription,
        logs: &'a [v1::PartitionStatus],
        lacks_dead_letter_topic: bool,
        now_ms: u64,
    ) -> Self {
        let spec = subscription.effective_spec().cloned().unwrap_or_default();
        let dead_letter_topic = non_empty(&spec.dead_letter_topic);

        let positions = positions_of(&subscription.name, logs);
        let rows = positions.iter().map(|(log, status)| PartitionRow::new(log, status, now_ms));
        let statuses = || positions.iter().map(|(_, status)| *status);
        let failed_pushes = statuses().filter(|status| status.push_error_ms.is_some());
        let last_failed_push = failed_pushes.max_by_key(|status| status.push_error_ms);

        Self {
            name: &subscription.name,
            topic: spec.topic.clone(),
            declared: !subscription.owner_uid.is_empty(),
            policy: subscription.policy.as_ref().map(|effect| effect.name.as_str()),
            settings: spec_json(&spec),
            backlog: statuses().map(|status| status.backlog).sum(),
            backlog_bytes: statuses().map(|status| status.backlog_bytes).sum(),
            skipped: statuses().map(|status| status.skipped).sum(),
            filter_warning: statuses().find_map(|status| non_empty(&status.filter_warning)),
            filter_failures: statuses().map(|status| status.filter_failures).sum(),
            dead_letter_topic: dead_letter_topic.map(str::to_owned),
            dead_letter_topic_exists: dead_letter_topic.map(|_| !lacks_dead_letter_topic),
            push_error: last_failed_push.map(|status| status.push_error.as_str()),
            push_error_ms: last_failed_push.and_then(|status| status.push_error_ms),
            push_failing: statuses().any(|status| status.push_failing),
            partitions: rows.collect(),
            consumers: ConsumerList::default(),
            oldest_message: None,
            push_refusal: statuses().find_map(|status| non_empty(&status.push_refusal)),
            spec,
            queue: subscription.effective_queue(),
            now_ms,
        }
    }

    fn sum(&self, field: impl Fn(&PartitionRow<'a>) -> u64) -> u64 {
        self.partitions.iter().map(field).sum()
    }

    /// Names the policy, and the settings in effect that no other line shows.
    fn policy_line(&self, policy: &str) -> String {
        let mut parts = vec![policy.to_owned()];
        if let Some(to) = self.queue.and_then(|queue| queue.dead_letters.as_ref()) {
            parts.push(format!(
                "dead-letter exchange {}",
                non_empty(&to.exchange).unwrap_or("(default)")
            ));
            parts.extend(to.key.as_ref().map(|key| format!("routing key {key}")));
        }

        let timeout_ms = self.queue.map(|queue| queue.consumer_timeout_ms).filter(|ms| *ms > 0);
        parts.extend(timeout_ms.map(|ms| format!("consumer timeout {}", duration(ms))));
        parts.join(", ")
    }

    /// Returns the state of the subscription, its limits and their effects, one line each.
    fn limit_lines(&self) -> Vec<(&'static str, String)> {
        let spec = &self.spec;
        let quota = spec.backlog_quota.map(|quota| {
            let limits =
                [quota.messages.map(|n| counted(n, "message")), quota.bytes.map(words::size)];
            let limits = limits.into_iter().flatten().collect::<Vec<_>>().join(" or ");
            let full = counted(self.sum(|row| row.backlog_full.into()), "partition");
            format!("{limits} in each partition, then {}; {full} full", when_full(quota))
        });

        let expired = self.sum(|row| row.expired);
        let overflowed = self.sum(|row| row.overflowed);
        let removed = format!("{expired} expired, {overflowed} from a full backlog");

        let stalled = |bound: &str| {
            let (cause, remedy) = words::stall(bound);
            let count = self.sum(|row| (row.stalled_by == Some(bound)).into());
            (count > 0).then(|| format!("in {}: {cause}; {remedy}", counted(count, "partition")))
        };

        let undecodable = self.sum(|row| row.undecodable);
        let skipped = format!(
            "{} not selected, {undecodable} undecodable, since the leaders have started",
            self.skipped
        );

        let push_error = self.push_error.zip(self.push_error_ms).map(|(error, failed_ms)| {
            let state = if self.push_failing { "still failing" } else { "recovered" };
            format!("{error} ({} ago, {state})", words::age(self.now_ms.saturating_sub(failed_ms)))
        });

        let resume = "nothing is delivered until `weir subscription resume`";
        let expires = spec.expire_after_ms.map(|ms| format!("after {} without use", duration(ms)));
        let lines = [
            ("paused", spec.paused.then(|| resume.to_owned())),
            ("held back", words::held_back(self.sum(|row| row.held_back))),
            ("push refused", self.push_refusal.map(str::to_owned)),
            ("push error", push_error),
            ("skipped", (self.skipped + undecodable > 0).then_some(skipped)),
            ("stalled", stalled("waiting")),
            ("stalled", stalled("deadLetters")),
            ("stalled", stalled("archive")),
            ("stalled", stalled("damage")),
            ("message ttl", spec.message_ttl_ms.map(duration)),
            ("quota", quota),
            ("expires", expires),
            ("removed", (expired + overflowed > 0).then_some(removed)),
        ];
        lines.into_iter().filter_map(|(label, text)| Some((label, text?))).collect()
    }

    fn partition_lines(&self, layout: Layout) -> Vec<String> {
        // Scripts may parse the long form, such as `5 minutes`.
        let age = |ms| match layout {
            Layout::Fitted => words::age(ms),
            Layout::Fixed => indicatif::HumanDuration(Duration::from_millis(ms)).to_string(),
        };

        let mut table = Table::new([
            Column::right("PARTITION", 9),
            Column::right("POSITION", 12),
            Column::right("END", 12),
            Column::right("BACKLOG", 10),
            Column::right("ACKED ABOVE", 11),
            Column::left("OLDEST", 14),
            Column::unpadded(""),
        ]);
        for row in &self.partitions {
            let PartitionRow { partition, position, end, backlog, acked_above, .. } = row;
            let oldest = words::or_dash(row.oldest_unacked_ms.map(age));
            let topic = if weir_proto::is_pattern(&self.topic) { row.topic } else { "" };
            table.add_row(&[partition, position, end, backlog, acked_above, &oldest, &topic]);
        }
        table.lines(layout)
    }
}

impl Report for SubscriptionDescription<'_> {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let Self { name, topic, .. } = self;
        let backlog = counted(self.backlog, "message");
        let size = words::size(self.backlog_bytes);
        let mut lines = vec![format!("{name} reads {topic}, {backlog} behind, about {size}")];

        let mut fields = spec_lines(&self.spec, self.queue);
        if let Some(queue) = self.queue {
            let arguments = queue.arguments.iter().map(|(name, value)| format!("{name}={value}"));
            fields.push(("queue", Vec::from_iter(BTreeSet::from_iter(arguments)).join(", ")));
        }
        fields.extend(self.policy.map(|name| ("policy", self.policy_line(name))));
        fields.extend(self.limit_lines());
        fields.extend(
            self.oldest_message.as_ref().map(|message| ("oldest", message.sentence.clone())),
        );
        for (label, text) in fields {
            lines.push(labelled(label, &text.replace(['\n', '\r'], " ")));
        }

        lines.extend(self.filter_warning.map(str::to_owned));
        if self.filter_failures > 0 {
            let messages = counted(self.filter_failures, "message");
            lines.push(format!(
                "{messages} skipped because the filter failed, as for a missing header"
            ));
        }
        if self.dead_letter_topic_exists == Some(false) {
            lines.push(words::missing_dead_letter_topic(&self.spec.dead_letter_topic));
        }

        lines.extend(self.consumers.lines(layout));
        lines.extend(self.partition_lines(layout));
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_is_short_on_a_terminal_and_long_in_a_pipe() {
        let subscription = v1::Subscription::default();
        let status = v1::SubscriptionStatus { oldest_ms: Some(0), ..Default::default() };
        let logs = [v1::PartitionStatus { subscriptions: vec![status], ..Default::default() }];
        let report = SubscriptionDescription::new(&subscription, &logs, false, 300_000);

        assert!(report.lines(Layout::Fitted).pop().unwrap().ends_with(" 5m"));
        assert!(report.lines(Layout::Fixed).pop().unwrap().ends_with(" 5 minutes      "));
        assert_eq!(report.json()["partitions"][0]["oldestUnackedMs"], 300_000);
    }
}
