//! Dead letters by subscription and by reason, and redriving or skipping them.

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
use axum::http::StatusCode;
use maud::{Markup, html};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use weir_admin::dead_letter_queue::exchange_of;
use weir_admin::dead_letters::{self, Selection, belongs_to, reason};
use weir_admin::messages::{
    Cause, Cursor, Direction, Filter, Gap, Limits, Message, Position, Query,
};
use weir_admin::pending::unacknowledged;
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
    /// The position, if some of these were redriven or skipped before an earlier one.
    with_gaps: Option<&'a v1::Subscription>,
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
        let has_gaps = position.positions.iter().any(|(_, status)| status.acked_above > 0);
        all.entry(position.subscription.redrive_of).or_default().push(Source {
            topic: &summary.topic.name,
            from,
            messages: position.backlog,
            with_gaps: has_gaps.then_some(position.subscription),
        });
    }
    for subscription in &survey.metadata.subscriptions {
        let Some(summary) = topics.get(dead_letter_topic(subscription)) else { continue };
        let own = all.entry(subscription.id).or_default();
        let topic = summary.topic.name.as_str();
        if own.iter().all(|source| source.topic != topic) {
            let from = Cursor::default();
            own.push(Source { topic, from, messages: summary.messages, with_gaps: None });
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

/// The newest dead letters of a subscription that were not redriven, newest first.
struct Waiting {
    letters: Vec<Message>,
    /// If not all were read, an upper bound of their number.
    at_most: Option<u64>,
    gaps: Vec<Gap>,
}

/// Warns of batches that cannot be decoded. Deleted offsets hold no dead letters any more.
fn unreadable_warning(gaps: &[Gap]) -> Option<String> {
    let unreadable = gaps.iter().filter(|gap| matches!(gap.cause, Cause::Undecodable(_)));
    let places = Vec::from_iter(unreadable.map(Gap::to_string));
    (!places.is_empty())
        .then(|| format!("Unreadable dead letters may still wait: {}", listed(&places)))
}

async fn read(
    visit: &Visit,
    subscription: &v1::Subscription,
    sources: &[Source<'_>],
) -> Result<Waiting, Failure> {
    let mut letters = Vec::new();
    let mut gaps = Vec::new();
    let mut is_complete = true;
    for source in sources {
        let pending = match source.with_gaps {
            Some(position) => unacknowledged(visit.client(), position)
                .await
                .map_err(|error| Failure::new(StatusCode::BAD_GATEWAY, format!("{error:#}")))?,
            None => Filter::default(),
        };
        let subscription = subscription.clone();
        let cluster_id = visit.view().survey.metadata.cluster_id.clone();
        let query = Query {
            from: Position::Cursor(source.from.clone()),
            filter: pending.and(move |letter| belongs_to(letter, &subscription, &cluster_id)),
            ..Query::new(source.topic)
        };
        let page = visit.read(&query, Direction::Backward, READ).await?;
        is_complete &= page.rest.is_none();
        letters.extend(page.messages);
        gaps.extend(page.gaps);
    }
    letters.sort_by_key(|letter| Reverse(letter.append_time_ms));
    let at_most = (!is_complete).then(|| sources.iter().map(|source| source.messages).sum());
    Ok(Waiting { letters, at_most, gaps })
}

pub(crate) async fn of_subscription(visit: &Visit) -> Result<Page, Failure> {
    let subscription = subscriptions::named(visit)?.subscription;
    let name = &subscription.name;
    let sources = sources(&visit.view().survey).remove(&subscription.id).unwrap_or_default();
    let result = match dead_letter_topic(subscription) {
        "" if sources.is_empty() && exchange_of(subscription).is_some() => Ok(html! {
            section.card { p.empty {
                "This queue passes its dead letters to an exchange. List them with "
                code { "weir subscription dead-letters" } ", and return them with "
                code { "weir subscription redrive" } "."
            } }
        }),
        "" if sources.is_empty() => Ok(html! {
            section.card { p.empty {
                "This subscription keeps no dead letters. Set " code { "deadLetter.topic" } " and "
                code { "deadLetter.maxDeliveries" } " to set failing messages aside."
            } }
        }),
        topic if sources.is_empty() => Err(Failure::missing("dead-letter topic", topic)),
        _ => read(visit, subscription, &sources).await.and_then(|found| show(visit, &found)),
    };
    let heading = subscriptions::heading(name, "Dead letters");
    Ok(Page::new(DEAD_LETTERS, name, heading).followed_by(result))
}

fn show(visit: &Visit, waiting: &Waiting) -> Result<Markup, Failure> {
    let Waiting { letters, at_most, gaps } = waiting;
    let warning = unreadable_warning(gaps).map(|text| parts::alert("warning", &text));
    if letters.is_empty() && at_most.is_none() {
        let empty = html! { section.card { p.empty { "No dead letter waits for a redrive." } } };
        return Ok(warning.unwrap_or(empty));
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
    let rows = html! {
        @for letter in rows {
            (record::decoded_row(letter, visit.schemas(), Notation::Auto))
            (buttons(visit, letter))
        }
    };
    Ok(html! {
        @if let Some(warning) = warning { (warning) }
        @if let Some(at_most) = at_most {
            (parts::alert("note", &format!("These are the newest {} of up to {}.",
                format::count(letters.len() as f64), counted(*at_most, "dead letter"))))
        }
        div.pair.wide {
            (card("By reason", html! {}, reasons(address, letters)))
            (card("Redrive", html! {}, forms(visit, &shown, at_most.unwrap_or(shown.len() as u64))))
        }
        (card(&counted(shown.len() as u64, "dead letter"), tools, html! { (record::list(rows)) (pager) }))
    })
}

/// Returns the cursor that keeps a form from acting on dead letters newer than its page.
fn end_of(letters: &[&Message]) -> Cursor {
    let mut end = Cursor::default();
    letters.iter().for_each(|letter| end.advance_past(letter));
    end
}

/// Shows the forms for all dead letters, or for those with the chosen reason.
fn forms(visit: &Visit, shown: &[&Message], count: u64) -> Markup {
    let reason = visit.address.get("reason");
    let selected =
        Address::of("subscription", visit.address.get("subscription")).with("reason", reason);
    html! {
        form.stack method="post" action="/redrive" {
            (parts::hidden(&selected))
            p.hint {
                "Returns dead letters "
                @if reason.is_empty() { "of all reasons" }
                @else { "with the reason " q.name { (format::visible(reason)) } }
                " to their topic, oldest first. Plain exclusive and failover subscriptions of that \
                 topic receive them again, too."
            }
            div.row {
                label.short {
                    "At most"
                    input name="max" inputmode="numeric" required autocomplete="off" value=(count);
                }
                (parts::submit("Redrive", visit.allows_changes()))
            }
        }
        @if !reason.is_empty() && !shown.is_empty() {
            details.more {
                summary { "Skip them instead…" }
                form.actions method="post" action="/skip-dead-letters" {
                    (parts::hidden(&selected.with("max", count).with("until", end_of(shown))))
                    p.hint { "They stay in the dead-letter topic, but no redrive will return them." }
                    button disabled[!visit.allows_changes()] { "Skip all with this reason" }
                }
            }
        }
    }
}

/// Shows the buttons of one dead letter, which are visible while its row is unfolded.
fn buttons(visit: &Visit, letter: &Message) -> Markup {
    let place = record::address(&letter.topic, letter.partition, letter.offset);
    let selected = place.with("subscription", visit.address.get("subscription")).with("max", 1);
    let selected = selected.with("until", end_of(&[letter]));
    let is_read_only = !visit.allows_changes();
    html! {
        form.actions.more method="post" action="/redrive" {
            (parts::hidden(&selected))
            button disabled[is_read_only] { "Redrive this one" }
            button disabled[is_read_only] formaction="/skip-dead-letters" { "Skip this one" }
        }
    }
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

/// Returns the dead letters that a form selects, and their limit. Without one, a redrive would not
/// end while the messages fail again at once.
fn selection(form: &Address) -> Result<(Selection, u64), Failure> {
    let max = form.number::<u64>("max")?.filter(|max| *max > 0);
    let max = max.ok_or_else(|| Failure::invalid("max: use a whole number from 1"))?;
    let selection = match (form.place()?, form.get("reason")) {
        (Some(place), _) => Selection::One(place),
        (None, "") => return Ok((Selection::All, max)),
        (None, reason) => Selection::Reason(reason.to_owned()),
    };
    if form.get("until").is_empty() {
        return Ok((selection, max));
    }

    let until = form.get("until").parse::<Cursor>();
    let until = until.map_err(|_| Failure::invalid("the form is damaged; reload the page"))?;
    Ok((Selection::Before(Box::new(selection), until), max))
}

pub(crate) async fn skip(visit: &Visit) -> Result<Address, Failure> {
    let name = visit.name("subscription")?;
    let (selection, max) = selection(&visit.address)?;
    if matches!(selection, Selection::All) {
        return Err(Failure::invalid("choose a reason or one dead letter"));
    }

    let then = Address::of("subscription", &name).at("/redrive");
    let client = visit.client().clone();
    let work = async move {
        let skipped = dead_letters::skip(&client, &name, &selection, max).await;
        let skipped = skipped.map_err(|error| format!("Skipping has failed: {error:#}"))?;
        let summary = format!("Skipped {}.", counted(skipped.count, "dead letter"));
        match unreadable_warning(&skipped.gaps) {
            None => Ok(summary),
            Some(warning) => Err(format!("{summary} {warning}")),
        }
    };
    Ok(visit.change("The dead letters are being skipped.", work, &then).await)
}

pub(crate) async fn redrive(visit: &Visit) -> Result<Address, Failure> {
    let name = visit.name("subscription")?;
    let (selection, max) = selection(&visit.address)?;
    let then = Address::of("subscription", &name).at("/redrive");
    let client = visit.client().clone();
    let work = async move {
        let done = dead_letters::redrive(&client, &name, &selection, max).await;
        let done = done.map_err(|error| format!("The redrive has failed: {error:#}"))?;
        let redriven = format!("Redrove {}.", counted(done.count, "dead letter"));
        match done.left.len() as u64 {
            0 => Ok(redriven),
            left => Err(format!("{redriven} {left} could not be returned: {}", listed(&done.left))),
        }
    };
    Ok(visit.change("The redrive is running.", work, &then).await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undecodable_offsets_are_warned_of_and_deleted_ones_are_not() {
        let gap = |cause| Gap { topic: "default/dead".into(), partition: 0, offsets: 1..4, cause };
        assert_eq!(unreadable_warning(&[gap(Cause::Deleted)]), None);

        let warning = unreadable_warning(&[gap(Cause::Undecodable("cut off".into()))]).unwrap();
        assert!(warning.contains("offsets 1 to 3") && warning.contains("cut off"), "{warning}");
    }
}
