//! Why a subscription lags.

use super::finding::{Finding, Severity, Subject};
use crate::rates::{Rates, SubscriptionRate};
use crate::survey::{SubscriptionSummary, Survey};
use crate::words::{age, counted, rate, stall};
use std::collections::HashSet;
use weir_proto::limits::{ACK_DEADLINE, BYTE_RATE, IN_FLIGHT};
use weir_proto::v1;

/// Age of the oldest unacknowledged message from which a subscription lags.
const LAGS_FROM_MS: u64 = 10_000;
/// Share of a rate limit from which the limit decides the rate.
const AT_LIMIT: f64 = 0.8;

/// Time from which the rate of a group means something. Kafka's clients commit every 5 s.
const GROUP_RATE_FROM_SECONDS: f64 = 8.0;
/// Failed deliveries from which a message counts as the cause of a lag.
const BLOCKS_FROM_FAILURES: u32 = 2;

/// What is known about one subscription.
struct Case<'a> {
    summary: &'a SubscriptionSummary<'a>,
    spec: &'a v1::SubscriptionSpec,
    rate: Option<SubscriptionRate>,
}

/// Returns what is wrong with a subscription. The first finding explains its backlog best. Without
/// rates, slow consumers cannot be told from those that catch up.
pub fn of_subscription(summary: &SubscriptionSummary<'_>, rates: Option<&Rates>) -> Vec<Finding> {
    let Some(spec) = &summary.subscription.spec else { return Vec::new() };
    let is_group = spec.mode() == v1::SubscriptionMode::Group;
    let rates = rates.filter(|rates| !is_group || rates.seconds >= GROUP_RATE_FROM_SECONDS);
    let rate = rates.and_then(|rates| rates.subscriptions.get(&summary.subscription.name));
    let case = Case { summary, spec, rate: rate.copied() };
    let stopped = case.denied().or_else(|| case.paused()).or_else(|| case.push_refused());
    let cause =
        stopped.or_else(|| case.push_fails()).or_else(|| case.stalled()).or_else(|| case.lag());
    [cause, case.full(), case.filter_fails()].into_iter().flatten().collect()
}

/// Finds the subscriptions whose dead-letter topic does not exist. Only a caller who sees the
/// addresses for administrators sees all topics, and can tell.
pub(super) fn missing_dead_letter_topics(survey: &Survey) -> Vec<Finding> {
    let metadata = &survey.metadata;
    if metadata.brokers.iter().all(|broker| broker.admin_address.is_empty()) {
        return Vec::new();
    }
    let topics: HashSet<&str> = metadata.topics.iter().map(|topic| topic.name.as_str()).collect();
    let missing = |subscription: &v1::Subscription| {
        let topic = subscription.spec.as_ref()?.dead_letter_topic.as_str();
        (!topic.is_empty() && !topics.contains(topic)).then(|| Finding {
            severity: Severity::Warning,
            reason: "DeadLetterTopicMissing",
            subject: Subject::Subscription(subscription.name.clone()),
            cause: format!("its dead-letter topic {topic} does not exist"),
            remedy: "create it; until then, messages that fail too often stay".to_owned(),
        })
    };
    metadata.subscriptions.iter().filter(|s| !s.internal).filter_map(missing).collect()
}

impl Case<'_> {
    fn found(
        &self,
        severity: Severity,
        reason: &'static str,
        cause: &str,
        remedy: &str,
    ) -> Finding {
        let subject = Subject::Subscription(self.name().to_owned());
        Finding { severity, reason, subject, cause: cause.to_owned(), remedy: remedy.to_owned() }
    }

    fn name(&self) -> &str {
        &self.summary.subscription.name
    }

    fn statuses(&self) -> impl Iterator<Item = &v1::SubscriptionStatus> {
        self.summary.positions.iter().map(|(_, status)| *status)
    }

    /// Returns words such as `2 partitions`, unless no partition has the property.
    fn partitions(&self, has: impl Fn(&v1::SubscriptionStatus) -> bool) -> Option<String> {
        let count = self.statuses().filter(|status| has(status)).count() as u64;
        (count > 0).then(|| counted(count, "partition"))
    }

    fn backlog(&self) -> String {
        let messages = counted(self.summary.backlog, "message");
        match self.summary.oldest_age_ms {
            Some(ms) => format!("{messages} behind, for {}", age(ms)),
            None => format!("{messages} behind"),
        }
    }

    /// Returns a warning that begins with the backlog.
    fn lags(&self, reason: &'static str, cause: &str, remedy: &str) -> Finding {
        self.found(Severity::Warning, reason, &format!("{}: {cause}", self.backlog()), remedy)
    }

    fn denied(&self) -> Option<Finding> {
        let denial = Some(&self.summary.subscription.access_denied).filter(|d| !d.is_empty())?;
        let remedy = "add an AccessPolicy in the namespace of the topic";
        Some(self.found(Severity::Critical, "AccessDenied", denial, remedy))
    }

    fn push_refused(&self) -> Option<Finding> {
        let refusal = self.statuses().map(|s| &s.push_refusal).find(|text| !text.is_empty())?;
        let cause = format!("the brokers do not call its endpoint: {refusal}");
        let remedy = "change the endpoint, or allow it in the settings of the cluster";
        Some(self.found(Severity::Critical, "PushRefused", &cause, remedy))
    }

    fn paused(&self) -> Option<Finding> {
        let cause = format!("{}: it is paused", self.backlog());
        let remedy =
            format!("run `weir subscription resume {}`, or clear spec.paused", self.name());
        self.spec.paused.then(|| self.found(Severity::Note, "Paused", &cause, &remedy))
    }

    fn push_fails(&self) -> Option<Finding> {
        let failing = self.statuses().filter(|status| status.push_failing && status.backlog > 0);
        let error = &failing.max_by_key(|status| status.push_error_ms)?.push_error;
        let remedy = "repair the endpoint, or correct its address";
        Some(self.lags("PushFails", &format!("its last request has failed: {error}"), remedy))
    }

    fn stalled(&self) -> Option<Finding> {
        let bound = self.statuses().map(|s| s.stalled_by.as_str()).find(|by| !by.is_empty())?;
        let partitions = self.partitions(|status| status.stalled_by == bound)?;
        let (cause, remedy) = stall(bound);
        let cause = format!("delivery has stopped in {partitions}: {cause}");
        Some(self.found(Severity::Critical, "Stalled", &cause, remedy))
    }

    fn full(&self) -> Option<Finding> {
        let partitions = self.partitions(|status| status.backlog_full)?;
        let (severity, effect) = match self.spec.backlog_quota {
            Some(quota) if quota.refuse_publish => (Severity::Critical, "publishers are refused"),
            _ => (Severity::Warning, "the oldest messages are removed"),
        };
        let cause =
            format!("its backlog has 90% or more of its quota in {partitions}; at 100%, {effect}");
        Some(self.found(severity, "BacklogFull", &cause, "consume faster, or raise backlogQuota"))
    }

    fn filter_fails(&self) -> Option<Finding> {
        let failures: u64 = self.statuses().map(|status| status.filter_failures).sum();
        let skipped = format!("its filter has failed for {}", counted(failures, "skipped message"));
        let warning = self.statuses().map(|s| &s.filter_warning).find(|text| !text.is_empty());
        let (severity, cause) = match warning {
            Some(warning) => (Severity::Warning, warning),
            None if failures > 0 => (Severity::Note, &skipped),
            None => return None,
        };
        let remedy = "correct the filter; test for a header that may be missing with `in`";
        Some(self.found(severity, "FilterFails", cause, remedy))
    }

    /// Explains an old backlog by the first cause that applies.
    fn lag(&self) -> Option<Finding> {
        self.summary.oldest_age_ms.filter(|ms| *ms >= LAGS_FROM_MS && self.summary.backlog > 0)?;
        let cause = self.no_consumers().or_else(|| self.held_back());
        let cause = cause.or_else(|| self.blocked()).or_else(|| self.rate_limited());
        Some(cause.or_else(|| self.at_in_flight_limit()).unwrap_or_else(|| self.pace()))
    }

    fn no_consumers(&self) -> Option<Finding> {
        // Brokers start the consumers of a push subscription only while messages are ready.
        let partitions =
            self.partitions(|s| self.spec.push.is_none() && s.backlog > 0 && s.consumers == 0)?;
        let cause = match self.summary.consumers {
            0 => "no consumer is connected".to_owned(),
            _ => format!("no consumer reads {partitions}"),
        };
        let remedy = "start its consumers, or delete it if nobody needs it";
        Some(self.lags("NoConsumers", &cause, remedy))
    }

    /// Applies if the oldest message of the backlog is one that no consumer can get yet.
    fn held_back(&self) -> Option<Finding> {
        let behind = self.summary.positions.iter().filter(|(_, status)| status.backlog > 0);
        let (log, status) =
            behind.min_by_key(|(_, status)| status.oldest_ms.unwrap_or(u64::MAX))?;
        let cause =
            format!("an open transaction holds back partition {} of {}", log.partition, log.topic);
        let remedy = "find it with `weir transaction list`; wait for its producer, or roll it back";
        (status.backlog <= log.held_back).then(|| self.lags("OpenTransaction", &cause, remedy))
    }

    /// Finds a message that fails repeatedly, or has outlasted its deadline while most later ones
    /// were acknowledged.
    fn blocked(&self) -> Option<Finding> {
        let deadline_ms = self.spec.ack_deadline_ms.unwrap_or(ACK_DEADLINE.default);
        let now_ms =
            self.statuses().filter_map(|s| s.oldest_ms).min()? + self.summary.oldest_age_ms?;
        let blocks = |s: &v1::SubscriptionStatus| {
            let is_overdue = s.oldest_ms.is_some_and(|ms| now_ms.saturating_sub(ms) > deadline_ms);
            s.oldest_failures >= BLOCKS_FROM_FAILURES || is_overdue && s.acked_above > s.backlog
        };
        let blocked = self.summary.positions.iter().filter(|(_, s)| s.backlog > 0 && blocks(s));
        let (partition, status) = blocked.min_by_key(|(_, s)| s.oldest_ms)?;
        let v1::PartitionStatus { topic, partition, .. } = partition;
        let offset = status.position;
        let fate = match status.oldest_failures {
            ..BLOCKS_FROM_FAILURES => "is not acknowledged, although later ones are".to_owned(),
            failures => format!("has failed {failures} times"),
        };
        let cause = format!("the message at offset {offset} of partition {partition} {fate}");
        let remedy = format!(
            "read it with `weir consume --topic {topic} --partition {partition} --from {offset} \
             --max 1`; correct the consumer, or set deadLetter.maxDeliveries"
        );
        Some(self.lags("MessageBlocks", &cause, &remedy))
    }

    fn rate_limited(&self) -> Option<Finding> {
        let average_bytes = self.summary.backlog_bytes as f64 / self.summary.backlog as f64;
        let reaches = |limit: u64, each: f64| {
            self.rate.is_none_or(|rate| {
                rate.acknowledged * each >= AT_LIMIT * self.summary.lagging_share * limit as f64
            })
        };
        let messages = self.spec.messages_per_second.filter(|limit| reaches(*limit, 1.0));
        let bytes = self.spec.bytes_per_second.filter(|limit| reaches(*limit, average_bytes));
        let limit = messages
            .map(|limit| counted(limit, "message"))
            .or(bytes.map(|limit| format!("{} bytes", BYTE_RATE.text(limit))))?;
        let mut cause = format!("it is limited to {limit} a second");
        if self.summary.lagging_share < 1.0 {
            let percent = 100.0 * self.summary.lagging_share;
            cause += &format!(", of which the brokers with its backlog have {percent:.0}%");
        }
        Some(self.lags("RateLimited", &cause, "raise its rate, if the consumers can take more"))
    }

    fn at_in_flight_limit(&self) -> Option<Finding> {
        let of_partition = self.spec.in_flight_max.map_or(IN_FLIGHT.default, u64::from);
        let of_consumer = self.spec.in_flight_consumer_max.map(u64::from);
        let field = self.statuses().filter(|s| s.backlog > s.in_flight).find_map(|s| {
            let all = of_consumer.map(|each| each * u64::from(s.consumers.max(1)));
            let is_reached = all.is_some_and(|all| s.in_flight >= all);
            let field = (s.in_flight >= of_partition).then_some("maxInFlight");
            field.or(is_reached.then_some("maxInFlightPerConsumer"))
        })?;
        let cause = format!("its consumers hold as many messages as {field} allows");
        Some(self.lags("InFlightLimit", &cause, &format!("acknowledge sooner, or raise {field}")))
    }

    /// Compares the consumers with the producers.
    fn pace(&self) -> Finding {
        let faster = match self.spec.mode() {
            _ if self.spec.push.is_some() => "speed up the endpoint, or raise push.concurrency",
            v1::SubscriptionMode::Exclusive | v1::SubscriptionMode::Failover => {
                "speed up the consumer, or use the mode keyShared with several"
            }
            _ => "start more consumers, or speed them up",
        };
        let Some(SubscriptionRate { published, acknowledged, growth }) = self.rate else {
            return self.found(Severity::Warning, "Behind", &self.backlog(), faster);
        };
        if acknowledged == 0.0 {
            let remedy = "read the logs of the consumers: they hang, fail or are very slow";
            return self.lags("NotAcknowledged", "nothing is being acknowledged", remedy);
        }
        if growth >= 0.0 {
            let cause = format!(
                "{} messages are published a second, and {} acknowledged",
                rate(published),
                rate(acknowledged)
            );
            return self.lags("ConsumersTooSlow", &cause, faster);
        }
        let left_ms = (self.summary.backlog as f64 / -growth * 1_000.0) as u64;
        let cause = format!("{}: it catches up in about {}", self.backlog(), age(left_ms));
        self.found(Severity::Note, "CatchingUp", &cause, &format!("wait, or {faster}"))
    }
}
