//! Dead letters by subscription and by reason, and their redrive.

use super::subscriptions;
use crate::address::Address;
use crate::failure::Failure;
use crate::history::Of;
use crate::html::chart::{PUBLISHED, sparkline};
use crate::html::format::{self, counted};
use crate::html::layout::{DEAD_LETTERS, Page};
use crate::html::parts::{self, badge, card, link};
use crate::html::record;
use crate::html::table::{Table, page_of};
use crate::html::value::Notation;
use crate::visit::Visit;
use maud::{Markup, html};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use weir_admin::messages::{Cursor, Direction, Filter, Limits, Message, Position, Query};
use weir_admin::redrive::{self, FAILED};
use weir_admin::survey::Survey;
use weir_admin::words::listed;
use weir_proto::v1;

/// How much of a dead-letter topic is read for one page.
const READ: Limits = Limits { messages: 10_000, bytes: 16 << 20, scanned_bytes: 16 << 20 };
/// Number of reasons that are listed. Each rejection may have a text of its own.
const REASONS_MAX: usize = 10;

/// The part of a dead-letter topic that the redrives of one subscription have not passed.
struct Source<'a> {
    topic: &'a str,
    /// Position in each partition. It is empty before the first redrive.
    from: Cursor,
    /// Messages from there on, also those of other subscriptions.
    messages: u64,
    /// True if some of them were redriven while an earlier one could not be.
    has_redriven: bool,
}

/// Returns the sources of each subscription by its id: its dead-letter topic if that is visible,
/// and the former ones.
fn sources(survey: &Survey) -> HashMap<u64, Vec<Source<'_>>> {
    let topics = survey.topics();
    let topics: HashMap<_, _> = topics.iter().map(|t| (t.topic.name.as_str(), t)).collect();
    let mut all: HashMap<u64, Vec<Source<'_>>> = HashMap::new();
    for position in survey.subscriptions().iter().filter(|s| s.subscription.redrive_of != 0) {
        let name = position.subscription.topics.first();
        let Some(summary) = name.and_then(|name| topics.get(name.as_str())) else { continue };
        let mut from = Cursor::default();
        for (log, status) in &position.positions {
            from.set(summary.topic.id, log.partition, status.position);
        }
        all.entry(position.subscription.redrive_of).or_default().push(Source {
            topic: &summary.topic.name,
            from,
            messages: position.backlog,
            has_redriven: position.positions.iter().any(|(_, status)| status.acked_above > 0),
        });
    }
    for subscription in &survey.metadata.subscriptions {
        let Some(summary) = topics.get(dead_letter_topic(subscription)) else { continue };
        let own = all.entry(subscription.id).or_default();
        let topic = summary.topic.name.as_str();
        if own.iter().all(|source| source.topic != topic) {
            let from = Cursor::default();
            own.push(Source { topic, from, messages: summary.messages, has_redriven: false });
        }
    }
    all
}

fn dead_letter_topic(subscription: &v1::Subscription) -> &str {
    subscription.spec.as_ref().map_or("", |spec| &spec.dead_letter_topic)
}

pub(crate) fn list(visit: &Visit) -> Result<Page, Failure> {
    let view = visit.view();
    let sources = sources(&view.survey);
    let all = view.survey.metadata.subscriptions.iter().filter(|s| !s.internal);
    let rows = all.filter(|s| sources.contains_key(&s.id) || !dead_letter_topic(s).is_empty());
    let rows = Vec::from_iter(rows);
    let mut users: HashMap<&str, u32> = HashMap::new();
    for source in rows.iter().filter_map(|row| sources.get(&row.id)).flatten() {
        *users.entry(source.topic).or_default() += 1;
    }
    let waiting =
        |id: u64| Some(sources.get(&id)?.iter().map(|source| source.messages).sum::<u64>());
    let is_shared = |id: u64| sources[&id].iter().any(|source| users[source.topic] > 1);
    let table = Table::new("subscriptions with a dead-letter topic", rows)
        .name(
            "Subscription",
            |row| row.name.as_str(),
            |row| {
                let address = Address::of("subscription", &row.name).at("/redrive");
                html! { a href=(address) { (parts::name(&row.name)) } }
            },
        )
        .text("Dead-letter topic", |row| link("topic", dead_letter_topic(row)))
        .minor()
        .ranked(
            "Not redriven",
            |row| waiting(row.id).map_or(f64::NAN, |count| count as f64),
            |row| match waiting(row.id) {
                None => badge("warning", "Topic not found"),
                Some(count) => html! {
                    @if count > 0 && is_shared(row.id) {
                        span title="Other subscriptions share the topic" { "≤ " }
                    }
                    (format::count(count as f64))
                },
            },
        )
        .number(
            "Arriving / s",
            |row| view.rates.topic(dead_letter_topic(row)).messages,
            format::rate,
        )
        .minor()
        .text("Trend", |row| sparkline(visit, &Of::Topic(dead_letter_topic(row).into()), PUBLISHED))
        .minor()
        .paged(&visit.address, "Not redriven")?;
    let body = html! { header.title { h1 { "Dead letters" } } section.card { (table) } };
    Ok(Page::new(DEAD_LETTERS, "Dead letters", body).live())
}

/// Returns why a message is a dead letter, with the text of its rejection.
fn reason(message: &Message) -> String {
    let header = |name| message.record.header(name).map(|text| String::from_utf8_lossy(text));
    let reason = header("weir-dead-reason").unwrap_or("unknown".into());
    match header("weir-dead-detail").filter(|detail| !detail.is_empty()) {
        Some(detail) => format!("{reason}: {detail}"),
        None => reason.into_owned(),
    }
}

/// The newest dead letters of a subscription that were not redriven, newest first.
struct Waiting {
    letters: Vec<Message>,
    /// If not all were read, an upper bound of their number.
    at_most: Option<u64>,
}

async fn read(visit: &Visit, name: &str, sources: &[Source<'_>]) -> Result<Waiting, Failure> {
    let mut letters = Vec::new();
    let mut is_complete = true;
    for source in sources {
        let name = name.to_owned();
        let is_own = move |m: &Message| m.record.header(FAILED).is_some_and(|of| *of == name);
        let query = Query {
            from: Position::Cursor(source.from.clone()),
            filter: Filter::default().and(is_own),
            ..Query::new(source.topic)
        };
        let page = visit.read(&query, Direction::Backward, READ).await?;
        is_complete &= page.rest.is_none();
        letters.extend(page.messages);
    }
    letters.sort_by_key(|letter| Reverse(letter.append_time_ms));
    let at_most = (!is_complete).then(|| sources.iter().map(|source| source.messages).sum());
    Ok(Waiting { letters, at_most })
}

pub(crate) async fn of_subscription(visit: &Visit) -> Result<Page, Failure> {
    let subscription = subscriptions::named(visit)?.subscription;
    let name = &subscription.name;
    let sources = sources(&visit.view().survey).remove(&subscription.id).unwrap_or_default();
    let result = match dead_letter_topic(subscription) {
        "" if sources.is_empty() => Ok(html! {
            section.card { p.empty {
                "This subscription keeps no dead letters. Set " code { "deadLetter.topic" } " and "
                code { "deadLetter.maxDeliveries" } " to set failing messages aside."
            } }
        }),
        topic if sources.is_empty() => Err(Failure::missing("dead-letter topic", topic)),
        _ => read(visit, name, &sources).await.and_then(|found| show(visit, &found, &sources)),
    };
    let heading = subscriptions::heading(name, "Dead letters");
    Ok(Page::new(DEAD_LETTERS, name, heading).followed_by(result))
}

fn show(visit: &Visit, waiting: &Waiting, sources: &[Source<'_>]) -> Result<Markup, Failure> {
    let Waiting { letters, at_most } = waiting;
    if letters.is_empty() && at_most.is_none() {
        return Ok(html! { section.card { p.empty { "No dead letter waits for a redrive." } } });
    }
    let address = &visit.address;
    let chosen = address.get("reason");
    let shown = letters.iter().filter(|letter| chosen.is_empty() || reason(letter) == chosen);
    let shown = Vec::from_iter(shown);
    let (rows, pager) = page_of(&shown, address, "dead letters")?;
    let tools = html! {
        @if !chosen.is_empty() {
            span.links {
                span.name { (format::visible(chosen)) }
                a href=(address.without(&["reason", "page"])) { "Show all" }
            }
        }
    };
    let rows = html! { @for letter in rows { (record::row(letter, Notation::Auto)) } };
    Ok(html! {
        @if let Some(at_most) = at_most {
            (parts::alert("note", &format!("These are the newest {} of up to {}.",
                format::count(letters.len() as f64), counted(*at_most, "dead letter"))))
        }
        @if sources.iter().any(|source| source.has_redriven) {
            (parts::alert("note", "A redrive has left a dead letter behind. Later ones in its \
                partition are listed even if they were redriven, and are not redriven twice."))
        }
        div.pair.wide {
            (card("By reason", html! {}, reasons(address, letters)))
            (card("Redrive", html! {}, html! {
                form.stack method="post" action="/redrive" {
                    input type="hidden" name="subscription" value=(address.get("subscription"));
                    p.hint {
                        "Returns dead letters of all reasons to their topic, oldest first. Plain \
                         exclusive and failover subscriptions of that topic receive them again, too."
                    }
                    div.row {
                        label.short {
                            "At most"
                            input name="max" inputmode="numeric" required autocomplete="off"
                                value=(at_most.unwrap_or(letters.len() as u64));
                        }
                        (parts::submit("Redrive", visit.allows_changes()))
                    }
                }
            }))
        }
        (card(&counted(shown.len() as u64, "dead letter"), tools, html! { (record::list(rows)) (pager) }))
    })
}

fn reasons(address: &Address, letters: &[Message]) -> Markup {
    // The number of each reason, and the time of its newest dead letter.
    let mut counts: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    for letter in letters {
        counts.entry(reason(letter)).or_insert((0, letter.append_time_ms)).0 += 1;
    }
    let mut rows = Vec::from_iter(counts);
    rows.sort_by_key(|(_, (count, _))| Reverse(*count));
    let most = rows.first().map_or(0, |(_, (count, _))| *count);
    let others = rows.len().saturating_sub(REASONS_MAX) as u64;
    let now_ms = weir_proto::now_ms();
    let table = Table::new("reasons", rows)
        .text("Reason", |(reason, _)| {
            let chosen = address.without(&["page"]).with("reason", reason);
            html! { a.name href=(chosen) { (format::visible(reason)) } }
        })
        .ranked("Count", |(_, (n, _))| *n as f64, |(_, (n, _))| parts::bar(*n, most))
        .number("Newest", |(_, (_, ms))| now_ms.saturating_sub(*ms) as f64, format::age)
        .minor()
        .first(REASONS_MAX);
    html! { (table) @if others > 0 { p.more.hint { "And " (counted(others, "rarer reason")) "." } } }
}

/// Starts a redrive. It needs a limit, or it would not end while the messages fail again at once.
pub(crate) async fn redrive(visit: &Visit) -> Result<Address, Failure> {
    let name = visit.name("subscription")?;
    let max = visit.address.number::<u64>("max")?.filter(|max| *max > 0);
    let max = max.ok_or_else(|| Failure::invalid("max: use a whole number from 1"))?;
    let then = Address::of("subscription", &name).at("/redrive");
    let client = visit.client().clone();
    let work = async move {
        let done = redrive::redrive(&client, &name, max).await;
        let done = done.map_err(|error| format!("The redrive has failed: {error:#}"))?;
        let redriven = format!("Redrove {}.", counted(done.count, "dead letter"));
        match done.left.len() as u64 {
            0 => Ok(redriven),
            left => Err(format!("{redriven} {left} could not be returned: {}", listed(&done.left))),
        }
    };
    Ok(visit.change("The redrive is running.", work, &then).await)
}
