//! One message of a subscription: who holds it, and the button that skips it.

use super::subscriptions::{heading, named};
use crate::address::Address;
use crate::failure::Failure;
use crate::html::layout::{Page, SUBSCRIPTIONS};
use crate::html::parts::{self, card};
use crate::html::value::Notation;
use crate::html::{format, record};
use crate::visit::Visit;
use maud::{Markup, html};
use weir_admin::delivery::{self, place_text, state_text};
use weir_admin::messages::{Direction, Limits, Position, Query};
use weir_proto::v1;

/// Bytes of the value that are shown.
const VALUE_BYTES_MAX: usize = 4 << 10;

pub(super) fn address(message: &v1::MessageRequest) -> Address {
    let place = record::address(&message.topic, message.partition(), message.offset);
    place.at("/delivery").with("subscription", &message.subscription)
}

/// Asks for the place of a message.
pub(super) fn form(visit: &Visit, subscription: &v1::Subscription) -> Markup {
    let address = &visit.address;
    html! {
        form.stack action="/delivery" {
            input type="hidden" name="subscription" value=(subscription.name);
            div.row {
                @if subscription.topics.len() > 1 {
                    label { "Topic" input name="topic" value=(address.get("topic")) required autocomplete="off"; }
                }
                (parts::partition_field(address, ""))
                label.short {
                    "Offset"
                    input name="offset" value=(address.get("offset")) inputmode="numeric" required autocomplete="off";
                }
                button { "Look up" }
            }
        }
    }
}

fn request(visit: &Visit) -> Result<v1::MessageRequest, Failure> {
    let place = visit.address.place()?.ok_or_else(|| Failure::invalid("enter an offset"))?;
    place
        .request(visit.client(), named(visit)?.subscription)
        .map_err(|error| Failure::invalid(error.to_string()))
}

pub(super) fn state(status: &v1::DescribeMessageResponse) -> Markup {
    html! { p.more { "It " (format::visible(&state_text(status))) "." } }
}

/// Shows the value and the headers of a message, or why they cannot be read.
pub(super) async fn content(visit: &Visit, message: &v1::MessageRequest) -> Markup {
    let query = Query {
        partition: message.partition,
        from: Position::Offset(message.offset),
        ..Query::new(message.topic.as_str())
    };
    match visit.read(&query, Direction::Forward, Limits { messages: 1, ..Limits::default() }).await
    {
        Ok(page) => match page.messages.first().filter(|first| first.offset == message.offset) {
            Some(found) => {
                record::decoded_details(found, visit.schemas(), Notation::Auto, VALUE_BYTES_MAX)
            }
            None => html! { p.empty { "The topic has no record at this offset." } },
        },
        Err(failure) => html! { p.empty { (format::sentence(&failure.message)) } },
    }
}

pub(crate) async fn show(visit: &Visit) -> Result<Page, Failure> {
    let subscription = named(visit)?.subscription;
    let body = html! {
        (heading(&subscription.name, "Consumers"))
        (card("Who holds a message?", html! {}, form(visit, subscription)))
    };
    Ok(Page::new(SUBSCRIPTIONS, &subscription.name, body).followed_by(details(visit).await))
}

async fn details(visit: &Visit) -> Result<Markup, Failure> {
    let message = request(visit)?;
    let status = delivery::describe(visit.client(), &message).await?;
    let content = content(visit, &message).await;

    let skipped = address(&message)
        .with("topic_id", message.topic_id)
        .with("subscription_id", message.subscription_id);
    let body = html! {
        (state(&status))
        (content)
        @if status.state() != v1::MessageState::Acknowledged {
            form.stack method="post" action="/skip" {
                (parts::hidden(&skipped))
                p.hint {
                    "Skipping acknowledges the message for this subscription, without a dead letter. \
                     It does not stop a handler that has started."
                }
                (parts::submit("Skip this message", visit.allows_changes()))
            }
        }
    };
    Ok(card(
        &format!("Partition {}, offset {}", message.partition(), message.offset),
        html! {},
        body,
    ))
}

/// Skips the message that the page has shown, unless its topic or subscription was re-created.
pub(crate) async fn skip(visit: &Visit) -> Result<Address, Failure> {
    let mut message = request(visit)?;
    message.topic_id = visit.address.number("topic_id")?.unwrap_or(message.topic_id);
    message.subscription_id =
        visit.address.number("subscription_id")?.unwrap_or(message.subscription_id);

    let then = Address::of("subscription", &message.subscription);
    let client = visit.client().clone();
    let work = async move {
        let place = place_text(&message);
        match delivery::skip(&client, &[message]).await {
            Ok(0) => Ok(format!("{place} was already acknowledged.")),
            Ok(_) => Ok(format!("Skipped {place}.")),
            Err(error) => Err(format!("Skipping has failed: {error}")),
        }
    };
    Ok(visit.change("The message is being skipped.", work, &then).await)
}
