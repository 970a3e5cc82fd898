//! The connections of clients, and the consumers of a subscription.

use super::{delivery, subscriptions};
use crate::failure::Failure;
use crate::html::format;
use crate::html::layout::{OVERVIEW, Page, SUBSCRIPTIONS};
use crate::html::parts::{self, card};
use crate::html::table::Table;
use crate::visit::Visit;
use maud::{Markup, html};
use weir_admin::clients::{self, Listing, address_of};
use weir_admin::modes::adopted_group;
use weir_proto::v1;

/// A consumer, or a connection alone, with the text in which a search looks.
struct Row {
    consumer: v1::ConsumerStatus,
    connection: v1::ClientConnection,
    searched: String,
}

impl Row {
    fn new(mut consumer: v1::ConsumerStatus) -> Self {
        let connection = consumer.connection.take().unwrap_or_default();
        let v1::ClientConnection { client, principal, address, .. } = &connection;
        let searched = format!("{} {client} {principal} {address}", consumer.name);
        Self { consumer, connection, searched }
    }
}

fn name(text: &str) -> Markup {
    html! { @if text.is_empty() { span.hint { "no name" } } @else { span.name { (format::visible(text)) } } }
}

fn with_connection(table: Table<'_, Row>) -> Table<'_, Row> {
    table
        .text("Principal", |row| name(&row.connection.principal))
        .minor()
        .text("Protocol", |row| html! { (row.connection.protocol) })
        .minor()
        .text("Address", |row| html! { (address_of(&row.connection)) })
        .text("Broker", |row| html! { (row.connection.broker) })
        .minor()
}

fn warnings(omissions: &[String]) -> Markup {
    html! { div.optional { @for omission in omissions { (parts::alert("warning", omission)) } } }
}

pub(crate) async fn connections(visit: &Visit) -> Result<Page, Failure> {
    let Listing { rows, omissions } =
        clients::connections(visit.client(), visit.address.get("q").trim()).await?;
    let row = |connection| {
        Row::new(v1::ConsumerStatus { connection: Some(connection), ..Default::default() })
    };
    let table = Table::new("connections", Vec::from_iter(rows.into_iter().map(row))).name(
        "Client",
        |row| row.searched.as_str(),
        |row| name(&row.connection.client),
    );
    let table = with_connection(table).paged(&visit.address, "Client")?;

    let body = html! {
        header.title { h1 { "Connections" } span.hint { "Only administrators see other principals." } }
        (warnings(&omissions))
        section.card { (table) }
    };
    Ok(Page::new(OVERVIEW, "Connections", body))
}

pub(crate) async fn consumers(visit: &Visit) -> Result<Page, Failure> {
    let subscription = subscriptions::named(visit)?.subscription;
    let Listing { rows, omissions } =
        clients::consumers(visit.client(), &subscription.name).await?;
    let table = Table::new("consumers", Vec::from_iter(rows.into_iter().map(Row::new)))
        .name("Consumer", |row| row.searched.as_str(), |row| name(&row.consumer.name))
        .number("Held", |row| row.consumer.held as f64, format::count)
        .number("Partitions", |row| row.consumer.partitions.into(), format::count)
        .minor()
        .text("Client", |row| name(&row.connection.client))
        .minor();
    let table = with_connection(table).paged(&visit.address, "Held")?;

    let body = html! {
        (subscriptions::heading(&subscription.name, "Consumers"))
        (warnings(&omissions))
        @if let Some(group) = adopted_group(subscription) {
            section.card { p.empty { "They are the members of " (parts::link("group", &group)) "." } }
        } @else {
            section.card { (table) }
            (card("Who holds a message?", html! {}, delivery::form(visit, subscription)))
        }
    };
    Ok(Page::new(SUBSCRIPTIONS, &subscription.name, body))
}
