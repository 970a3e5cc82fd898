//! The list of topics, and the first page of one.

use super::subscriptions;
use crate::address::Address;
use crate::failure::Failure;
use crate::history::Of;
use crate::html::chart::{PUBLISHED, SIZE, chart, sparkline};
use crate::html::format::{self, counted};
use crate::html::layout::{Page, TOPICS};
use crate::html::parts::{self, badge, card, link, tile};
use crate::html::table::Table;
use crate::visit::Visit;
use maud::{Markup, html};
use std::cmp::Reverse;
use std::collections::HashMap;
use weir_admin::modes::{durability_of, policy_of, timestamp_type_of};
use weir_admin::survey::{Survey, TopicSummary};
use weir_proto::{limits, v1};

/// Number of subscriptions on the page of their topic.
const SUBSCRIPTIONS_MAX: usize = 20;

pub(crate) fn heading(name: &str, current: &str) -> Markup {
    let tabs = [("Overview", "/topic"), ("Messages", "/messages"), ("Publish", "/publish")];
    parts::heading("topic", name, &tabs, current)
}

fn state(leaderless: bool, under_replicated: bool) -> Markup {
    match (leaderless, under_replicated) {
        (true, _) => badge("critical", "No leader"),
        (_, true) => badge("warning", "Lacks replicas"),
        _ => badge("good", "Healthy"),
    }
}

/// Returns a sum over partitions, which is unknown if none is reported.
fn reported(summary: &TopicSummary<'_>, sum: u64) -> f64 {
    if summary.unreported == summary.topic.partitions.len() { f64::NAN } else { sum as f64 }
}

pub(crate) fn list(visit: &Visit) -> Result<Page, Failure> {
    let view = visit.view();
    let mut readers: HashMap<&str, u32> = HashMap::new();
    let subscriptions = view.survey.metadata.subscriptions.iter().filter(|s| !s.internal);
    for topic in subscriptions.flat_map(|subscription| &subscription.topics) {
        *readers.entry(topic).or_default() += 1;
    }
    let readers = |name: &str| f64::from(readers.get(name).copied().unwrap_or(0));
    let topics = Vec::from_iter(view.survey.topics().into_iter().filter(|t| !t.topic.internal));
    let count = topics.len();
    let table = Table::new("topics", topics)
        .name("Topic", |row| row.topic.name.as_str(), |row| link("topic", &row.topic.name))
        .text("State", |row| state(row.leaderless > 0, row.under_replicated > 0))
        .minor()
        .number("Partitions", |row| row.topic.partitions.len() as f64, format::count)
        .minor()
        .number("Subscriptions", |row| readers(&row.topic.name), format::count)
        .minor()
        .number("Messages", |row| reported(row, row.messages), format::count)
        .number("Size", |row| reported(row, row.bytes), format::bytes)
        .minor()
        .number("Published / s", |row| view.rates.topic(&row.topic.name).messages, format::rate)
        .text("Trend", |row| sparkline(visit, &Of::Topic(row.topic.name.clone()), PUBLISHED))
        .minor()
        .paged(&visit.address, "Topic")?;
    let body = html! {
        header.title { h1 { "Topics" } span.hint { (format::count(count as f64)) } }
        section.card { (table) }
        @if count == 0 { p.hint { "Create one with " code { "weir topic create NAME" } "." } }
    };
    Ok(Page::new(TOPICS, "Topics", body).live())
}

pub(crate) fn topic(visit: &Visit) -> Result<Page, Failure> {
    let view = visit.view();
    let name = visit.name("topic")?;
    let found = view.survey.topics().into_iter().find(|summary| summary.topic.name == name);
    let summary = found.ok_or_else(|| Failure::missing("topic", &name))?;
    let spec = summary.topic.spec.unwrap_or_default();
    let rate = view.rates.topic(&name);
    let mut readers = subscriptions::visible(visit);
    readers.retain(|reader| reader.subscription.topics.contains(&name));
    readers.sort_by_key(|reader| Reverse(reader.backlog));
    let all = Address::new("/subscriptions").with("topic", &name);
    let of = Of::Topic(name.clone());
    let findings = view.findings.iter().filter(|f| f.subject.kind() == "topic");
    let body = html! {
        (heading(&name, "Overview"))
        div.optional {
            @for finding in findings.filter(|f| f.subject.name() == name) { (parts::explanation(finding)) }
        }
        dl.tiles {
            (tile("Published / s", &format::rate(rate.messages),
                &format!("{} / s", format::bytes(rate.bytes))))
            (tile("Messages", &format::count(reported(&summary, summary.messages)), "retained offsets"))
            (tile("Size", &format::bytes(reported(&summary, summary.bytes)), "of one replica"))
            (tile("Partitions", &format::count(summary.topic.partitions.len() as f64),
                &format!("with {} each", counted(spec.replicas.into(), "replica"))))
        }
        div.pair {
            (chart(visit, "Messages per second", &of, &[PUBLISHED]))
            (chart(visit, "Size", &of, &[SIZE]))
        }
        (card("Subscriptions", html! { a href=(all) { "All " (readers.len()) } },
            subscriptions::table(visit, readers).first(SUBSCRIPTIONS_MAX)))
        div.pair.wide {
            (card("Partitions", html! {}, partitions(visit, summary.topic)?))
            (card("Settings", html! {}, settings(&spec)))
        }
    };
    Ok(Page::new(TOPICS, &name, body).live())
}

fn broker_name(survey: &Survey, id: u64) -> &str {
    let found = survey.metadata.brokers.iter().find(|broker| broker.id == id);
    found.map_or(format::UNKNOWN, |broker| &broker.name)
}

fn partitions(visit: &Visit, topic: &v1::Topic) -> Result<Markup, Failure> {
    let survey = &visit.view().survey;
    let figure = |partition: &v1::Partition, of: fn(&v1::PartitionStatus) -> u64| {
        survey.status(partition).map_or(f64::NAN, |status| of(status) as f64)
    };
    let messages = Address::of("topic", &topic.name).at("/messages");
    let mut table = Table::new("partitions", Vec::from_iter(&topic.partitions))
        .text(
            "Partition",
            |p| html! { a href=(messages.with("partition", p.partition)) { (p.partition) } },
        )
        .text("State", |p| state(survey.is_leaderless(p), survey.is_under_replicated(p)))
        .text("Leader", |p| html! { (broker_name(survey, p.leader)) })
        .minor()
        .text("In sync", |p| {
            let replicas = survey.status(p).into_iter().flat_map(|status| &status.replicas);
            let in_sync = replicas.filter(|r| r.in_sync && r.voter && survey.answers(r.broker));
            html! { (in_sync.count()) " of " (p.replicas.len()) @if !p.settled { ", moving" } }
        })
        .minor()
        .number("Start", |p| figure(p, |status| status.start_offset), format::plain)
        .minor()
        .number("End", |p| figure(p, |status| status.high_watermark), format::plain)
        .number("Size", |p| figure(p, |status| status.log_bytes), format::bytes);

    if topic.partitions.iter().filter_map(|p| survey.status(p)).any(|s| s.archived_offset > 0) {
        table = table
            .number("Local start", |p| figure(p, |s| s.local_start_offset), format::plain)
            .minor()
            .number("Archived", |p| figure(p, |s| s.archived_offset), format::plain)
            .minor();
    }
    table.paged(&visit.address, "")
}

fn settings(spec: &v1::TopicSpec) -> Markup {
    let is_unlimited = spec.retention_ms.is_none() && spec.retention_bytes.is_none();
    let retention = match spec {
        v1::TopicSpec { until_acknowledged: true, .. } => "until acknowledged",
        v1::TopicSpec { memory: false, .. } if is_unlimited => "no limit",
        v1::TopicSpec { .. } => "",
    };
    let texts = [
        ("durability", durability_of(spec)),
        ("cleanup.policy", policy_of(spec.cleanup.unwrap_or_default())),
        ("timestampType", timestamp_type_of(spec)),
        ("retention", retention),
    ];
    parts::settings(&texts, &limits::of_topic(spec))
}
