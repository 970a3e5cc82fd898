//! Sending messages, and recalling delayed ones. A recall handle is
//! `TOPIC_ID-PARTITION-OFFSET-MESSAGE_ID`.

use crate::call::{MqCall, check_entries};
use crate::refusal::{MqError, ok, summary};
use crate::v2::{self, Code};
use crate::{message, transaction};
use weir_engine::error::Error;
use weir_engine::facade::fetch::Position;
use weir_gateway::{Outgoing, Publish, Published};

fn parse_handle(topic: String, handle: &str) -> Option<(Position, &str)> {
    let mut parts = handle.splitn(4, '-');
    let mut number = || parts.next()?.parse::<u64>().ok();
    let topic_id = number()?;
    let partition = number()?.try_into().ok()?;
    Some((Position { topic, topic_id, partition, offset: number()? }, parts.next()?))
}

impl MqCall {
    /// Publishes messages. The gateway chooses their partitions, so that a message group has the
    /// same one in every protocol.
    pub(crate) async fn send(
        &self,
        v2::SendMessageRequest { messages: sent }: v2::SendMessageRequest,
    ) -> Result<v2::SendMessageResponse, MqError> {
        check_entries(sent.len())?;
        let topic = self.topic(&sent[0].topic)?;
        if sent[1..].iter().any(|message| message.topic != sent[0].topic) {
            return Err(MqError::new(Code::BadRequest, "send to one topic in each request"));
        }
        if sent.iter().any(transaction::is_half) {
            return self.send_half(topic, sent).await;
        }
        let mut ids = Vec::new();
        let mut messages = Vec::new();
        for mut message in sent {
            ids.push(message.system_properties.get_or_insert_default().message_id.clone());
            messages.push(Outgoing::from_headers(message::to_record(message)?)?);
        }
        let publish = Publish { topic, messages, ..Default::default() };
        let outcomes = self.gateway.publish(&self.session, publish).await?;
        let entries = ids.into_iter().zip(outcomes).map(|(id, outcome)| self.receipt(id, outcome));
        let entries: Vec<_> = entries.collect();
        let status = summary(entries.iter().flat_map(|entry| &entry.status));
        Ok(v2::SendMessageResponse { status, entries })
    }

    fn receipt(&self, message_id: String, of: Result<Published, Error>) -> v2::SendResultEntry {
        let mut entry = v2::SendResultEntry::default();
        if let Ok(Published { topic_id, partition, offset, is_scheduled, .. }) = of {
            entry.offset = offset as i64;
            if is_scheduled {
                entry.recall_handle = format!("{topic_id}-{partition}-{offset}-{message_id}");
            }
        }
        v2::SendResultEntry { status: self.status(of), message_id, ..entry }
    }

    pub(crate) async fn recall(
        &self,
        request: v2::RecallMessageRequest,
    ) -> Result<v2::RecallMessageResponse, MqError> {
        let text = "the recall handle is invalid; use the one from the receipt of the message";
        let parsed = parse_handle(self.topic(&request.topic)?, &request.recall_handle);
        let (position, id) = parsed.ok_or_else(|| MqError::new(Code::BadRequest, text))?;
        self.gateway.cancel_scheduled(&self.session, &position).await?;
        Ok(v2::RecallMessageResponse { status: ok(), message_id: id.to_owned() })
    }
}
