//! The browser of a topic's messages, and its live tail.

use super::topics::heading;
use crate::address::Address;
use crate::failure::Failure;
use crate::html::format::{self, counted};
use crate::html::layout::{Page, TOPICS};
use crate::html::parts::{self, select};
use crate::html::record;
use crate::html::value::{NOTATIONS, Notation};
use crate::visit::{TAILS_MAX, Visit};
use axum::http::StatusCode;
use axum::response::sse::{self, KeepAlive, Sse};
use axum::response::{IntoResponse as _, Response};
use maud::{Markup, html};
use serde_json::json;
use std::convert::Infallible;
use weir_admin::messages::{
    Cause, Cursor, Direction, Event, Filter, Limits, Options, Position, Query, Reader,
};
use weir_client::consumer::From;

/// Messages that a live tail shows each second. It skips the others.
const TAIL_RATE_MAX: u32 = 20;
/// Bytes that one page searches for messages that match a filter.
const SCANNED_BYTES_MAX: u64 = 16 << 20;
/// Number of gaps that a page names.
const GAPS_MAX: usize = 3;

const STARTS: [(&str, &str); 4] = [
    ("latest", "Newest first"),
    ("earliest", "Oldest first"),
    ("offset", "From an offset"),
    ("time", "From a time"),
];
const FILTERS: [(&str, &str); 3] =
    [("", "Contains"), ("cel", "CEL filter"), ("sql", "SQL selector")];
/// The placeholder of the filter, for each of [`FILTERS`].
const EXAMPLES: [&str; 3] = [
    "text in the key, the value or a header",
    "value.total > 100 && headers.region == 'eu'",
    "region = 'eu' AND seats > 100",
];

/// Returns the query for all messages that an address selects, wherever they are in the log.
fn selection(visit: &Visit) -> Result<Query, Failure> {
    let text = visit.address.get("filter");
    let filter = match visit.address.get("kind") {
        _ if text.is_empty() => Ok(Filter::default()),
        "" => Ok(Filter::default().containing(text)),
        "cel" => Filter::default().expression(text),
        "sql" => Filter::default().selector(text),
        other => Err(format!("its kind '{other}' is unknown; use cel or sql")),
    };
    let filter = filter.map_err(|why| Failure::invalid(format!("the filter is invalid: {why}")))?;
    Ok(Query {
        partition: visit.address.number("partition")?,
        filter: filter.decoding(visit.schemas().clone()),
        ..Query::new(visit.name("topic")?.as_str())
    })
}

fn cursor(address: &Address) -> Result<Option<Position>, Failure> {
    let text = Some(address.get("cursor")).filter(|text| !text.is_empty());
    let cursor = text.map(str::parse::<Cursor>).transpose().map_err(Failure::invalid)?;
    Ok(cursor.map(Position::Cursor))
}

pub(crate) async fn browse(visit: &Visit) -> Result<Page, Failure> {
    let name = visit.name("topic")?;
    let address = &visit.address;
    let kind = FILTERS.iter().position(|(kind, _)| *kind == address.get("kind")).unwrap_or(0);
    let body = html! {
        (heading(&name, "Messages"))
        form.card.row action="/messages" {
            input type="hidden" name="topic" value=(name);
            label { "Start" (select(address, "from", &STARTS)) }
            (parts::position_field(address))
            (parts::partition_field(address, "all"))
            label { "Filter by" (select(address, "kind", &FILTERS)) }
            label.grow {
                "Filter"
                input name="filter" value=(address.get("filter")) autocomplete="off"
                    spellcheck="false" placeholder=(EXAMPLES[kind]) data-examples=(json!(EXAMPLES));
            }
            label { "Format" (select(address, "format", &NOTATIONS)) }
            div.actions {
                button.primary { "Show" }
                button name="live" value="1" { "Live tail" }
            }
        }
    };
    Ok(Page::new(TOPICS, &name, body).followed_by(results(visit).await))
}

/// Offers to apply an expression as a filter, if it was searched for as a text.
fn expression_hint(address: &Address) -> Markup {
    let text = address.get("filter");
    let is_expression = address.get("kind").is_empty()
        && text.contains(['.', '=', '<', '>'])
        && Filter::default().expression(text).is_ok();
    html! {
        @if is_expression {
            p.alert.warning {
                "“Contains” searches for this exact text. "
                a href=(address.without(&["cursor"]).with("kind", "cel")) { "Use it as a CEL filter" }
            }
        }
    }
}

async fn results(visit: &Visit) -> Result<Markup, Failure> {
    let address = &visit.address;
    let notation = Notation::of(address)?;
    let is_live = !address.get("live").is_empty();
    let start =
        if is_live { From::Latest } else { address.position("from", weir_proto::now_ms())? };
    let from = match start {
        From::Latest => None,
        From::Earliest => Some(Position::Earliest),
        From::Offset(offset) | From::OffsetOf { offset, .. } => Some(Position::Offset(offset)),
        From::Time(ms) => Some(Position::Time(ms)),
    };
    let mut query = selection(visit)?;
    let (direction, further) = match (from, cursor(address)?) {
        (None, cursor) => {
            query.until = cursor.unwrap_or(Position::Latest);
            (Direction::Backward, "Older")
        }
        (Some(from), cursor) => {
            query.from = cursor.unwrap_or(from);
            (Direction::Forward, "Newer")
        }
    };
    let limits = Limits { scanned_bytes: SCANNED_BYTES_MAX, ..Limits::default() };
    let page = visit.read(&query, direction, limits).await?;
    let found = counted(page.messages.len() as u64, "message");
    let is_filtered = !address.get("filter").is_empty();
    let tail = is_live.then(|| address.at("/tail").with("cursor", &page.origin));
    Ok(html! {
        @if page.messages.is_empty() { (expression_hint(address)) }
        @for gap in page.gaps.iter().take(GAPS_MAX) { (parts::alert("warning", &gap.to_string())) }
        @if page.gaps.len() > GAPS_MAX {
            (parts::alert("warning", &counted((page.gaps.len() - GAPS_MAX) as u64, "further gap")))
        }
        section.card {
            header {
                @if let Some(tail) = &tail {
                    p id="tail" role="status" data-source=(tail) data-rate=(TAIL_RATE_MAX) { "Connecting…" }
                    button id="stop" type="button" { "Stop" }
                } @else {
                    p role="status" {
                        (found)
                        @if is_filtered { " of the " (format::count(page.scanned as f64)) " searched" }
                    }
                }
            }
            (record::list(html! {
                @for message in &page.messages { (record::decoded_row(message, visit.schemas(), notation)) }
            }))
            @if tail.is_none() && (page.rest.is_some() || !address.get("cursor").is_empty()) {
                nav.pager aria-label="Pages" {
                    a.button href=(address.without(&["cursor"])) { "First page" }
                    @if let Some(rest) = &page.rest {
                        a.button href=(address.with("cursor", rest)) { (further) }
                    }
                }
            }
        }
    })
}

/// Sends new messages as server-sent events, each with `row`, `skipped`, `note` or `error`.
pub(crate) async fn tail(visit: &Visit) -> Result<Response, Failure> {
    let notation = Notation::of(&visit.address)?;
    let permit = visit.console.tails.clone().try_acquire_owned().map_err(|_| {
        let message = format!("{TAILS_MAX} live tails are open; stop one of them");
        Failure::new(StatusCode::TOO_MANY_REQUESTS, message)
    })?;
    let from = cursor(&visit.address)?.unwrap_or(Position::Latest);
    let query = Query { from, ..selection(visit)? };
    let options = Options { follow: true, per_second_max: Some(TAIL_RATE_MAX), last: None };
    let reader = Reader::open(visit.client(), &query, options).await?;
    let state = (reader, visit.schemas().clone(), permit);
    let events = futures::stream::unfold(Some(state), move |open| async move {
        let (mut reader, schemas, permit) = open?;
        let next = reader.next().await.transpose()?;
        let data = match &next {
            Ok(Event::Message(message)) => {
                json!({"row": record::decoded_row(message, &schemas, notation).into_string()})
            }
            Ok(Event::Gap(gap)) if matches!(gap.cause, Cause::Sampled) => {
                json!({"skipped": gap.count()})
            }
            Ok(Event::Gap(gap)) => json!({"note": gap.to_string()}),
            Err(error) => json!({"error": error.to_string()}),
        };
        let event = sse::Event::default().data(data.to_string());
        Some((Ok::<_, Infallible>(event), next.is_ok().then_some((reader, schemas, permit))))
    });

    // Without this header, nginx holds events back until its buffer is full.
    let unbuffered = [("x-accel-buffering", "no")];
    Ok((unbuffered, Sse::new(events).keep_alive(KeepAlive::default())).into_response())
}
