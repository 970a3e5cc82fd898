//! Publishes and pulls messages. Attributes are headers, and the ordering key is the key.

use crate::call::PubsubCall;
use crate::refusal::{Result, refuse};
use crate::{specs, wire};
use std::time::Duration;
use weir_engine::BATCH_BYTES_DEFAULT;
use weir_engine::error::ErrorKind;
use weir_gateway::message::{add_trace, from_text_headers, text_headers, text_key, trace};
use weir_gateway::{Outgoing, Publish, Published, PullSpec, ReceivedMessage, Settlement};
use weir_records::Record;
use weir_rpc::response::{EncodedResponse, wire_bytes};
use weir_security::Action;

/// Limit of the messages of a publish or a pull.
const MESSAGES_MAX: u32 = 1_000;
/// Limit of a response with several messages, in bytes. A response above the limit of a client
/// would be redelivered without end.
const RESPONSE_BYTES_MAX: usize = 2 << 20;
/// Longest wait of a pull. Clients give up after a minute.
const PULL_WAIT: Duration = Duration::from_secs(20);
/// Prefix of the attributes in which the official clients write and look for a trace.
const TRACE_PREFIX: &str = "googclient_";

fn outgoing(message: wire::Message, timestamp_ms: i64, bytes_max: u32) -> Result<Outgoing> {
    let wire::Message { data, attributes, ordering_key, .. } = message;
    if data.is_empty() && attributes.is_empty() {
        return refuse(ErrorKind::Empty, "a message is empty; give it data or an attribute");
    }
    let record = Record {
        key: (!ordering_key.is_empty()).then(|| ordering_key.into()),
        value: Some(data),
        headers: from_text_headers(attributes.into_iter().map(|pair| (pair.key, pair.value))),
        timestamp_ms,
    };
    // The gateway would store the other messages, but clients report all of them as refused.
    if weir_records::batch_bytes_max(std::slice::from_ref(&record)) > bytes_max as usize {
        let text = format!("a message exceeds the topic's limit of {bytes_max} bytes; divide it");
        return refuse(ErrorKind::TooLarge, text);
    }
    Ok(Outgoing { trace: trace(&record, TRACE_PREFIX), ..Outgoing::from_headers(record)? })
}

fn delivery(received: ReceivedMessage) -> wire::Delivery {
    let ReceivedMessage { partition, offset, mut record, .. } = received;
    let shared = trace(&record, "");
    add_trace(&mut record, TRACE_PREFIX, &shared);
    let attributes =
        text_headers(&record).into_iter().map(|(key, value)| wire::Pair { key, value });
    let message = wire::Message {
        attributes: attributes.collect(),
        message_id: format!("{partition}-{offset}"),
        publish_time: Some(specs::time(received.append_time_ms)),
        ordering_key: text_key(&record),
        data: record.value.unwrap_or_default(),
    };
    wire::Delivery {
        ack_id: received.ack_id.to_string(),
        message: Some(message),
        delivery_attempt: received.delivery_attempt.try_into().unwrap_or(i32::MAX),
    }
}

/// Converts messages, and divides them among responses.
pub(crate) fn divide(messages: Vec<ReceivedMessage>) -> Vec<Vec<wire::Delivery>> {
    let mut parts = Vec::<Vec<_>>::new();
    let mut free = 0;
    for delivery in messages.into_iter().map(delivery) {
        let bytes = wire_bytes(&delivery);
        match parts.last_mut() {
            Some(part) if bytes <= free => part.push(delivery),
            _ => {
                parts.push(vec![delivery]);
                free = RESPONSE_BYTES_MAX;
            }
        }
        free = free.saturating_sub(bytes);
    }
    parts
}

impl PubsubCall {
    /// Fails if any message fails. Clients then repeat the whole request.
    pub(crate) async fn publish(
        &self,
        request: wire::PublishRequest,
    ) -> Result<wire::PublishResponse> {
        let topic = self.topic(Action::Publish, &request.topic).await?;
        if request.messages.len() > MESSAGES_MAX as usize {
            let text = format!("the request has more than {MESSAGES_MAX} messages; divide it");
            return refuse(ErrorKind::TooLarge, text);
        }
        let now_ms = weir_records::now_ms() as i64;
        let limit = topic.spec.message_bytes_max;
        let limit = if limit == 0 { BATCH_BYTES_DEFAULT } else { limit };
        let messages = request.messages.into_iter().map(|m| outgoing(m, now_ms, limit));
        let messages = messages.collect::<Result<_>>()?;
        let publish = Publish { topic: topic.name, messages, ..Default::default() };
        let mut message_ids = Vec::new();
        for published in self.gateway.publish(&self.session, publish).await? {
            let Published { partition, offset, is_scheduled, .. } = published?;
            let log = if is_scheduled { "scheduled-" } else { "" };
            message_ids.push(format!("{log}{partition}-{offset}"));
        }
        Ok(wire::PublishResponse { message_ids })
    }

    pub(crate) async fn pull(&self, request: wire::PullRequest) -> Result<EncodedResponse> {
        let of = self.subscription(Action::Consume, &request.subscription).await?;
        let one_per_key = specs::is_one_per_key(&of.spec);
        let wanted = specs::within("max_messages", request.max_messages, 1..=i32::MAX)?;
        let wait = if request.return_immediately { Duration::ZERO } else { PULL_WAIT };
        let messages_max = wanted.min(MESSAGES_MAX);
        let spec = PullSpec { messages_max, wait, one_per_key, ..Default::default() };
        let received = self.gateway.pull(&self.session, &of.name, spec, &self.answers()).await?;
        let mut parts = divide(received.messages).into_iter();
        let response = wire::PullResponse { received_messages: parts.next().unwrap_or_default() };
        let surplus = parts.flatten().map(|delivery| delivery.ack_id).collect();
        self.settle(&of.name, surplus, |_| Ok(Settlement::Release)).await?;
        Ok(received.handover.complete_with(EncodedResponse::new(&response, received.held)))
    }
}
