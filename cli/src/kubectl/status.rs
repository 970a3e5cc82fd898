//! `kubectl weir status`: one page about a cluster, which begins with the cause of its trouble.

use super::account::Flags;
use super::objects::{Objects, condition, event_ms, list, name, text};
use super::trouble::{Rank, Trouble, is_ready, of_pod, troubles};
use crate::Exit;
use serde_json::Value;
use weir_admin::table::{Column, Layout, Table};
use weir_admin::words::age;
use weir_stderr::outln;

/// Number of events on the page.
const EVENTS_MAX: usize = 5;

pub(super) async fn status(flags: &Flags) -> anyhow::Result<()> {
    let objects = Objects::read(flags).await?;
    let now_ms = weir_proto::now_ms();
    outln!("{}", page(&objects, now_ms))?;
    if is_healthy(&troubles(&objects, now_ms)) { Ok(()) } else { Err(Exit(1).into()) }
}

fn is_healthy(found: &[Trouble]) -> bool {
    found.iter().all(|trouble| trouble.rank >= Rank::Warning)
}

/// Returns a text or a number, and a dash for anything else.
fn cell(value: &Value) -> String {
    match value {
        Value::String(text) if !text.is_empty() => text.clone(),
        Value::Number(number) => number.to_string(),
        _ => "-".to_owned(),
    }
}

pub(super) fn page(objects: &Objects, now_ms: u64) -> String {
    let cluster = &objects.cluster;
    let found = troubles(objects, now_ms);
    let state = match is_healthy(&found) {
        true if cluster["spec"]["hibernated"] == true => "is hibernated",
        true => "is healthy",
        false => "needs attention",
    };
    let namespace = text(&cluster["metadata"]["namespace"]);
    let mut lines = vec![format!("StreamCluster {namespace}/{} {state}", name(cluster))];
    for Trouble { rank, reason, message } in &found {
        let rank = format!("{rank:?}").to_lowercase();
        lines.push(format!("{rank:<9}{reason}: {message}"));
    }
    if found.iter().any(|trouble| trouble.rank < Rank::Note) {
        lines.push(format!("{:<9}docs/runbook.md has the remedy for each reason", ""));
    }
    for part in [facts(objects), brokers(objects), events(objects, now_ms), objects.unread.clone()]
    {
        lines.extend((!part.is_empty()).then(String::new));
        lines.extend(part);
    }
    lines.join("\n")
}

fn facts(objects: &Objects) -> Vec<String> {
    let field = |name: &str| cell(&objects.cluster["status"][name]);
    let ready = objects.operators.iter().filter(|pod| is_ready(pod)).count();
    let mut lines = vec![
        format!("{:<16}{}", "Address", field("address")),
        format!("{:<16}{}, feature level {}", "Version", field("version"), field("featureLevel")),
        format!(
            "{:<16}{} and the metadata: {} without leader, {} under-replicated",
            "Partitions",
            field("partitions"),
            field("leaderless"),
            field("underReplicated")
        ),
        format!("{:<16}{ready} of {} pods ready", "Operator", objects.operators.len()),
    ];
    for kind in ["Topic", "Subscription", "Exchange", "QueuePolicy", "AccessPolicy", "StreamUser"] {
        let all = || objects.declared.iter().filter(|object| object["kind"] == kind);
        let ready = all().filter(|object| condition(object, "Ready")["status"] == "True").count();
        let count = all().count();
        lines.extend((count > 0).then(|| format!("{kind:<16}{ready} of {count} ready")));
    }
    lines
}

fn brokers(objects: &Objects) -> Vec<String> {
    let header = ["BROKER", "STATE", "RESTARTS", "NODE", "ZONE", "VOLUME", "LEADS", "REPLICAS"];
    let mut table = Table::new(header.map(Column::unpadded));
    for pod in objects.pods.iter().flatten() {
        let members = list(&objects.cluster["status"]["members"]).iter();
        let member = members.rev().find(|m| m["name"] == name(pod)).unwrap_or(&Value::Null);
        let claim = objects.claims.iter().find(|c| name(c) == format!("data-{}", name(pod)));
        let containers = list(&pod["status"]["containerStatuses"]).iter();
        let state = match pod["metadata"]["deletionTimestamp"] {
            Value::Null if is_ready(pod) => "Ready".to_owned(),
            Value::Null => of_pod(objects, pod).map_or("NotReady".to_owned(), |t| t.reason),
            _ => "Terminating".to_owned(),
        };
        table.add_row(&[
            &name(pod),
            &state,
            &containers.filter_map(|c| c["restartCount"].as_u64()).sum::<u64>(),
            &cell(&pod["spec"]["nodeName"]),
            &cell(&member["zone"]),
            &cell(&claim.unwrap_or(&Value::Null)["status"]["capacity"]["storage"]),
            &cell(&member["leads"]),
            &cell(&member["replicas"]),
        ]);
    }

    if table.is_empty() { Vec::new() } else { table.lines(Layout::Fitted) }
}

fn events(objects: &Objects, now_ms: u64) -> Vec<String> {
    let warnings = objects.events.iter().rev().filter(|event| event["type"] == "Warning");
    let line = |event: &Value| {
        let ago = age(now_ms.saturating_sub(event_ms(event)));
        let message = text(&event["message"]).lines().next().unwrap_or_default();
        format!("{ago:>4} ago  {}: {message}", text(&event["involvedObject"]["name"]))
    };
    let mut lines = Vec::from_iter(warnings.take(EVENTS_MAX).map(line));
    if !lines.is_empty() {
        lines.insert(0, "Latest warnings".to_owned());
    }
    lines
}
