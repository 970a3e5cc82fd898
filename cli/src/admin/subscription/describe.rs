//! `weir subscription describe`.

use super::spec::{spec_json, spec_lines, when_full};
use crate::admin::common::{DEAD_MISSING, is_missing};
use crate::{Output, counted};
use serde_json::json;
use weir_admin::words;
use weir_client::{Client, Error};
use weir_crds::duration::text as time;
use weir_proto::v1;
use weir_stderr::outln;

/// Returns the status of the partition in which a push request has failed last.
fn last_push_error(
    rows: &[(v1::PartitionStatus, v1::SubscriptionStatus)],
) -> Option<&v1::SubscriptionStatus> {
    let failed = rows.iter().map(|(_, status)| status).filter(|s| s.push_error_ms.is_some());
    failed.max_by_key(|status| status.push_error_ms)
}

/// Returns the state of a subscription, its limits and their effects, one line each.
fn limit_lines(
    spec: &v1::SubscriptionSpec,
    rows: &[(v1::PartitionStatus, v1::SubscriptionStatus)],
) -> Vec<(&'static str, String)> {
    let sum = |of: fn(&v1::SubscriptionStatus) -> u64| rows.iter().map(|(_, s)| of(s)).sum::<u64>();
    let quota = spec.backlog_quota.map(|quota| {
        let limits = [
            quota.messages.map(|n| counted(n, "message")),
            quota.bytes.map(|n| indicatif::HumanBytes(n).to_string()),
        ];
        let limits = limits.into_iter().flatten().collect::<Vec<_>>().join(" or ");
        let full = counted(sum(|s| s.backlog_full.into()), "partition");
        format!("{limits} in each partition, then {}; {full} full", when_full(quota))
    });
    let expired = sum(|s| s.expired);
    let overflowed = sum(|s| s.overflowed);
    let removed = format!("{expired} expired, {overflowed} from a full backlog");
    let stalled = |bound: &str, cause: &str| {
        let count = rows.iter().filter(|(_, s)| s.stalled_by == bound).count() as u64;
        (count > 0).then(|| format!("in {}: {cause}", counted(count, "partition")))
    };
    let waiting = "too many messages wait for redelivery or for their keys; correct the consumers";
    let unmoved = "too many dead letters cannot be moved; check the dead-letter topic";
    let (unselected, undecodable) = (sum(|s| s.skipped), sum(|s| s.undecodable));
    let skipped = format!(
        "{unselected} not selected, {undecodable} undecodable, since the leaders have started"
    );
    let push_error = last_push_error(rows).map(|last| {
        let age_ms = weir_records::now_ms().saturating_sub(last.push_error_ms());
        let is_failing = rows.iter().any(|(_, s)| s.push_failing);
        let state = if is_failing { "still failing" } else { "recovered" };
        format!("{} ({} ago, {state})", last.push_error, words::age(age_ms))
    });
    let refusal = rows.iter().map(|(_, s)| &s.push_refusal).find(|text| !text.is_empty());
    let resume = "nothing is delivered until `weir subscription resume`";
    let lines = [
        ("paused", spec.paused.then(|| resume.to_owned())),
        ("held back", words::held_back(rows.iter().map(|(log, _)| log.held_back).sum())),
        ("push refused", refusal.cloned()),
        ("push error", push_error),
        ("skipped", (unselected + undecodable > 0).then_some(skipped)),
        ("stalled", stalled("waiting", waiting)),
        ("stalled", stalled("deadLetters", unmoved)),
        ("message ttl", spec.message_ttl_ms.map(time)),
        ("quota", quota),
        ("expires", spec.expire_after_ms.map(|ms| format!("after {} without use", time(ms)))),
        ("removed", (expired + overflowed > 0).then_some(removed)),
    ];
    lines.into_iter().filter_map(|(what, text)| Some((what, text?))).collect()
}

/// Returns the partitions that a subscription reads, with its position in each.
pub(super) async fn positions(
    client: &Client,
    subscription: &v1::Subscription,
) -> Result<Vec<(v1::PartitionStatus, v1::SubscriptionStatus)>, Error> {
    let with_position = |p: v1::PartitionStatus| {
        let own = p.subscriptions.iter().find(|s| s.subscription == subscription.name);
        own.cloned().map(|own| (p, own))
    };
    Ok(crate::redrive::read_by(client, subscription)
        .await?
        .into_iter()
        .filter_map(with_position)
        .collect())
}

pub(super) async fn describe_subscription(
    client: &Client,
    name: &str,
    output: Output,
) -> anyhow::Result<()> {
    let found = &client.subscription(name, v1::Action::Describe).await?;
    let spec = found.spec.clone().unwrap_or_default();
    let full = &found.name;
    let topic = spec.topic.clone();
    let rows = positions(client, found).await?;
    let many = weir_proto::is_pattern(&topic);
    let now_ms = weir_records::now_ms() as i64;
    let age = |s: &v1::SubscriptionStatus| {
        s.oldest_ms.map_or(0, |oldest| now_ms.saturating_sub(oldest as i64).max(0))
    };
    let backlog: u64 = rows.iter().map(|(_, s)| s.backlog).sum();
    let bytes: u64 = rows.iter().map(|(_, s)| s.backlog_bytes).sum();
    let dead = spec.dead_letter_topic.as_str();
    let dead_missing = is_missing(client, dead).await;
    let filter_warning = rows.iter().map(|(_, s)| &s.filter_warning).find(|text| !text.is_empty());
    let filter_failures: u64 = rows.iter().map(|(_, s)| s.filter_failures).sum();
    if output == Output::Json {
        let row = |(p, s): &(v1::PartitionStatus, v1::SubscriptionStatus)| {
            json!({"topic": p.topic, "partition": p.partition, "position": s.position,
                "end": p.high_watermark, "backlog": s.backlog, "backlogBytes": s.backlog_bytes,
                "ackedAbove": s.acked_above, "oldestUnackedMs": age(s), "consumers": s.consumers,
                "stalledBy": (!s.stalled_by.is_empty()).then_some(&s.stalled_by),
                "heldBack": p.held_back,
                "inFlight": s.in_flight, "skipped": s.skipped, "undecodable": s.undecodable,
                "backlogFull": s.backlog_full, "expired": s.expired, "overflowed": s.overflowed})
        };
        let partitions: Vec<_> = rows.iter().map(row).collect();
        let mut json = json!({"name": full, "topic": topic, "backlog": backlog,
            "backlogBytes": bytes, "partitions": partitions,
            "filterWarning": filter_warning, "filterFailures": filter_failures,
            "deadLetterTopic": (!dead.is_empty()).then_some(dead),
            "deadLetterTopicExists": (!dead.is_empty()).then_some(!dead_missing)});
        json["declared"] = (!found.owner_uid.is_empty()).into();
        json["skipped"] = rows.iter().map(|(_, s)| s.skipped).sum::<u64>().into();
        json["pushError"] = last_push_error(&rows).map(|last| &*last.push_error).into();
        json["pushErrorMs"] = last_push_error(&rows).and_then(|last| last.push_error_ms).into();
        json["pushFailing"] = rows.iter().any(|(_, s)| s.push_failing).into();
        for (name, value) in spec_json(&spec).as_object().into_iter().flatten() {
            json[name] = value.clone();
        }
        outln!("{json}")?;
        return Ok(());
    }
    outln!(
        "{full} reads {topic}, {} behind, about {}",
        counted(backlog, "message"),
        indicatif::HumanBytes(bytes)
    )?;
    let arguments = found.queue.as_ref().map(|queue| {
        let all = queue.arguments.iter().map(|(name, value)| format!("{name}={value}"));
        ("queue", Vec::from_iter(std::collections::BTreeSet::from_iter(all)).join(", "))
    });
    let lines = [
        spec_lines(&spec, found.queue.as_ref()),
        Vec::from_iter(arguments),
        limit_lines(&spec, &rows),
    ];
    for (what, text) in lines.concat() {
        outln!("  {what:<12} {}", text.replace(['\n', '\r'], " "))?;
    }
    if let Some(warning) = filter_warning {
        outln!("{warning}")?;
    }
    if filter_failures > 0 {
        let messages = counted(filter_failures, "message");
        outln!("{messages} skipped because the filter failed, as for a missing header")?;
    }
    if dead_missing {
        outln!("dead-letter topic {dead} does not exist; {DEAD_MISSING}")?;
    }
    outln!(
        "{:>9} {:>12} {:>12} {:>10} {:>11} OLDEST",
        "PARTITION",
        "POSITION",
        "END",
        "BACKLOG",
        "ACKED ABOVE"
    )?;
    for (p, s) in &rows {
        let partition = p.partition;
        let end = p.high_watermark;
        let topic = if many { p.topic.as_str() } else { "" };
        let oldest = indicatif::HumanDuration(std::time::Duration::from_millis(age(s) as u64));
        let oldest = s.oldest_ms.map_or("-".to_owned(), |_| oldest.to_string());
        outln!(
            "{partition:>9} {:>12} {end:>12} {:>10} {:>11} {oldest:<14} {topic}",
            s.position,
            s.backlog,
            s.acked_above
        )?;
    }
    Ok(())
}
