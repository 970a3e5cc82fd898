//! Moves a subscription or a group, after a preview of what that repeats and skips.

use super::{groups, subscriptions};
use crate::address::Address;
use crate::failure::Failure;
use crate::html::format::{self, counted};
use crate::html::layout::{GROUPS, Page, SUBSCRIPTIONS};
use crate::html::parts::{self, card, link, select, tile};
use crate::html::table::Table;
use crate::visit::Visit;
use maud::{Markup, html};
use weir_admin::modes::adopted_group;
use weir_admin::seek::{Move, Seek, Target, limit_warning};
use weir_client::consumer::From;

const PLACES: [(&str, &str); 4] = [
    ("earliest", "The oldest message"),
    ("latest", "The end"),
    ("time", "A time"),
    ("offset", "An offset"),
];

/// Returns the parameter that names what is moved.
fn kind(address: &Address) -> &'static str {
    if address.get("group").is_empty() { "subscription" } else { "group" }
}

fn seek(visit: &Visit) -> Result<Seek, Failure> {
    let address = &visit.address;
    address.required("to")?;
    let topic = Some(address.get("topic").trim()).filter(|topic| !topic.is_empty());
    Ok(Seek {
        target: match kind(address) {
            "group" => Target::Group(visit.name("group")?),
            _ => Target::Subscription(visit.name("subscription")?),
        },
        to: address.position("to", weir_proto::now_ms())?,
        topic: topic.map(|topic| visit.client().full_name(topic)),
        partition: address.number("partition")?,
    })
}

pub(crate) async fn preview(visit: &Visit) -> Result<Page, Failure> {
    let address = &visit.address;
    let kind = kind(address);
    let name = visit.name(kind)?;
    let (section, heading, group) = if kind == "group" {
        (GROUPS, groups::heading(&name, "Seek"), Some(name.clone()))
    } else {
        let adopted = adopted_group(subscriptions::named(visit)?.subscription);
        (SUBSCRIPTIONS, subscriptions::heading(&name, "Seek"), adopted)
    };
    let groups = &visit.view().groups;
    let group = groups.iter().find(|summary| Some(&summary.group.name) == group.as_ref());
    let body = html! {
        (heading)
        form.card.row action="/seek" {
            input type="hidden" name=(kind) value=(name);
            label { "Move to" (select(address, "to", &PLACES)) }
            (parts::position_field(address))
            label { "Topic" input name="topic" value=(address.get("topic")) placeholder="all" autocomplete="off"; }
            (parts::partition_field(address, "all"))
            div.actions { button { "Preview" } }
        }
        @if group.is_some_and(|summary| summary.group.members > 0) {
            (parts::alert("warning", "The group has members. Stop them, or the seek is refused."))
        }
    };
    let result = match address.get("to") {
        "" => Ok(html! { p.hint { "Nothing moves until you confirm the preview." } }),
        _ => consequences(visit).await,
    };
    Ok(Page::new(section, &name, body).followed_by(result))
}

async fn consequences(visit: &Visit) -> Result<Markup, Failure> {
    let seek = seek(visit)?;
    let moves = seek.preview(visit.client()).await?;
    let warning = match seek.target {
        Target::Subscription(_) => limit_warning(subscriptions::named(visit)?.subscription, &moves),
        Target::Group(_) => None,
    };
    // An age becomes a time, so that the seek goes where the preview has shown.
    let mut confirmed = visit.address.without(&["sort", "order", "page"]);
    if let From::Time(ms) = seek.to {
        confirmed = confirmed.with("at", format::time(ms));
    }
    let sum = |of: fn(&Move) -> u64| format::count(moves.iter().map(of).sum::<u64>() as f64);
    let bound = if moves.iter().all(Move::is_exact) { "" } else { "≤ " };
    let figures = html! {
        dl.tiles {
            (tile("Delivered again", &format!("{bound}{}", sum(Move::repeated)), "were acknowledged"))
            (tile("Skipped", &format!("{bound}{}", sum(Move::skipped)), "are never delivered"))
            (tile("Backlog afterwards", &sum(Move::backlog_after),
                &format!("instead of {}", sum(|one| one.backlog))))
        }
    };
    let label = format!("Move {}", counted(moves.len() as u64, "partition"));
    let table = Table::new("partitions", moves)
        .text("Topic", |one| link("topic", &one.topic))
        .minor()
        .text("Partition", |one| html! { (one.partition) })
        .number("Position", |one| one.from as f64, format::plain)
        .number("New position", |one| one.to as f64, format::plain)
        .number("End", |one| one.end as f64, format::plain)
        .minor()
        .number("Delivered again", |one| one.repeated() as f64, format::count)
        .minor()
        .number("Skipped", |one| one.skipped() as f64, format::count)
        .minor()
        .paged(&visit.address, "")?;
    Ok(html! {
        (figures)
        @if let Some(warning) = warning { (parts::alert("warning", &warning.text)) }
        form.confirm method="post" action="/seek" {
            (parts::hidden(&confirmed))
            (parts::submit(&label, visit.allows_changes()))
            p.hint {
                "The figures count offsets as they are now, also those that a filter skips."
                @if seek.to == From::Latest { " What is published until you confirm is skipped, too." }
            }
        }
        (card("Preview", html! {}, table))
    })
}

pub(crate) async fn apply(visit: &Visit) -> Result<Address, Failure> {
    let kind = kind(&visit.address);
    let then = Address::of(kind, &visit.name(kind)?);
    let seek = seek(visit)?;
    let client = visit.client().clone();
    let work = async move {
        match seek.apply(&client).await {
            Ok(moves) => Ok(format!("Moved {}.", counted(moves.len() as u64, "partition"))),
            Err(error) => Err(format!("The seek has failed: {error}")),
        }
    };
    Ok(visit.change("The seek is running.", work, &then).await)
}
