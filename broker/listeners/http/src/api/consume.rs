//! Pulling and settling. A pull leaves nothing behind but leases, which any broker can settle.

use super::call::{HttpCall, json_response, query};
use super::json::{self, Span};
use super::problem::{Outcomes, invalid};
use super::{body, message};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;
use std::time::Duration;
use weir_engine::error::{Error, ErrorKind};
use weir_gateway::{PullSpec, Received, Settlement};
use weir_rpc::response::holding;

/// Longest wait of a pull. Brokers and proxies close connections that are silent for a minute.
const WAIT_MAX: Duration = Duration::from_secs(50);
/// Limit of a body that says nothing, in bytes.
const EMPTY_BYTES_MAX: usize = 16;
/// Limit of the body of a settlement, in bytes.
const SETTLEMENT_BYTES_MAX: usize = 512 << 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    #[serde(default)]
    wait: Span,
    max: Option<u32>,
    deadline: Option<Span>,
    #[serde(default)]
    consumer: String,
}

#[derive(Clone, Copy)]
pub(super) enum Verb {
    Ack,
    Nack,
    Extend,
}

/// The body of a settlement.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Settle {
    ack_ids: Vec<String>,
    delay: Option<Span>,
    #[serde(default)]
    release: bool,
    reject: Option<String>,
    deadline: Option<Span>,
}

/// Ack ids as they were read, and their settlement.
pub(super) struct Settlements {
    ids: Vec<String>,
    how: Settlement,
}

impl Settle {
    pub(super) fn check(self, verb: Verb) -> Result<Settlements, Error> {
        json::check_count(self.ack_ids.len(), "ack ids")?;
        let how = match (verb, self.delay, self.release, self.reject, self.deadline) {
            (Verb::Ack, None, false, None, None) => Settlement::Ack,
            (Verb::Nack, delay, false, None, None) => {
                Settlement::Nack { delay_ms: delay.map(Span::ms) }
            }
            (Verb::Nack, None, true, None, None) => Settlement::Release,
            (Verb::Nack, None, false, Some(reason), None) => Settlement::reject(&reason),
            (Verb::Extend, None, false, None, Some(span)) => {
                Settlement::Extend { deadline_ms: span.ms() }
            }
            (Verb::Ack, ..) => return Err(invalid("ack takes only ackIds")),
            (Verb::Nack, ..) => return Err(invalid("nack takes one of delay, release and reject")),
            (Verb::Extend, ..) => return Err(invalid("extend takes ackIds and deadline")),
        };
        Ok(Settlements { ids: self.ack_ids, how })
    }
}

impl HttpCall {
    pub(super) async fn pull(&self, request: Request) -> Result<Response, Error> {
        let Options { wait: Span(wait), max, deadline, consumer } = query(request.uri())?;
        if wait > WAIT_MAX || max.is_some_and(|max| max == 0 || max as usize > json::ITEMS_MAX) {
            return Err(invalid("a parameter is out of bounds; use wait=0s to 50s, max=1 to 1000"));
        }
        let in_body = || invalid("a pull has no body; use parameters, as in pull?wait=30s&max=100");
        let read = self.read(request.into_body(), EMPTY_BYTES_MAX).await;
        let (body, _) = read
            .map_err(|error| if error.kind == ErrorKind::TooLarge { in_body() } else { error })?;
        // some clients send `{}` or `null` with every POST
        let text: Vec<_> = body.into_iter().filter(|byte| !byte.is_ascii_whitespace()).collect();
        if text.len() > 2 && text != b"null" {
            return Err(in_body());
        }
        let messages_max = max.unwrap_or(100);
        let deadline = deadline.map(|span| span.0);
        let spec = PullSpec { consumer, messages_max, wait, deadline, ..Default::default() };
        let answers = self.answers();
        let pull = self.gateway.pull(self.session(), &self.name, spec, &answers);
        let Received { messages, held, handover } = self.guard(pull).await?;
        handover.complete();
        Ok(json_response(StatusCode::OK, holding(message::deliveries(&messages), held)))
    }

    pub(super) async fn settle(&self, verb: Verb, request: Request) -> Result<Response, Error> {
        if request.uri().query().is_some_and(|query| !query.is_empty()) {
            return Err(invalid("a settlement has no parameters; use members of the body"));
        }
        let (head, body) = request.into_parts();
        let (body, memory) = self.read(body, SETTLEMENT_BYTES_MAX).await?;
        let body = body::json_text(&head.headers, body, SETTLEMENT_BYTES_MAX, &memory).await?;
        memory.admit_json(&body, json::DEPTH_MAX)?;
        let outcomes = self.apply(json::parse::<Settle>(&body)?.check(verb)?).await?;
        Ok(self.report(StatusCode::OK, outcomes).await)
    }

    pub(super) async fn apply(&self, all: Settlements) -> Result<Outcomes<()>, Error> {
        let settled = self.gateway.settle_ids(self.session(), &self.name, &all.ids, all.how);
        Ok(Outcomes::of(self.broker(), settled.await?))
    }
}
