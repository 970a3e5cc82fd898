//! Reads CloudEvents 1.0 in the three content modes of their HTTP binding. The data of an event
//! becomes the value of a message, its attributes become the headers `ce-NAME` and `content-type`,
//! and `partitionkey` also becomes the key. Push subscriptions write such messages as events again.
//! Kafka's clients read batches as they are stored, so each attribute is also stored as `ce_NAME`.

use super::call::{essence, media_type};
use super::message::{from_base64, id_of};
use super::problem::invalid;
use super::{headers, json};
use axum::body::Bytes;
use axum::http::HeaderMap;
use serde::de::IgnoredAny;
use weir_engine::error::Error;
use weir_gateway::Outgoing;
use weir_gateway::message::{
    CLOUD_EVENT_KAFKA_PREFIX, CLOUD_EVENT_PREFIX, CONTENT_ENCODING, CONTENT_TYPE, trace,
};
use weir_records::Record;

#[derive(Clone, Copy)]
pub(super) enum Mode {
    Binary,
    Structured,
    Batch,
}

impl Mode {
    pub(super) fn of(headers: &HeaderMap) -> Result<Self, Error> {
        match media_type(headers).strip_prefix("application/cloudevents") {
            None => Ok(Self::Binary),
            Some("+json") => Ok(Self::Structured),
            Some("-batch+json") => Ok(Self::Batch),
            Some(_) => Err(invalid("the event format is not supported; use JSON or binary mode")),
        }
    }

    /// Levels of the body's JSON that are decoded. The data keeps its bytes.
    pub(super) fn json_levels(self) -> Option<usize> {
        match self {
            Self::Binary => None,
            Self::Structured => Some(1),
            Self::Batch => Some(2),
        }
    }
}

/// Reads the events of a request. One invalid event fails all.
pub(super) fn parse(headers: &HeaderMap, body: &Bytes) -> Result<Vec<Outgoing>, Error> {
    let text = || json::parse::<IgnoredAny>(body).map(|_| body.trim_ascii());
    match Mode::of(headers)? {
        Mode::Binary => Ok(vec![complete(binary(headers, body.clone())?)?]),
        Mode::Structured => {
            let event = structured(body.slice_ref(text()?))?;
            let mut record = headers::record(headers)?;
            // these describe the whole event, and not its data
            record.headers.retain(|(name, _)| name != CONTENT_TYPE && name != CONTENT_ENCODING);
            record.headers.extend(event.headers);
            Ok(vec![complete(Record { value: event.value, ..record })?])
        }
        Mode::Batch if text()?.starts_with(b"[") => {
            headers::check_for_several(headers)?;
            let events = json::parts(body);
            json::check_count(events.len(), "events")?;
            let read = |event: &[u8]| complete(structured(body.slice_ref(event))?);
            events.into_iter().map(read).collect()
        }
        Mode::Batch => Err(invalid("a batch of events must be a JSON array")),
    }
}

type Header = (String, Option<Bytes>);

fn attribute(name: &str, value: String) -> Result<Header, Error> {
    if name.is_empty() || !name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit()) {
        return Err(invalid("an attribute has an invalid name; use lowercase letters and digits"));
    }
    let name = match name {
        "datacontenttype" => CONTENT_TYPE.to_owned(),
        name => format!("{CLOUD_EVENT_PREFIX}{name}"),
    };
    Ok((name, Some(value.into())))
}

/// Decodes the value of a header: first its quotes, which older senders use, then `%XX`.
fn header_text(value: &[u8]) -> Result<String, Error> {
    let mut unquoted = value.to_vec();
    if let [b'"', inner @ .., b'"'] = value {
        let mut bytes = inner.iter().copied();
        let next = || bytes.next().and_then(|b| if b == b'\\' { bytes.next() } else { Some(b) });
        unquoted = std::iter::from_fn(next).collect();
    }
    let decoded = percent_encoding::percent_decode(&unquoted).collect();
    String::from_utf8(decoded).map_err(|_| invalid("an attribute is not UTF-8"))
}

/// Returns each `ce-` header of a request as it was sent, and as an attribute.
pub(super) fn attributes(
    headers: &HeaderMap,
) -> impl Iterator<Item = (Header, Result<Header, Error>)> {
    headers.iter().filter_map(|(name, value)| {
        let short = name.as_str().strip_prefix(CLOUD_EVENT_PREFIX)?;
        let read = header_text(value.as_bytes()).and_then(|text| attribute(short, text));
        Some(((name.to_string(), Some(Bytes::copy_from_slice(value.as_bytes()))), read))
    })
}

fn binary(headers: &HeaderMap, body: Bytes) -> Result<Record, Error> {
    let mut record = Record { value: Some(body), ..headers::record(headers)? };
    for (_, read) in attributes(headers) {
        record.headers.push(read?);
    }
    Ok(record)
}

/// Returns a time as the SDKs read it: unchanged if it has the form of RFC 3339, and else in UTC.
fn strict_time(text: &Bytes) -> Result<Bytes, Error> {
    let time = String::from_utf8_lossy(text).parse::<jiff::Timestamp>();
    let time =
        time.map_err(|_| invalid("invalid time; use a form such as 2027-01-31T08:00:00Z"))?;
    let has_seconds = text.get(10) == Some(&b'T') && text.get(16) == Some(&b':');
    let has_zone = matches!(text[..], [.., b'Z'] | [.., b'+' | b'-', _, _, b':', _, _]);
    let is_strict =
        has_seconds && has_zone && matches!(text.get(19), Some(b'.' | b'Z' | b'+' | b'-'));
    Ok(if is_strict { text.clone() } else { time.to_string().into() })
}

/// Reads an event from valid JSON.
fn structured(event: Bytes) -> Result<Record, Error> {
    if !event.starts_with(b"{") {
        return Err(invalid("an event must be a JSON object"));
    }
    let mut record = Record::default();
    let mut data = None;
    for &[name, value] in json::parts(&event).as_chunks().0 {
        match (json::parse::<String>(name)?.as_str(), value) {
            ("data", _) => data = Some(value),
            (_, b"null") => {}
            ("data_base64", _) => record.value = Some(from_base64(&json::parse::<String>(value)?)?),
            (_, [b'{' | b'[', ..]) => {
                return Err(invalid("an attribute must be a text, a number or a boolean"));
            }
            (name, [b'"', ..]) => record.headers.push(attribute(name, json::parse(value)?)?),
            (name, _) => record.headers.push(attribute(name, value.escape_ascii().to_string())?),
        }
    }
    let Some(data) = data else {
        record.value.get_or_insert_default(); // an event is never a tombstone
        return Ok(record);
    };
    if record.value.is_some() {
        return Err(invalid("the event has data and data_base64; remove one"));
    }
    if record.header(CONTENT_TYPE).is_none() {
        record.set_header(CONTENT_TYPE, "application/json");
    }
    let kind = record.header(CONTENT_TYPE).map(|text| essence(text)).unwrap_or_default();
    let is_text = data.starts_with(b"\"") && !kind.ends_with("/json") && !kind.ends_with("+json");
    let value = if is_text { json::parse::<String>(data)?.into() } else { event.slice_ref(data) };
    Ok(Record { value: Some(value), ..record })
}

/// Checks the required attributes. `source` and `id` together identify the event.
fn complete(mut record: Record) -> Result<Outgoing, Error> {
    let required = |name: &str| {
        let value = record.header(&format!("{CLOUD_EVENT_PREFIX}{name}"));
        let missing = || invalid(format!("the event lacks the attribute {name}"));
        value.filter(|value| !value.is_empty()).ok_or_else(missing)
    };
    if required("specversion")? != "1.0" {
        return Err(invalid("the specversion is not supported; use 1.0"));
    }
    required("type")?;
    let id = Some(id_of(required("source")?, required("id")?));
    for (name, value) in &mut record.headers {
        if let ("ce-time", Some(text)) = (name.as_str(), value) {
            *text = strict_time(text)?;
        }
    }
    record.timestamp_ms = weir_records::now_ms() as i64;
    if let Some(key) = record.header("ce-partitionkey").cloned()
        && *record.key.get_or_insert_with(|| key.clone()) != key
    {
        return Err(invalid("Weir-Key differs from the attribute partitionkey; remove one"));
    }
    let trace = trace(&record, CLOUD_EVENT_PREFIX);
    let for_kafka = record.headers.iter().filter_map(|(name, value)| {
        let name = name.strip_prefix(CLOUD_EVENT_PREFIX)?;
        Some((format!("{CLOUD_EVENT_KAFKA_PREFIX}{name}"), value.clone()))
    });
    let for_kafka: Vec<_> = for_kafka.collect();
    record.headers.extend(for_kafka);
    Ok(Outgoing { id, trace, ..Outgoing::from_headers(record)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(members: &str) -> Result<Outgoing, Error> {
        let text = format!(r#"{{"specversion":"1.0","type":"t","source":"a","id":"bc"{members}}}"#);
        complete(structured(text.into())?)
    }

    #[test]
    fn data_keeps_its_bytes_unless_it_is_a_text_of_another_type() {
        for (members, value) in [
            ("", ""),
            (r#","data": {"b": 1.10, "a": 1e400}"#, r#"{"b": 1.10, "a": 1e400}"#),
            (r#","data":"a\n""#, r#""a\n""#),
            (r#","data":"a\n","datacontenttype":"text/plain""#, "a\n"),
            (r#","data":"a","datacontenttype":"x/y+JSON; v=1""#, r#""a""#),
            (r#","data_base64":"AAE=","subject":null"#, "\0\x01"),
        ] {
            assert_eq!(event(members).unwrap().record.value.unwrap(), value, "{members}");
        }
    }

    #[test]
    fn invalid_events_are_refused() {
        for members in [
            r#","specversion":"0.3""#,
            r#","id":"""#,
            r#","time":"today""#,
            r#","Upper":1"#,
            r#","nested":{}"#,
            r#","data":1,"data_base64":"""#,
        ] {
            assert!(event(members).is_err(), "{members}");
        }
    }

    #[test]
    fn a_time_is_stored_in_the_form_of_rfc_3339() {
        for (sent, stored) in [
            ("2027-01-31T13:30:00.50+05:30", "2027-01-31T13:30:00.50+05:30"),
            ("2027-01-31T13:30:00+0530", "2027-01-31T08:00:00Z"),
            ("2027-01-31 08:00:00Z", "2027-01-31T08:00:00Z"),
            ("2027-01-31T08:00+00:00", "2027-01-31T08:00:00Z"),
        ] {
            let record = event(&format!(r#","time":"{sent}""#)).unwrap().record;
            assert_eq!(record.header("ce-time").unwrap(), stored);
        }
    }

    #[test]
    fn the_boundary_between_source_and_id_counts() {
        assert_ne!(event("").unwrap().id, event(r#","source":"ab","id":"c""#).unwrap().id);
    }

    #[test]
    fn headers_are_unquoted_and_decoded() {
        assert_eq!(header_text(br#""a \"%E2%82%AC\"""#).unwrap(), "a \"€\"");
        assert!(header_text(b"%C0%A0").is_err());
    }
}
