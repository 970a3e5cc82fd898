//! `weir subscription`.

use super::apply::{Apply, apply_files};
use super::common::{DEAD_MISSING, Listed, deletion, is_missing, with_numbers};
use super::declare::{self, Declare};
use super::pause::set_paused;
use super::peek::{Peek, peek};
use super::purge::purge;
use super::removal;
use super::resource::{self, Resource};
use crate::confirm::Confirm;
use crate::{Output, args, counted, group};
use clap::Subcommand;
use serde_json::json;
use weir_admin::change::await_version;
use weir_admin::modes::{adopted_group, mode_of};
use weir_admin::survey::{SubscriptionSummary, Survey};
use weir_admin::words;
use weir_client::consumer::From;
use weir_client::{Client, Error, subscriber};
use weir_crds::duration::text as time;
use weir_proto::{limits, v1};
use weir_stderr::outln;

/// Argument for an existing subscription.
#[derive(clap::Args)]
pub(crate) struct SubscriptionName {
    /// Name of the subscription.
    #[arg(value_parser = args::name)]
    name: String,
}

#[derive(Subcommand)]
pub(crate) enum Subscription {
    /// Lists all subscriptions with their backlogs.
    #[command(after_help = "Example: weir subscription list")]
    List(Listed),
    /// Prints a subscription with its position and backlog in each partition.
    #[command(after_help = "Example: weir subscription describe mail")]
    Describe(SubscriptionName),
    /// Creates a subscription. Fails if it exists.
    #[command(after_help = "Examples:
  weir subscription create mail --topic orders --start earliest
  weir subscription create work --topic jobs --mode shared --dead-letter-max-deliveries 5
  weir subscription create mail --topic orders --dry-run -o yaml")]
    Create(Declare<weir_crds::Subscription, false>),
    /// Changes settings of a subscription, and keeps all others.
    #[command(after_help = "Examples:
  weir subscription alter mail --ack-deadline 2m
  weir subscription alter mail --unset filter")]
    Alter(Declare<weir_crds::Subscription, true>),
    /// Stops delivery and push. Consumers stay connected, and can settle the messages that they hold.
    #[command(after_help = "Example: weir subscription pause mail")]
    Pause(SubscriptionName),
    /// Continues delivery after a pause.
    #[command(after_help = "Example: weir subscription resume mail")]
    Resume(SubscriptionName),
    /// Prints the oldest unacknowledged messages, including those that consumers hold. Delivery is
    /// not affected.
    Peek(Peek),
    /// Discards all unacknowledged messages of a subscription. They stay in the topic.
    #[command(after_help = "Example: weir subscription purge mail --yes")]
    Purge {
        #[command(flatten)]
        of: SubscriptionName,
        /// Show what would be discarded.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Creates or changes the topics, subscriptions and exchanges of manifest files.
    Apply(Apply),
    /// Deletes a subscription with its position and its snapshots.
    #[command(after_help = "Example: weir subscription delete mail")]
    Delete {
        #[command(flatten)]
        of: SubscriptionName,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Moves the position of a subscription in all partitions. Messages after the new position are
    /// delivered, also if they were acknowledged; earlier messages are skipped. In the mode group,
    /// it sets the offsets of the consumer group, whose members must be stopped first.
    #[command(group(clap::ArgGroup::new("place").required(true).args(["to", "to_snapshot"])))]
    #[command(after_help = "Examples:
  weir subscription seek mail --to earliest
  weir subscription seek mail --to-snapshot before-upgrade
TO is earliest, latest, an offset, a time such as 2026-01-31T08:00:00Z,
or a time in ms since the epoch (a number from 1000000000000 on).
A time in the future is refused, because all messages would be skipped.")]
    Seek {
        #[command(flatten)]
        of: SubscriptionName,
        /// New position.
        #[arg(long, value_parser = args::to, allow_hyphen_values = true)]
        to: Option<From>,
        /// Snapshot whose position and acknowledgements are restored.
        #[arg(long, value_parser = args::snapshot)]
        to_snapshot: Option<String>,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Stores the current position and acknowledgements of a subscription under a name, for a later
    /// seek. The records after the position are retained until the snapshot is deleted.
    #[command(after_help = "Example: weir subscription snapshot mail before-upgrade")]
    Snapshot {
        #[command(flatten)]
        of: SubscriptionName,
        /// Name of the snapshot.
        #[arg(value_parser = args::snapshot)]
        snapshot: String,
        /// Delete the snapshot instead.
        #[arg(long)]
        delete: bool,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Lists the snapshots of a subscription with the size of the records that they retain.
    #[command(after_help = "Example: weir subscription snapshots mail")]
    Snapshots(SubscriptionName),
    /// Returns the dead letters of a subscription to the topic from which they came.
    #[command(after_help = "Example: weir subscription redrive recommendation --max 10")]
    Redrive {
        #[command(flatten)]
        of: SubscriptionName,
        /// Largest number of dead letters to return. Default: all.
        #[arg(long, default_value_t = u64::MAX, hide_default_value = true)]
        #[arg(value_parser = args::count)]
        max: u64,
    },
}

impl Subscription {
    /// Returns true if the command can print a resource.
    pub(crate) fn has_resource(&self) -> bool {
        matches!(self, Self::List(_) | Self::Describe(_) | Self::Create(_) | Self::Alter(_))
    }
}

/// `client` connects when it is awaited.
pub(crate) async fn subscription(
    client: impl Future<Output = anyhow::Result<Client>>,
    command: Subscription,
    output: Output,
) -> anyhow::Result<()> {
    if let Subscription::Create(create) = &command
        && !create.needs_broker("Subscription", output)?
    {
        return Ok(());
    }
    let client = &client.await?;
    match command {
        Subscription::Create(new) => declare::create_subscription(client, new, output).await?,
        Subscription::Alter(alter) => declare::alter_subscription(client, alter, output).await?,
        Subscription::Pause(of) => set_paused(client, &of.name, true, output).await?,
        Subscription::Resume(of) => set_paused(client, &of.name, false, output).await?,
        Subscription::Peek(extent) => peek(client, extent, output).await?,
        Subscription::Purge { of, dry_run, confirm } => {
            purge(client, &of.name, dry_run, confirm, output).await?;
        }
        Subscription::List(_) if output == Output::Yaml => {
            let cluster = client.cluster();
            let is_temporary =
                |name: &str| cluster.topic(name).is_some_and(|topic| topic.temporary);
            let all = cluster.metadata.subscriptions.iter();
            print_resources(all.filter(|s| !s.internal && !is_temporary(&s.name)), output)?;
        }
        Subscription::Describe(of) if output == Output::Yaml => {
            let found = client.subscription(&of.name, v1::Action::Describe).await?;
            print_resources([&found].into_iter(), output)?;
        }
        Subscription::List(Listed { all }) => list(&Survey::take(client).await?, all, output)?,
        Subscription::Describe(SubscriptionName { name }) => {
            describe_subscription(client, &name, output).await?
        }
        Subscription::Apply(apply) => apply_files(client, apply, output).await?,
        Subscription::Delete { of: SubscriptionName { name }, confirm } => {
            if confirm.asks() {
                confirm.require(removal::of_subscription(client, &name).await?, output)?;
            }
            let request = deletion(&name);
            await_version(client, client.admin().await?.delete_subscription(request).await).await?;
            let json = json!({"name": client.full_name(&name), "deleted": true});
            output.done(format_args!("subscription {name} deleted"), json)?;
        }
        Subscription::Seek { of: SubscriptionName { name }, to, to_snapshot, confirm } => {
            if confirm.asks() {
                confirm.require(removal::of_seek(client, &name, to).await?, output)?;
            }
            seek(client, &name, to, to_snapshot, output).await?;
            output.done(
                format_args!("{name} moved"),
                json!({"name": client.full_name(&name), "moved": true}),
            )?;
        }
        Subscription::Snapshot { of: SubscriptionName { name }, snapshot, delete, confirm } => {
            if delete && confirm.asks() {
                let what = "Retention may then remove the records that it keeps.";
                let what = format!("This deletes snapshot {snapshot} of {name}. {what}");
                confirm.require(what, output)?;
            }
            let mut admin = client.admin().await?;
            let request =
                v1::SnapshotRequest { subscription: name.clone(), name: snapshot.clone() };
            let (answer, done) = match delete {
                true => (admin.delete_snapshot(request).await, "deleted"),
                false => (admin.take_snapshot(request).await, "taken"),
            };
            await_version(client, answer).await?;
            let full = client.full_name(&name);
            let json = json!({"subscription": full, "snapshot": snapshot, (done): true});
            output.done(format_args!("snapshot {snapshot} of {name} {done}"), json)?;
        }
        Subscription::Snapshots(SubscriptionName { name }) => {
            list_snapshots(client, &name, output).await?
        }
        Subscription::Redrive { of: SubscriptionName { name }, max } => {
            let done = crate::redrive::redrive(client, &name, max).await?;
            let json =
                json!({"name": client.full_name(&name), "putBack": done.count, "left": done.left});
            let text = format!("{} of {name} redriven", counted(done.count, "dead letter"));
            output.done(text, json)?;
            if output != Output::Json {
                if done.of_predecessors > 0 {
                    let letters = counted(done.of_predecessors, "dead letter");
                    output.note(format_args!("passed over {letters} of an earlier {name}"));
                }
                done.left.iter().for_each(|left| output.note(format_args!("not redriven: {left}")));
            }
            let rest = if done.is_incomplete { ", and later ones were not tried" } else { "" };
            anyhow::ensure!(
                done.left.is_empty(),
                "{} of {name} could not be redriven{rest}",
                counted(done.left.len() as u64, "dead letter")
            );
        }
    }
    Ok(())
}

async fn seek(
    client: &Client,
    name: &str,
    to: Option<From>,
    snapshot: Option<String>,
    output: Output,
) -> anyhow::Result<()> {
    let found = &client.subscription(name, v1::Action::Seek).await?;
    match (adopted_group(found), to, snapshot) {
        (None, _, Some(snapshot)) => subscriber::seek_to_snapshot(client, name, &snapshot).await?,
        (None, Some(to), None) => subscriber::seek(client, name, to).await?,
        (Some(adopted), to, snapshot) => {
            anyhow::ensure!(found.access_denied.is_empty(), "{}", found.access_denied);
            let mut topics = Vec::new();
            for topic in &found.topics {
                let to = to.unwrap_or(From::Earliest);
                topics.push(group::positions(client, topic, to, output).await?);
            }
            if let Some(snapshot) = snapshot {
                take_from_snapshot(client, found, &snapshot, &mut topics).await?;
            }
            group::reset(client, &adopted, topics).await?;
        }
        (None, None, None) => unreachable!("clap requires one"),
    }
    Ok(())
}

/// Replaces the offset of each partition by the position of a snapshot.
async fn take_from_snapshot(
    client: &Client,
    of: &v1::Subscription,
    name: &str,
    topics: &mut [v1::GroupTopic],
) -> anyhow::Result<()> {
    let cluster = client.cluster();
    let mut all = cluster.metadata.subscriptions.iter();
    let Some(snapshot) = all.find(|s| s.snapshot_of == of.id && s.snapshot == name) else {
        anyhow::bail!("{} has no snapshot {name}; see `weir subscription snapshots`", of.name);
    };
    let stored = positions(client, snapshot).await?;
    for v1::GroupTopic { name: topic, offsets } in topics {
        for at in offsets {
            let own = stored.iter().find(|(p, _)| p.topic == *topic && p.partition == at.partition);
            let Some((_, status)) = own else {
                anyhow::bail!("partition {} of {topic} has no leader; retry", at.partition);
            };
            at.offset = status.position as i64;
        }
    }
    Ok(())
}

fn print_resources<'a>(
    all: impl Iterator<Item = &'a v1::Subscription>,
    output: Output,
) -> anyhow::Result<()> {
    let mut resources = Vec::new();
    for v1::Subscription { name, spec, queue, .. } in all {
        if queue.as_ref().is_some_and(|queue| queue.dead_letters.is_some()) {
            output.note(format_args!(
                "{name} has a dead-letter exchange, which only AMQP can declare"
            ));
        }
        let spec = spec.clone().unwrap_or_default();
        match &spec.push {
            Some(push) if push.endpoint.is_empty() => {
                output.note(format_args!("seeing the push endpoint of {name} needs Manage"));
            }
            Some(push) if !push.headers.is_empty() => {
                output.note(format_args!("{name} has secret headers; add push.headersSecretRef"));
            }
            _ => {}
        }
        resources.push(Resource::of_subscription(name, &spec));
    }
    Ok(resource::print(&resources)?)
}

fn list(survey: &Survey, all: bool, output: Output) -> anyhow::Result<()> {
    let mut text = format!(
        "{:<32} {:<32} {:>10} {:>7} {:>9} MODE",
        "NAME", "TOPIC", "BACKLOG", "OLDEST", "CONSUMERS"
    );
    let mut rows = Vec::new();
    for summary in survey.subscriptions().into_iter().filter(|s| all || !s.subscription.internal) {
        let SubscriptionSummary { subscription, backlog, consumers, unreported, .. } = summary;
        let spec = subscription.spec.clone().unwrap_or_default();
        text += &format!(
            "\n{:<32} {:<32} {:>10} {:>7} {consumers:>9} {}{}",
            subscription.name,
            spec.topic,
            format!("{}{backlog}", if unreported > 0 { ">=" } else { "" }),
            summary.oldest_age_ms.map_or("-".to_owned(), words::age),
            mode_of(&spec),
            if spec.paused { ", paused" } else { "" }
        );
        rows.push(json!({"name": subscription.name, "topic": spec.topic, "mode": mode_of(&spec),
            "paused": spec.paused, "backlog": backlog, "backlogBytes": summary.backlog_bytes,
            "oldestUnackedMs": summary.oldest_age_ms.unwrap_or(0), "consumers": consumers,
            "unreported": unreported}));
    }
    Ok(output.done(text, rows.into())?)
}

async fn list_snapshots(client: &Client, name: &str, output: Output) -> anyhow::Result<()> {
    let cluster = client.cluster();
    let found = &client.subscription(name, v1::Action::Describe).await?;
    let statuses = crate::redrive::read_by(client, found).await?;
    let mut rows = Vec::new();
    for snapshot in cluster.metadata.subscriptions.iter().filter(|s| s.snapshot_of == found.id) {
        let mine = statuses
            .iter()
            .flat_map(|p| p.subscriptions.iter().filter(|s| s.subscription == snapshot.name));
        let (messages, bytes) = mine.fold((0u64, 0u64), |(m, b), s| {
            (m.saturating_add(s.backlog), b.saturating_add(s.backlog_bytes))
        });
        rows.push((snapshot.snapshot.clone(), messages, bytes));
    }
    if output == Output::Json {
        let row = |r: &(String, u64, u64)| json!({"name": r.0, "holds": r.1, "holdsBytes": r.2});
        outln!("{}", serde_json::Value::Array(rows.iter().map(row).collect()))?;
        return Ok(());
    }
    outln!("{:<40} {:>12} {:>12}", "NAME", "HOLDS", "ABOUT")?;
    for (name, messages, bytes) in rows {
        outln!("{name:<40} {messages:>12} {:>12}", indicatif::HumanBytes(bytes).to_string())?;
    }
    Ok(())
}

/// Returns the fields of a subscription's spec except the names of topics.
pub(super) fn spec_json(spec: &v1::SubscriptionSpec) -> serde_json::Value {
    let others = json!({
        "mode": mode_of(spec), "priorities": spec.priorities,
        "groupId": (!spec.group_id.is_empty()).then_some(&spec.group_id),
        "holdRetention": spec.hold_retention, "paused": spec.paused,
        "filter": (!spec.filter.is_empty()).then_some(&spec.filter),
        "selector": (!spec.selector.is_empty()).then_some(&spec.selector),
        "routingKeys": spec.routing_keys, "pushEndpoint": spec.push.as_ref().map(|p| &p.endpoint),
        "whenFull": spec.backlog_quota.map(when_full),
    });
    with_numbers(others, &limits::of_subscription(spec))
}

fn when_full(quota: v1::BacklogQuota) -> &'static str {
    if quota.refuse_publish { "refusePublish" } else { "dropOldest" }
}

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

/// Returns the fields of a subscription's spec except its topic, one line each. Fields without a
/// value are omitted.
fn spec_lines(
    spec: &v1::SubscriptionSpec,
    queue: Option<&v1::Queue>,
) -> Vec<(&'static str, String)> {
    if spec.mode() == v1::SubscriptionMode::Group {
        let hold = if spec.hold_retention { ", holds retention" } else { "" };
        let group = format!("group {}", spec.group_id);
        return vec![("mode", format!("{}{hold}", group.trim_end()))];
    }
    let bytes = |bytes: u64| indicatif::HumanBytes(bytes).to_string();
    let rate = [
        spec.messages_per_second.map(|n| format!("{n} messages/s")),
        spec.bytes_per_second.map(|n| format!("{}/s", bytes(n))),
        spec.burst_messages.map(|n| format!("bursts of {n} messages")),
    ];
    let in_flight = [
        spec.in_flight_max.map(|n| format!("at most {n} in each partition")),
        spec.in_flight_consumer_max.map(|n| format!("at most {n} of each consumer")),
    ];
    // The first backoff is doubled. If it is 0, all are, and the longest one has no effect.
    let backoff = match (spec.backoff_min_ms, spec.backoff_max_ms) {
        (0, _) => "at once".to_owned(),
        (first, None) => format!("after {}", time(first)),
        (first, Some(most)) => {
            format!("after {}, doubled each time up to {}", time(first), time(most))
        }
    };
    let listed =
        |parts: &[Option<String>]| parts.iter().flatten().cloned().collect::<Vec<_>>().join(", ");
    let exchange = queue.and_then(|queue| queue.dead_letters.as_ref());
    let dead = match (spec.dead_letter_topic.as_str(), exchange) {
        ("", None) => "dropped".to_owned(),
        ("", Some(_)) => "moved to the dead-letter exchange".to_owned(),
        (topic, _) => format!("moved to {topic}"),
    };
    let push = spec.push.as_ref().map_or(String::new(), |push| {
        let one = push.concurrency.map(|n| format!("{n} at a time in each partition"));
        let within = push.timeout_ms.map(|ms| format!("answered within {}", time(ms)));
        listed(&[Some(push.endpoint.clone()), one, within])
    });
    let mode = format!("{}{}", mode_of(spec), if spec.priorities { ", by priority" } else { "" });
    let lines = [
        ("mode", mode),
        ("filter", spec.filter.clone()),
        ("selector", spec.selector.clone()),
        ("routing keys", spec.routing_keys.join(", ")),
        ("rate", listed(&rate)),
        ("ack deadline", spec.ack_deadline_ms.map_or(String::new(), time)),
        ("redelivery", backoff),
        ("in flight", listed(&in_flight)),
        (
            "dead letters",
            spec.deliveries_max.map_or(spec.dead_letter_topic.clone(), |n| {
                format!("after {n} failed deliveries, {dead}")
            }),
        ),
        ("push", push),
    ];
    lines.into_iter().chain(other_numbers(spec)).filter(|(_, text)| !text.is_empty()).collect()
}

/// Returns a line with the value or the default of each number that is part of no sentence.
fn other_numbers(spec: &v1::SubscriptionSpec) -> impl Iterator<Item = (&'static str, String)> {
    use limits::*;
    #[rustfmt::skip]
    const IN_SENTENCES: &[Limit] = &[
        ACK_DEADLINE, BACKOFF_MIN, BACKOFF_MAX, IN_FLIGHT, IN_FLIGHT_CONSUMER, DELIVERIES,
        MESSAGE_TTL, BACKLOG_MESSAGES, BACKLOG_BYTES, EXPIRE_AFTER, MESSAGE_RATE, BYTE_RATE, BURST,
        PUSH_CONCURRENCY, PUSH_TIMEOUT,
    ];
    of_subscription(spec).into_iter().filter_map(|(limit, value)| {
        let value = value.or((limit.default > 0).then_some(limit.default))?;
        let is_printed = !limit.json.is_empty() && !IN_SENTENCES.contains(&limit);
        is_printed.then(|| (limit.json, limit.text(value)))
    })
}

/// Returns the partitions that a subscription reads, with its position in each.
async fn positions(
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

async fn describe_subscription(client: &Client, name: &str, output: Output) -> anyhow::Result<()> {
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
