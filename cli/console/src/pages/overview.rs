//! The first page: what is wrong, how much flows, and where messages wait.

use super::{groups, subscriptions};
use crate::address::Address;
use crate::failure::Failure;
use crate::history::Of;
use crate::html::chart::{ACKNOWLEDGED, BACKLOG, PUBLISHED, chart, sparkline};
use crate::html::format::{self, counted};
use crate::html::layout::{OVERVIEW, Page};
use crate::html::parts::{self, badge, card, link, tile};
use crate::html::table::Table;
use crate::visit::Visit;
use maud::{Markup, html};
use std::cmp::Reverse;
use weir_admin::archive::ArchiveSummary;
use weir_admin::balancing::{moved_topic, progress, route};
use weir_admin::findings::{Finding, Severity};
use weir_proto::v1::ArchiveState;

/// Number of rows of each list.
const TOP: usize = 5;

pub(crate) fn overview(visit: &Visit) -> Result<Page, Failure> {
    let view = visit.view();
    if view.survey.taken_ms == 0 {
        let body = html! { h1 { "Overview" } p.hint { "Waiting for a broker to answer." } };
        return Ok(Page::new(OVERVIEW, "Overview", body).live());
    }
    let topics = Vec::from_iter(view.survey.topics().into_iter().filter(|t| !t.topic.internal));
    let mut subscriptions = subscriptions::visible(visit);
    subscriptions.sort_by_key(|summary| Reverse(summary.backlog));
    let brokers = view.survey.brokers();
    let answering = brokers.iter().filter(|broker| broker.answers).count();
    let rates = || topics.iter().map(|summary| view.rates.topic(&summary.topic.name));
    let known = |sum: f64| if view.rates.seconds > 0.0 { sum } else { f64::NAN };
    let published = known(rates().map(|rate| rate.messages).sum());
    let bytes = known(rates().map(|rate| rate.bytes).sum());
    let acknowledged = subscriptions.iter().map(|s| view.rates.subscription(&s.subscription.name));
    let acknowledged = known(acknowledged.map(|rate| rate.acknowledged).sum());
    let backlog: u64 = subscriptions.iter().map(|summary| summary.backlog).sum();
    let behind = subscriptions.iter().filter(|summary| summary.backlog > 0).count() as u64;
    let stored: u64 = topics.iter().map(|summary| summary.bytes).sum();
    let partitions: usize = topics.iter().map(|summary| summary.topic.partitions.len()).sum();
    let all =
        |path: &str, count: usize| html! { a href=(path) { "All " (format::count(count as f64)) } };
    let mut lagging = Vec::from_iter(view.groups.iter().filter(|group| group.lag > 0));
    lagging.sort_by_key(|group| Reverse(group.lag));
    let body = html! {
        header.title { h1 { "Overview" } (health(visit)) }
        dl.tiles {
            (tile("Published / s", &format::rate(published), &format!("{} / s", format::bytes(bytes))))
            (tile("Acknowledged / s", &format::rate(acknowledged),
                &format!("by {}", counted(subscriptions.len() as u64, "subscription"))))
            (tile("Backlog", &format::count(backlog as f64),
                &format!("in {}", counted(behind, "subscription"))))
            (tile("Stored", &format::bytes(stored as f64),
                &format!("in {}", counted(partitions as u64, "partition"))))
            (tile("Brokers", &format!("{answering} of {}", brokers.len()), "are answering"))
        }
        div.optional {
            @if !view.findings.is_empty() {
                (card("What is wrong", all("/findings", view.findings.len()),
                    findings_table(&view.findings).first(TOP)))
            }
        }
        div.optional { @if let Some(moves) = moves_card(visit) { (moves) } }
        div.optional { @if let Some(archive) = archive_card(visit) { (archive) } }
        div.pair {
            (chart(visit, "Messages per second", &Of::Cluster, &[PUBLISHED, ACKNOWLEDGED]))
            (chart(visit, "Backlog of all subscriptions", &Of::Cluster, &[BACKLOG]))
        }
        (card("Largest backlogs", all("/subscriptions", subscriptions.len()),
            subscriptions::table(visit, subscriptions).first(TOP)))
        div.optional {
            @if !lagging.is_empty() {
                (card("Consumer groups that lag", all("/groups", view.groups.len()),
                    groups::table(visit, lagging).first(TOP)))
            }
        }
        div.pair {
            (card("Busiest topics", all("/topics", topics.len()), busiest(visit)))
            (card("Brokers", html! { a href="/connections" { "Connections" } }, brokers_table(visit)))
        }
    };
    Ok(Page::new(OVERVIEW, "Overview", body).live())
}

fn health(visit: &Visit) -> Markup {
    let findings = &visit.view().findings;
    let count = |severity| findings.iter().filter(|f| f.severity == severity).count() as u64;
    match (count(Severity::Critical), count(Severity::Warning)) {
        _ if visit.latest.error.is_some() => badge("critical", "No answer"),
        (0, 0) => badge("good", "Healthy"),
        (0, warnings) => badge("warning", &counted(warnings, "warning")),
        (critical, _) => badge("critical", &counted(critical, "critical problem")),
    }
}

fn findings_table(findings: &[Finding]) -> Table<'_, &Finding> {
    Table::new("findings", Vec::from_iter(findings))
        .name("Where", |finding| finding.subject.name(), |finding| parts::subject(&finding.subject))
        .text("Reason", |finding| parts::reason(finding))
        .minor()
        .text("Cause and remedy", |finding| {
            html! { div.prose {
                p { (format::sentence(&finding.cause)) }
                p.hint { (parts::remedy(finding)) }
            } }
        })
}

pub(crate) fn findings(visit: &Visit) -> Result<Page, Failure> {
    let table = findings_table(&visit.view().findings).paged(&visit.address, "")?;
    let body = html! {
        header.title { h1 { "What is wrong" } (health(visit)) }
        section.card { (table) }
    };
    Ok(Page::new(OVERVIEW, "What is wrong", body).live())
}

/// Shows the first moves, and the progress of all; `None` if nothing moves.
fn moves_card(visit: &Visit) -> Option<Markup> {
    let survey = &visit.view().survey;
    let balance = survey.balance.as_ref()?;
    let progress = progress(balance)?;

    let table = Table::new("moves", Vec::from_iter(&balance.moves))
        .text("Topic", |row| html! { (format::visible(moved_topic(row))) })
        .number("Partition", |row| f64::from(row.partition), format::plain)
        .text("Brokers", |row| {
            let (from, to) = route(&survey.metadata, row);
            html! { (from) " → " (to) }
        })
        .minor()
        .text("Reason", |row| html! { (format::sentence(&row.reason)) })
        .minor()
        .number("Size", |row| row.total_bytes as f64, format::bytes)
        .minor()
        .number("Left", |row| row.remaining_bytes as f64, format::bytes)
        .text("Obstacle", |row| html! { div.prose { (format::sentence(&row.obstacle)) } })
        .first(TOP);
    Some(card("Moves", html! { span.hint { (progress) } }, table))
}

/// Shows how current the archive is; `None` without one.
fn archive_card(visit: &Visit) -> Option<Markup> {
    let archive = ArchiveSummary::of(&visit.view().survey)?;
    let severity = match archive.state {
        ArchiveState::Current => "good",
        ArchiveState::Unspecified => "note",
        ArchiveState::Behind | ArchiveState::Inexact => "warning",
        _ => "critical",
    };

    let table = Table::new("archive", vec![&archive])
        .text("State", |row| badge(severity, row.reason))
        .text("Role", |row| html! { (format::visible(&row.role_text())) })
        .text("Newest point", |row| html! { (row.newest_text()) })
        .text("Newest exact point", |row| html! { (row.newest_exact_text()) })
        .minor()
        .text("Details", |row| html! { div.prose { (format::sentence(row.message)) } })
        .first(1);
    Some(card("Archive", html! { span.hint { (format::visible(archive.url)) } }, table))
}

fn busiest(visit: &Visit) -> Markup {
    let view = visit.view();
    let topics = view.survey.metadata.topics.iter().filter(|topic| !topic.internal);
    let mut topics = Vec::from_iter(topics.map(|t| (t.name.as_str(), view.rates.topic(&t.name))));
    topics.sort_by(|a, b| b.1.messages.total_cmp(&a.1.messages));
    Table::new("topics", topics)
        .text("Topic", |row| link("topic", row.0))
        .text("Trend", |row| sparkline(visit, &Of::Topic(row.0.to_owned()), PUBLISHED))
        .minor()
        .number("Published / s", |row| row.1.messages, format::rate)
        .text(
            "",
            |row| html! { a href=(Address::of("topic", row.0).at("/messages")) { "Messages" } },
        )
        .minor()
        .first(TOP)
}

fn brokers_table(visit: &Visit) -> Markup {
    Table::new("brokers", visit.view().survey.brokers())
        .text("Broker", |row| {
            let about = format!("id {}, {}", row.broker.id, row.broker.client_address);
            html! { span.name title=(about) { (row.broker.name) } " " span.hint { (row.broker.rack) } }
        })
        .text("State", |row| match row.broker.phase.as_str() {
            "active" | "draining" if !row.answers => badge("critical", "No answer"),
            "active" => badge("good", "Active"),
            phase => badge("warning", &format::sentence(phase)),
        })
        .text("Version", |row| html! { (row.broker.version) })
        .minor()
        .number("Leads", |row| row.leads as f64, format::count)
        .number("Replicas", |row| row.replicas as f64, format::count)
        .minor()
        .number("Stored", |row| row.bytes as f64, format::bytes)
        .number("Load / s", |row| row.usage.map_or(f64::NAN, |usage| usage.load as f64), format::bytes)
        .minor()
        .first(usize::MAX)
}
