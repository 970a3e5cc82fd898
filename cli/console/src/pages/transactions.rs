//! The transactions and half messages of the console's namespace.

use crate::address::Address;
use crate::failure::Failure;
use crate::html::format;
use crate::html::layout::{Page, TRANSACTIONS};
use crate::html::parts::{self, badge};
use crate::html::table::Table;
use crate::visit::Visit;
use maud::{Markup, html};
use weir_proto::{levels, v1};

const UNFINISHED: &str = "Unfinished";
const ALL: &str = "All";

/// A transaction with the text in which a search looks: its name and its id.
struct Row {
    status: v1::TransactionStatus,
    searched: String,
}

pub(crate) async fn list(visit: &Visit) -> Result<Page, Failure> {
    let metadata = &visit.view().survey.metadata;
    let shows_all = !visit.address.get("all").is_empty();
    let address = visit.address.without(&["all", "page"]);
    let choices = [(UNFINISHED, address.clone()), (ALL, address.with("all", 1))];
    let content = match why_unavailable(metadata.feature_level) {
        Some(why) => parts::alert("note", &why),
        None => match visit.client().transactions(shows_all).await {
            Ok(all) => content(all, &visit.address, weir_proto::now_ms())?,
            Err(why) => {
                parts::alert("warning", &format!("The transactions cannot be listed: {why}"))
            }
        },
    };
    let body = html! {
        header.title {
            h1 { "Transactions" }
            span.hint { "and half messages in the namespace " (metadata.namespace) }
            (parts::choices("segments", "States", &choices, if shows_all { ALL } else { UNFINISHED }))
        }
        (content)
    };
    let page = Page::new(TRANSACTIONS, "Transactions", body);
    // Coordinators remember too many ended ones to list them every two seconds.
    Ok(if shows_all { page } else { page.live() })
}

/// Explains a feature level without transactions. It is 0 until the cluster has been read.
fn why_unavailable(level: u32) -> Option<String> {
    let needed = levels::TRANSACTIONS;
    (1..needed).contains(&level).then(|| {
        format!(
            "Transactions need feature level {needed}, and this cluster has level {level}. \
             Upgrade all brokers, and finalize the upgrade."
        )
    })
}

fn content(all: Vec<v1::TransactionStatus>, at: &Address, now_ms: u64) -> Result<Markup, Failure> {
    let parked = all.iter().filter(|status| status.state == "parked").count() as u64;
    let row = |status: v1::TransactionStatus| Row {
        searched: format!("{} {}", status.name, status.id),
        status,
    };
    let age = |row: &Row| match row.status.started_ms {
        0 => f64::NAN,
        started_ms => now_ms.saturating_sub(started_ms) as f64,
    };
    let table = Table::new("transactions", all.into_iter().map(row).collect())
        .name("Name", |row| row.searched.as_str(), |row| name(&row.status))
        .text("State", |row| state(&row.status.state))
        .text("Kind", |row| html! { (kind(&row.status.kind)) })
        .minor()
        .number("Age", age, format::age)
        .text("Next", |row| html! { (next(&row.status, now_ms)) })
        .minor()
        .number("Checks", |row| row.status.checks.into(), format::count)
        .minor()
        .number("Held", |row| row.status.staged_bytes as f64, format::bytes)
        .minor();
    Ok(html! {
        div.optional {
            @if parked > 0 {
                div.explanation.warning {
                    p { strong { "No producer is asked about " (format::counted(parked, "parked half message")) "." } }
                    p.hint {
                        "Decide with " code { "weir transaction commit" } " or " code { "rollback" }
                        ", or start the checks again with " code { "resume" } "."
                    }
                }
            }
        }
        section.card { (table.paged(at, "Age")?) }
    })
}

fn name(status: &v1::TransactionStatus) -> Markup {
    html! {
        (parts::name(&status.name))
        @if !status.id.is_empty() { div.hint { span.name { (format::visible(&status.id)) } } }
    }
}

fn state(state: &str) -> Markup {
    let class = match state {
        "parked" => "warning",
        "open" | "committing" | "aborting" => "note",
        "committed" => "good",
        _ => "",
    };
    badge(class, &format::sentence(state))
}

fn kind(kind: &str) -> &str {
    match kind {
        "half" => "Half message",
        "kafka" => "Kafka",
        "native" => "Native",
        other => other,
    }
}

/// Says what happens to an open transaction unless its producer decides it.
fn next(status: &v1::TransactionStatus, now_ms: u64) -> String {
    let event = if status.kind == "half" { "Check" } else { "Timeout" };
    match status.due_ms {
        0 => format::UNKNOWN.to_owned(),
        due_ms if due_ms <= now_ms => format!("{event} is due"),
        due_ms => format!("{event} in {}", format::age((due_ms - now_ms) as f64)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_level_below_that_of_transactions_is_explained() {
        let text = why_unavailable(8).unwrap();
        assert!(text.contains("need feature level 9, and this cluster has level 8"), "{text}");
        assert_eq!([0, levels::TRANSACTIONS].map(why_unavailable), [None, None]);
    }

    #[test]
    fn parked_half_messages_are_counted_and_a_search_finds_an_id() {
        let half = |id: &str, state: &str, due_ms| v1::TransactionStatus {
            name: "shop/checkout".into(),
            id: id.into(),
            kind: "half".into(),
            state: state.into(),
            due_ms,
            ..Default::default()
        };
        let all = vec![half("order-7", "parked", 0), half("order-8", "open", 1)];
        let page = content(all, &Address::parse("/", b"q=order-8"), 2).unwrap().into_string();
        assert!(page.contains("about 1 parked half message."), "{page}");
        assert!(page.contains("Check is due") && !page.contains("order-7"), "{page}");
    }
}
