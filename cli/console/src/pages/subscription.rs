//! The page that tells why a subscription lags.

use super::delivery;
use super::subscriptions::{at_least, heading, named};
use crate::address::Address;
use crate::failure::Failure;
use crate::history::Of;
use crate::html::chart::{ACKNOWLEDGED, BACKLOG, PUBLISHED, chart};
use crate::html::format::{self, counted};
use crate::html::layout::{Page, SUBSCRIPTIONS};
use crate::html::parts::{self, badge, card, link, tile};
use crate::html::record;
use crate::html::table::Table;
use crate::visit::Visit;
use maud::{Markup, html};
use std::time::Duration;
use tokio::time::timeout;
use weir_admin::modes::{adopted_group, mode_of, when_full};
use weir_admin::rates::SubscriptionRate;
use weir_admin::survey::SubscriptionSummary;
use weir_proto::{limits, v1};

/// Time after which the page is shown without the oldest message.
const OLDEST_WITHIN: Duration = Duration::from_millis(500);

pub(crate) async fn show(visit: &Visit) -> Result<Page, Failure> {
    let summary = named(visit)?;
    let oldest = oldest(visit, &summary).await;
    let view = visit.view();
    let name = &summary.subscription.name;
    let spec = summary.subscription.spec.clone().unwrap_or_default();
    let rate = view.rates.subscription(name);
    let of = Of::Subscription(name.clone());
    let own = view.findings.iter().filter(|finding| finding.subject.kind() == "subscription");
    let own = Vec::from_iter(own.filter(|finding| finding.subject.name() == name));
    let age = summary.oldest_age_ms.map_or(f64::NAN, |ms| ms as f64);
    let in_flight = summary.positions.iter().map(|(_, status)| status.in_flight).sum();
    let body = html! {
        (heading(name, "Overview"))
        div.optional {
            @for finding in &own { (parts::explanation(finding)) }
            @if summary.unreported > 0 {
                (parts::alert("warning", &format!(
                    "The figures lack {} that no leader reports.",
                    counted(summary.unreported as u64, "partition"))))
            } @else if own.is_empty() {
                div.explanation.good { p {
                    (badge("good", "Keeps up")) " " strong { "No message has waited for long." }
                } }
            }
        }
        dl.tiles {
            (tile("Backlog", &at_least(summary.backlog, summary.unreported),
                &trend(summary.backlog, rate)))
            (tile("Oldest message", &format::age(age),
                "unacknowledged"))
            (tile("Consumers", &format::count(summary.consumers.into()),
                &format!("{} in flight", counted(in_flight, "message"))))
            (tile("Published / s", &format::rate(rate.published),
                &format!("to {}", counted(summary.subscription.topics.len() as u64, "topic"))))
            (tile("Acknowledged / s", &format::rate(rate.acknowledged), "or skipped"))
        }
        div.pair {
            (chart(visit, "Backlog", &of, &[BACKLOG]))
            (chart(visit, "Messages per second", &of, &[PUBLISHED, ACKNOWLEDGED]))
        }
        div.optional { @if let Some(oldest) = oldest { (oldest) } }
        (card("Partitions", html! {}, partitions(visit, &summary)?))
        div.pair {
            (card("Settings", html! {}, settings(summary.subscription, &spec)))
            (card("Messages that were not delivered", html! {}, undelivered(&summary)))
        }
    };
    Ok(Page::new(SUBSCRIPTIONS, name, body).live())
}

/// Says where a backlog is heading.
pub(crate) fn trend(backlog: u64, rate: SubscriptionRate) -> String {
    match rate.growth {
        _ if backlog == 0 => "nothing waits".to_owned(),
        growth if growth >= 0.5 => format!("grows by {} / s", format::rate(growth)),
        growth if growth <= -0.5 => {
            format!("empty in about {}", format::age(backlog as f64 / -growth * 1_000.0))
        }
        _ => "steady".to_owned(),
    }
}

/// Shows the oldest unacknowledged message, which is often the one that a consumer fails on.
async fn oldest(visit: &Visit, summary: &SubscriptionSummary<'_>) -> Option<Markup> {
    let message = weir_admin::delivery::oldest(&summary.positions)?;
    let (content, status) = tokio::join!(
        timeout(OLDEST_WITHIN, delivery::content(visit, &message)),
        timeout(OLDEST_WITHIN, weir_admin::delivery::describe(visit.client(), &message)),
    );
    let body = html! {
        @if let Ok(Ok(status)) = &status { (delivery::state(status)) }
        @if let Ok(content) = content { (content) } @else { p.empty { "It was not read in time." } }
    };

    let v1::MessageRequest { ref topic, offset, .. } = message;
    let partition = message.partition();
    let seek = Address::of("subscription", &message.subscription).at("/seek");
    let seek = seek.with("topic", topic).with("partition", partition).with("to", "offset");

    // Brokers before version 0.3.0 do not describe a message, but count its failures.
    let position =
        summary.positions.iter().find(|(log, _)| log.topic == *topic && log.partition == partition);
    let failures = position.map_or(0, |(_, status)| status.oldest_failures);
    let is_described = matches!(status, Ok(Ok(_)));
    let tools = html! {
        span.links {
            @if !is_described && failures > 0 {
                (badge("warning", &format!("Failed {}", counted(failures.into(), "time"))))
            }
            a href=(record::address(topic, partition, offset)) {
                "Partition " (partition) ", offset " (offset)
            }
            @if adopted_group(summary.subscription).is_none() {
                a href=(delivery::address(&message)) { "Skip it…" }
            }
            a href=(seek.with("at", offset + 1)) { "Seek past it…" }
        }
    };
    Some(card("Oldest unacknowledged message", tools, body))
}

fn partitions(visit: &Visit, summary: &SubscriptionSummary<'_>) -> Result<Markup, Failure> {
    let now_ms = visit.view().survey.taken_ms;
    let most = summary.positions.iter().map(|(_, status)| status.backlog).max().unwrap_or(0);
    let age = |oldest_ms: u64| now_ms.saturating_sub(oldest_ms) as f64;
    Table::new("partitions", summary.positions.clone())
        .text("Topic", |(log, _)| link("topic", &log.topic))
        .minor()
        .text("Partition", |(log, status)| {
            let waiting = Address::of("topic", &log.topic).at("/messages").with("from", "offset");
            let waiting = waiting.with("partition", log.partition).with("at", status.position);
            html! {
                a href=(waiting) title="Messages from the position on" { (log.partition) }
                @if !status.stalled_by.is_empty() { " " (badge("critical", "Stalled")) }
                @if status.backlog_full { " " (badge("warning", "Full")) }
            }
        })
        .ranked("Backlog", |(_, s)| s.backlog as f64, |(_, s)| parts::bar(s.backlog, most))
        .number("Oldest", |(_, status)| status.oldest_ms.map_or(f64::NAN, age), format::age)
        .number("Position", |(_, status)| status.position as f64, format::plain)
        .minor()
        .number("End", |(log, _)| log.high_watermark as f64, format::plain)
        .minor()
        .number("Acknowledged above", |(_, status)| status.acked_above as f64, format::count)
        .minor()
        .number("In flight", |(_, status)| status.in_flight as f64, format::count)
        .minor()
        .number("Consumers", |(_, status)| status.consumers.into(), format::count)
        .minor()
        .paged(&visit.address, "")
}

fn settings(subscription: &v1::Subscription, spec: &v1::SubscriptionSpec) -> Markup {
    let routing_keys = spec.routing_keys.join(", ");
    let texts = [
        ("topic", spec.topic.as_str()),
        ("mode", mode_of(spec)),
        ("paused", if spec.paused { "true" } else { "" }),
        ("priorities", if spec.priorities { "true" } else { "" }),
        ("filter", spec.filter.as_str()),
        ("selector", spec.selector.as_str()),
        ("routingKeys", routing_keys.as_str()),
        ("push.endpoint", spec.push.as_ref().map_or("", |push| push.endpoint.as_str())),
        ("backlogQuota.whenFull", spec.backlog_quota.map_or("", when_full)),
        ("deadLetter.topic", spec.dead_letter_topic.as_str()),
    ];
    html! {
        (parts::settings(&texts, &limits::of_subscription(spec)))
        @if let Some(group) = adopted_group(subscription) {
            p.more { "It follows the consumer group " (link("group", &group)) "." }
        }
    }
}

fn undelivered(summary: &SubscriptionSummary<'_>) -> Markup {
    let sum = |of: fn(&v1::SubscriptionStatus) -> u64| {
        format::count(summary.positions.iter().map(|(_, status)| of(status)).sum::<u64>() as f64)
    };
    html! {
        dl.fields {
            dt { "Expired" } dd { (sum(|status| status.expired)) }
            dt { "Removed from a full backlog" } dd { (sum(|status| status.overflowed)) }
            dt { "Not selected by its filters" } dd { (sum(|status| status.skipped)) }
            dt { "Of these, because the filter failed" } dd { (sum(|status| status.filter_failures)) }
            dt { "Not decodable" } dd { (sum(|status| status.undecodable)) }
        }
    }
}
