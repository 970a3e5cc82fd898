//! The form that publishes one message.

use super::topics::heading;
use crate::address::Address;
use crate::failure::Failure;
use crate::html::layout::{Page, TOPICS};
use crate::html::parts::{self, select};
use crate::html::record;
use crate::notices::Notice;
use crate::visit::Visit;
use maud::{Markup, html};
use std::time::Duration;
use weir_admin::messages::default_subject;
use weir_client::Record;
use weir_client::producer::{Options, Position, Producer};

/// Time within which the message must be acknowledged.
const PUBLISH_WITHIN: Duration = Duration::from_secs(10);

const SCHEMA: &str = "schema";
/// The first is offered only if the topic may have a schema.
pub(super) const ENCODINGS: [(&str, &str); 4] =
    [(SCHEMA, "JSON, by the schema"), ("", "Text"), ("hex", "Hex"), ("none", "None (tombstone)")];

/// Shows the form. After a failure, it has what the user has entered.
pub(crate) fn form(visit: &Visit, failure: Option<Failure>) -> Result<Page, Failure> {
    let name = visit.name("topic")?;
    let has_file = visit.schemas().file(&name).is_some();
    let has_subject = !has_file && visit.schemas().registry().is_some();
    let encodings = if has_file || has_subject { &ENCODINGS[..] } else { &ENCODINGS[1..] };

    // Plain text would break the consumers of a topic with a schema, so it is not the default there.
    let form = &match failure {
        None => visit.address.with("encoding", encodings[0].0),
        Some(_) => visit.address.clone(),
    };
    let body = html! {
        (heading(&name, "Publish"))
        form.card.stack method="post" action="/publish" {
            input type="hidden" name="topic" value=(name);
            div.row {
                label.grow { "Key" input name="key" value=(form.get("key")) placeholder="none" autocomplete="off"; }
                (parts::partition_field(form, "by key"))
                label { "Encoding" (select(form, "encoding", encodings)) }
                @if has_subject {
                    label {
                        "Subject"
                        input name="subject" value=(form.get("subject"))
                            placeholder=(default_subject(&name)) autocomplete="off";
                    }
                }
            }
            (value_and_headers(form))
            (parts::submit("Publish", visit.allows_changes()))
        }
    };
    Ok(Page::new(TOPICS, &name, body).followed_by(failure.map_or(Ok(html! {}), Err)))
}

pub(super) fn value_and_headers(form: &Address) -> Markup {
    html! {
        // A browser drops the first line feed of a text area.
        label { "Value" textarea name="value" rows="8" spellcheck="false" { "\n" (form.get("value")) } }
        label {
            "Headers"
            textarea name="headers" rows="3" spellcheck="false" placeholder="name=value, one on each line" {
                (form.get("headers"))
            }
        }
    }
}

pub(super) fn record(form: &Address) -> Result<Record, Failure> {
    // A browser sends each line feed of a text area after a carriage return.
    let text = form.get("value").replace("\r\n", "\n");
    let value = match form.get("encoding") {
        "" | SCHEMA => Some(text.into_bytes()),
        "hex" => {
            let digits = String::from_iter(text.trim().trim_start_matches("0x").split_whitespace());
            let message = "the value is not hex; use pairs of digits, such as 00 ff";
            Some(hex::decode(digits).map_err(|_| Failure::invalid(message))?)
        }
        "none" if text.is_empty() => None,
        "none" => return Err(Failure::invalid("a tombstone has no value; clear the value")),
        other => return Err(Failure::invalid(format!("the encoding '{other}' is unknown"))),
    };
    let mut headers = Vec::new();
    for line in form.get("headers").lines().filter(|line| !line.trim().is_empty()) {
        let parts = line.split_once('=').filter(|(name, _)| !name.is_empty());
        let (name, value) =
            parts.ok_or_else(|| Failure::invalid(format!("header '{line}': use name=value")))?;
        headers.push((name.to_owned(), Some(value.to_owned().into())));
    }
    let key = Some(form.get("key").to_owned()).filter(|key| !key.is_empty());
    let timestamp_ms = weir_proto::now_ms() as i64;
    Ok(Record { key: key.map(Into::into), value: value.map(Into::into), headers, timestamp_ms })
}

async fn encode(visit: &Visit, topic: &str, json: &[u8]) -> Result<Vec<u8>, Failure> {
    let subject = Some(visit.address.get("subject").trim()).filter(|subject| !subject.is_empty());
    let codec = visit.schemas().codec(topic, subject).await.map_err(|error| {
        Failure::invalid(format!("{error:#}; for a topic without a schema, choose Text"))
    })?;
    codec
        .encode(json)
        .map_err(|error| Failure::invalid(format!("cannot encode the value: {error:#}")))
}

/// Publishes the message of the form, and returns the address of its page.
pub(crate) async fn publish(visit: &Visit) -> Result<Address, Failure> {
    let topic = visit.name("topic")?;
    let mut record = record(&visit.address)?;
    if let Some(value) = record.value.as_mut().filter(|_| visit.address.get("encoding") == SCHEMA) {
        *value = encode(visit, &topic, value).await?.into();
    }

    let warnings =
        record.headers.iter().filter_map(|(name, _)| weir_admin::words::header_warning(name));
    let notes = String::from_iter(warnings.map(|warning| format!(" Note: {warning}.")));
    let partition = visit.address.number("partition")?;
    let options = Options { deadline: PUBLISH_WITHIN, ..Options::default() };
    let producer = Producer::open(visit.client(), &topic, options).await?;
    let receipt = match partition {
        Some(partition) => producer.send_to(partition, record).await?,
        None => producer.send(record).await?,
    };
    let Position { partition, offset } = receipt.await?;
    let done = format!("Published to partition {partition} at offset {offset}.{notes}");
    let notice = visit.console.notices.add(Notice::Done(done));
    Ok(record::address(&topic, partition, offset).with("notice", notice))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(form: &str) -> Result<Record, String> {
        record(&Address::parse("/", form.as_bytes())).map_err(|failure| failure.message)
    }

    #[test]
    fn a_form_becomes_the_bytes_that_the_user_meant() {
        let text = of("key=&value=a%0D%0Ab&headers=x%3D1%3D2%0D%0A%0D%0Ay%3D").unwrap();
        assert_eq!((text.key, text.value), (None, Some("a\nb".into())));
        assert_eq!(text.headers, [("x".into(), Some("1=2".into())), ("y".into(), Some("".into()))]);
        assert_eq!(of("encoding=hex&value=0x00+FF").unwrap().value.unwrap(), [0, 255][..]);
        assert_eq!(of("value=").unwrap().value, Some("".into()));
        assert_eq!(of("encoding=none&key=k").unwrap().value, None);
    }

    #[test]
    fn a_form_that_would_lose_input_is_refused() {
        for (form, remedy) in [
            ("encoding=hex&value=abc", "use pairs"),
            ("encoding=none&value=a", "clear the value"),
            ("headers=plain", "use name=value"),
        ] {
            assert!(of(form).unwrap_err().contains(remedy), "{form}");
        }
    }
}
