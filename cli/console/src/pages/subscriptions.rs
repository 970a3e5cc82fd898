//! Lists of subscriptions, and what the pages of one share.

use crate::failure::Failure;
use crate::history::Of;
use crate::html::chart::{BACKLOG, sparkline};
use crate::html::format;
use crate::html::layout::{Page, SUBSCRIPTIONS};
use crate::html::parts::{self, badge, link};
use crate::html::table::Table;
use crate::visit::Visit;
use maud::{Markup, html};
use weir_admin::survey::SubscriptionSummary;

pub(crate) fn heading(name: &str, current: &str) -> Markup {
    let tabs = [
        ("Overview", "/subscription"),
        ("Consumers", "/consumers"),
        ("Seek", "/seek"),
        ("Dead letters", "/redrive"),
    ];
    parts::heading("subscription", name, &tabs, current)
}

/// Returns the subscriptions except the internal ones.
pub(crate) fn visible(visit: &Visit) -> Vec<SubscriptionSummary<'_>> {
    let all = visit.view().survey.subscriptions().into_iter();
    all.filter(|summary| !summary.subscription.internal).collect()
}

/// Returns the subscription that the address names.
pub(crate) fn named(visit: &Visit) -> Result<SubscriptionSummary<'_>, Failure> {
    let name = visit.name("subscription")?;
    let found = visible(visit).into_iter().find(|summary| summary.subscription.name == name);
    found.ok_or_else(|| Failure::missing("subscription", &name))
}

/// Shows a backlog, which is a lower bound while partitions are not reported.
pub(crate) fn at_least(backlog: u64, unreported: usize) -> String {
    format!("{}{}", if unreported > 0 { "≥ " } else { "" }, format::count(backlog as f64))
}

pub(crate) fn table<'a>(
    visit: &'a Visit,
    rows: Vec<SubscriptionSummary<'a>>,
) -> Table<'a, SubscriptionSummary<'a>> {
    let view = visit.view();
    let worst = parts::worst(&view.findings, "subscription");
    let rate = move |row: &SubscriptionSummary<'_>| view.rates.subscription(&row.subscription.name);
    Table::new("subscriptions", rows)
        .name(
            "Subscription",
            |row| row.subscription.name.as_str(),
            |row| link("subscription", &row.subscription.name),
        )
        .text("State", move |row| match worst.get(row.subscription.name.as_str()) {
            Some(finding) => parts::reason(finding),
            None if row.unreported > 0 => badge("warning", "Not reported"),
            None => badge("good", "Keeps up"),
        })
        .ranked(
            "Backlog",
            |row| row.backlog as f64,
            |row| html! { (at_least(row.backlog, row.unreported)) },
        )
        .text("Trend", move |row| {
            sparkline(visit, &Of::Subscription(row.subscription.name.clone()), BACKLOG)
        })
        .minor()
        .number("Oldest", |row| row.oldest_age_ms.map_or(f64::NAN, |ms| ms as f64), format::age)
        .minor()
        .number("Consumers", |row| row.consumers.into(), format::count)
        .minor()
        .number("Published / s", move |row| rate(row).published, format::rate)
        .minor()
        .number("Acknowledged / s", move |row| rate(row).acknowledged, format::rate)
        .minor()
}

pub(crate) fn list(visit: &Visit) -> Result<Page, Failure> {
    let topic = visit.address.get("topic");
    let mut rows = visible(visit);
    rows.retain(|row| topic.is_empty() || row.subscription.topics.iter().any(|own| own == topic));
    let count = format::count(rows.len() as f64);
    let body = html! {
        header.title {
            h1 { "Subscriptions" }
            span.hint { (count) @if !topic.is_empty() { " of " (link("topic", topic)) } }
        }
        section.card { (table(visit, rows).paged(&visit.address, "Backlog")?) }
    };
    Ok(Page::new(SUBSCRIPTIONS, "Subscriptions", body).live())
}
