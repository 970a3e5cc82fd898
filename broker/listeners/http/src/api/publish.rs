//! Publishing of a body, of a list of messages, or of CloudEvents. The answer follows the commit.

use super::call::{HttpCall, json_response, media_type, query};
use super::json::Flag;
use super::message::{Submitted, id_of, with_id};
use super::problem::{Outcomes, invalid};
use super::{body, cloud_events, headers, json};
use axum::body::Bytes;
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use serde::{Deserialize, Serialize};
use weir_engine::error::Error;
use weir_gateway::message::{TRACEPARENT, trace};
use weir_gateway::{Outgoing, Publish, Published};
use weir_records::Record;
use weir_security::Action;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    partition: Option<u32>,
    /// the body is one value, even if it is a JSON array
    #[serde(default)]
    raw: Flag,
}

/// The place of a stored message.
#[derive(Serialize)]
struct Stored {
    partition: u32,
    offset: String,
    /// the offset is one of the partition's schedule
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    scheduled: bool,
}

fn idempotency_key(headers: &HeaderMap) -> Result<Option<&str>, Error> {
    let Some(value) = headers.get("idempotency-key") else { return Ok(None) };
    let key = str::from_utf8(value.as_bytes()).ok().filter(|key| !key.is_empty());
    key.map(Some).ok_or_else(|| invalid("Idempotency-Key is empty or not UTF-8; use a text"))
}

/// Reads a request whose body is the value of one message.
pub(super) fn raw(headers: &HeaderMap, body: Bytes) -> Result<Outgoing, Error> {
    let mut record = Record { value: Some(body), ..headers::record(headers)? };
    // it need not be a valid event
    let attributes = cloud_events::attributes(headers);
    record.headers.extend(attributes.map(|(as_sent, read)| read.unwrap_or(as_sent)));
    let outgoing = Outgoing::from_headers(record)?;
    Ok(with_id(outgoing, idempotency_key(headers)?.map(str::to_owned)))
}

/// Reads a request whose body is a JSON array of messages.
pub(super) fn list(headers: &HeaderMap, body: &[u8]) -> Result<Vec<Outgoing>, Error> {
    let refuse = |why: &str| {
        invalid(format!("{why}; a JSON array is a list of messages, or one value with ?raw=true"))
    };
    headers::check_for_several(headers).map_err(|error| refuse(&error.message))?;
    let list: Vec<Submitted> = json::parse(body).map_err(|error| refuse(&error.message))?;
    json::check_count(list.len(), "messages")?;
    let key = idempotency_key(headers)?;
    let convert = |(at, submitted): (u32, Submitted)| {
        let mut outgoing = submitted.into_outgoing()?;
        outgoing.id = outgoing.id.or_else(|| Some(id_of(key?.as_bytes(), &at.to_be_bytes())));
        Ok(outgoing)
    };
    (0..).zip(list).map(convert).collect()
}

impl HttpCall {
    /// Authorizes a publish before its body is read, and returns the limit of that body in bytes.
    /// JSON may be larger, for escapes and base64.
    fn body_bytes_max(&self, is_json: bool) -> Result<usize, Error> {
        let batch =
            self.broker().topic_route(self.session(), Action::Publish, &self.name)?.batch_bytes_max;
        Ok(if is_json { 2 * batch } else { batch })
    }

    async fn store(
        &self,
        headers: &HeaderMap,
        partition: Option<u32>,
        messages: Vec<Outgoing>,
    ) -> Result<Vec<Result<Stored, Error>>, Error> {
        if messages.is_empty() {
            return Ok(Vec::new());
        }
        let trace = match headers.contains_key(TRACEPARENT) {
            true => trace(&headers::record(headers)?, ""),
            false => Vec::new(),
        };
        let publish =
            Publish { topic: self.name.clone(), partition, messages, trace, ..Default::default() };
        let stored = |Published { partition, offset, is_scheduled, .. }| Stored {
            partition,
            offset: offset.to_string(),
            scheduled: is_scheduled,
        };
        let results = self.gateway.publish(self.session(), publish).await?;
        Ok(results.into_iter().map(|result| result.map(stored)).collect())
    }

    pub(super) async fn publish_messages(&self, request: Request) -> Result<Response, Error> {
        let (head, body) = request.into_parts();
        let options: Options = query(&head.uri)?;
        let may_be_list = !options.raw.0 && media_type(&head.headers) == "application/json";
        let bytes_max = self.body_bytes_max(may_be_list)?;
        let (body, memory) = self.read(body, bytes_max).await?;
        if !(may_be_list && body::is_list(&head.headers, &body)) {
            let mut stored = self
                .store(&head.headers, options.partition, vec![raw(&head.headers, body)?])
                .await?;
            return Ok(json_response(StatusCode::OK, json::encode(&stored.remove(0)?).into()));
        }
        let body = body::json_text(&head.headers, body, bytes_max, &memory).await?;
        memory.admit_json(&body, json::DEPTH_MAX)?;
        let messages = list(&head.headers, &body)?;
        if messages.is_empty() {
            return Err(invalid("the list has no messages; publish [] as a value with ?raw=true"));
        }
        let stored = self.store(&head.headers, options.partition, messages).await?;
        Ok(self.report(StatusCode::OK, Outcomes::of(self.broker(), stored)).await)
    }

    pub(super) async fn publish_events(&self, request: Request) -> Result<Response, Error> {
        let (head, body) = request.into_parts();
        let Options { partition, raw } = query(&head.uri)?;
        if raw.0 {
            return Err(invalid("raw applies only to the path messages; remove it"));
        }
        let levels = cloud_events::Mode::of(&head.headers)?.json_levels();
        let bytes_max = self.body_bytes_max(levels.is_some())?;
        let (mut body, memory) = self.read(body, bytes_max).await?;
        if let Some(levels) = levels {
            body = body::json_text(&head.headers, body, bytes_max, &memory).await?;
            memory.admit_json(&body, levels)?;
        }
        let stored = self
            .store(&head.headers, partition, cloud_events::parse(&head.headers, &body)?)
            .await?;
        Ok(self.report(StatusCode::ACCEPTED, Outcomes::of(self.broker(), stored)).await)
    }
}
