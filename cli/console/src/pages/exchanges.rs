//! The list of exchanges, the bindings of one, and publishing to it.

use super::publish::{ENCODINGS, record, value_and_headers};
use crate::address::Address;
use crate::failure::Failure;
use crate::html::format;
use crate::html::layout::{EXCHANGES, Page};
use crate::html::parts::{self, card, link};
use crate::html::table::Table;
use crate::notices::Notice;
use crate::visit::Visit;
use maud::html;
use weir_admin::exchanges::{arguments_of, declarer_of, destination_kind, type_of};
use weir_admin::versions::or_too_old;
use weir_proto::v1;

const TABS: [(&str, &str); 2] = [("Overview", "/exchange"), ("Publish", "/route")];

/// A binding with the text in which a search looks: its destination and its key.
struct Row {
    binding: v1::Binding,
    is_listed: bool,
    searched: String,
}

pub(crate) async fn list(visit: &Visit) -> Result<Page, Failure> {
    let exchanges = visit.client().exchanges().await.map_err(or_too_old)?;
    let count = exchanges.len();
    let table = Table::new("exchanges", exchanges)
        .name("Exchange", |row| row.name.as_str(), |row| link("exchange", &row.name))
        .text("Type", |row| html! { (type_of(row)) })
        .text("Declared by", |row| html! { (declarer_of(row)) })
        .minor()
        .paged(&visit.address, "Exchange")?;
    let body = html! {
        header.title { h1 { "Exchanges" } span.hint { (format::count(count as f64)) } }
        section.card { (table) }
        @if count == 0 {
            p.hint { "AMQP clients declare them, and so does " code { "weir exchange create NAME" } "." }
        }
    };
    Ok(Page::new(EXCHANGES, "Exchanges", body))
}

pub(crate) async fn exchange(visit: &Visit) -> Result<Page, Failure> {
    let name = visit.name("exchange")?;
    let exchange = visit.client().exchange(&name).await.map_err(or_too_old)?;
    let bindings = visit.client().bindings(std::slice::from_ref(&name)).await?;
    let row = |v1::BindingStatus { binding, listed }| {
        let binding: v1::Binding = binding.unwrap_or_default();
        let searched = format!("{} {}", binding.destination, binding.key);
        Row { binding, is_listed: listed, searched }
    };
    let table = Table::new("bindings", Vec::from_iter(bindings.into_iter().map(row)))
        .name(
            "Destination",
            |row| row.searched.as_str(),
            |row| link(destination_kind(&row.binding), &row.binding.destination),
        )
        .text("Kind", |row| html! { (destination_kind(&row.binding)) })
        .minor()
        .text("Key", |row| html! { span.name { (format::visible(&row.binding.key)) } })
        .text(
            "Headers",
            |row| html! { span.name { (format::visible(&arguments_of(&row.binding))) } },
        )
        .text("Bound by", |row| html! { (if row.is_listed { "manifest" } else { "client" }) })
        .minor()
        .paged(&visit.address, "Destination")?;
    let spec = exchange.spec.clone().unwrap_or_default();
    let flag = |is_set: bool| if is_set { "true" } else { "" };
    let settings = [
        ("type", type_of(&exchange)),
        ("declared by", declarer_of(&exchange)),
        ("alternate", spec.alternate.as_str()),
        ("hashHeader", spec.hash_header.as_str()),
        ("hashProperty", spec.hash_property.as_str()),
        ("internal", flag(spec.internal)),
        ("delays", flag(spec.delays)),
        ("autoDelete", flag(spec.auto_delete)),
    ];
    let body = html! {
        (parts::heading("exchange", &name, &TABS, "Overview"))
        div.pair.wide {
            (card("Bindings", html! {}, table))
            (card("Settings", html! {}, parts::settings(&settings, &[])))
        }
    };
    Ok(Page::new(EXCHANGES, &name, body))
}

/// Shows the form for a message. After a failure, it has what the user has entered.
pub(crate) fn publish_form(visit: &Visit, failure: Option<Failure>) -> Result<Page, Failure> {
    let name = visit.name("exchange")?;
    let form = &visit.address;
    let body = html! {
        (parts::heading("exchange", &name, &TABS, "Publish"))
        form.card.stack method="post" action="/route" {
            input type="hidden" name="exchange" value=(name);
            div.row {
                label.grow { "Routing key" input name="routing_key" value=(form.get("routing_key")) autocomplete="off"; }
                label { "Ordering key" input name="key" value=(form.get("key")) placeholder="none" autocomplete="off"; }
                label { "Encoding" (parts::select(form, "encoding", &ENCODINGS[1..])) }
            }
            (value_and_headers(form))
            (parts::submit("Publish", visit.allows_changes()))
        }
    };
    Ok(Page::new(EXCHANGES, &name, body).followed_by(failure.map_or(Ok(html! {}), Err)))
}

pub(crate) async fn publish(visit: &Visit) -> Result<Address, Failure> {
    let name = visit.name("exchange")?;
    let request = v1::PublishToExchangeRequest {
        exchange: name.clone(),
        routing_key: visit.address.get("routing_key").to_owned(),
        message: Some(record(&visit.address)?.into()),
        ..Default::default()
    };
    let copies = weir_admin::exchanges::publish(visit.client(), request).await?;

    let done = format!("Published to {}.", format::counted(copies, "topic"));
    Ok(Address::of("exchange", &name).with("notice", visit.console.notices.add(Notice::Done(done))))
}
