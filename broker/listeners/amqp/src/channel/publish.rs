//! The way of a complete message to its queues.

use super::partial::Publish;
use crate::output::Output;

use super::state::Channel;
use crate::client::Client;
use crate::codec::methods::{BasicPublish, BasicReturn, ConnectionBlocked, ConnectionUnblocked};
use crate::codec::{Payload, Short};
use crate::errors::{Code, Exception, Result, refuse};
use crate::message::{Incoming, Oversized, inbox_of, write_message};
use bytes::Bytes;
use std::sync::Arc;
use weir_engine::error::ErrorKind;
use weir_engine::model::Routed;
use weir_queues::{Blockable, Copies, Destination};

fn route(client: &mut Client, message: &Incoming) -> Result<Arc<Destination>> {
    let name = &message.exchange;
    let exchange = client.full_name(name)?;
    let only = [message.key.as_str()];
    let with_copies = (!message.copies.is_empty())
        .then(|| Vec::from_iter(only.into_iter().chain(message.copies.iter().map(String::as_str))));
    let headers = if name.is_empty() { Vec::new() } else { message.routed_headers() };
    let routed = Routed { keys: with_copies.as_deref().unwrap_or(&only), headers: &headers };
    client.publisher.route(&exchange, routed).map_err(|error| match error.kind {
        ErrorKind::NotFound => client.not_found("exchange", name),
        ErrorKind::InternalName => Code::AccessRefused
            .because(format!("cannot publish to internal {}", client.describe("exchange", name))),
        _ => error.into(),
    })
}

/// Sends `connection.blocked` to a client that understands it.
struct BlockedNotices<'a> {
    output: &'a Output,
    are_understood: bool,
}

impl Blockable for BlockedNotices<'_> {
    fn has_left(&self) -> bool {
        self.output.has_ended()
    }

    fn set_blocked(&self, is_blocked: bool) {
        if self.are_understood && is_blocked {
            self.output.send(0, ConnectionBlocked { reason: Short::truncated("low on disk") });
        } else if self.are_understood {
            self.output.send(0, ConnectionUnblocked {});
        }
    }
}

impl Channel {
    pub(super) fn begin_publish(&mut self, client: &Client, method: BasicPublish<'_>) -> Result {
        if method.immediate {
            return Err(Code::NotImplemented.because("immediate=true"));
        }
        self.publish = Some(Publish::new(client, method)?);
        Ok(())
    }

    pub(super) async fn continue_publish(
        &mut self,
        client: &mut Client,
        frame: &Payload<'_>,
    ) -> Result {
        let of_publish = |why: Exception| why.of(&BasicPublish::default().into());
        let Some(publish) = &mut self.publish else { return Ok(()) };
        let inbox = self.replies.as_ref().map(|replies| replies.address.as_str());
        let is_complete = publish.take(client, frame, inbox).await.map_err(of_publish)?;
        match self.publish.take_if(|_| is_complete) {
            Some(publish) => self.end_publish(client, publish).await.map_err(of_publish),
            None => Ok(()),
        }
    }

    async fn end_publish(&mut self, client: &mut Client, mut publish: Publish) -> Result {
        let copies = self.send(client, &mut publish).await?;
        if copies.is_none() && publish.is_mandatory {
            self.send_back(client, &publish.message)?;
        }
        if self.transaction.is_none() {
            // Its body is not kept for a later return, so a nack takes the place of that.
            let is_mandatory = publish.is_mandatory && self.confirms.is_selected();
            self.confirms.add(client, copies.unwrap_or_default().mandatory(is_mandatory)).await;
        }
        Ok(())
    }

    /// Returns `None` if no queue receives the message.
    async fn send(&mut self, client: &mut Client, publish: &mut Publish) -> Result<Option<Copies>> {
        let mut transaction = self.transaction.as_mut().map(|open| &mut open.staged);
        let message = &mut publish.message;
        let body = Bytes::from(std::mem::take(&mut publish.body));
        let now_ms = weir_records::now_ms();
        if let Some(inbox) = inbox_of(&message.key).filter(|_| message.exchange.is_empty()) {
            let inbox = inbox.to_owned();
            message.complete(body, now_ms, 0);
            let reply = std::mem::take(&mut message.record);
            return Ok(Some(client.send_reply(&inbox, reply, transaction).await?));
        }

        client.catch_up().await?;
        let to = route(client, message)?;
        let delay_ms = if to.route().delays { message.delay_ms } else { 0 };
        let at_ms = now_ms.saturating_add(delay_ms);
        if delay_ms > 0 && weir_rpc::bounds::deliver_at(at_ms, now_ms).is_err() {
            return refuse(format!("x-delay is {delay_ms} ms, and may be ten years at most"));
        }
        message.complete(body, now_ms, delay_ms);

        let due_ms = (delay_ms > 0).then_some(at_ms);
        let notices = BlockedNotices {
            output: &self.output,
            are_understood: client.capabilities.takes_blocked,
        };
        if due_ms.is_none() || to.route().targets.iter().all(|target| target.delays) {
            return Ok(client
                .send_routed(to, &message.record, due_ms, transaction, &notices)
                .await?);
        }

        // Only some of its queues are behind a delayed exchange.
        let later = to.only(|target| target.delays);
        let scheduled = client
            .send_routed(later, &message.record, due_ms, transaction.as_deref_mut(), &notices)
            .await?;
        if scheduled.as_ref().is_some_and(Copies::has_failed) {
            return Ok(scheduled);
        }
        message.start_lifetime(now_ms);
        let now = to.only(|target| !target.delays);
        Ok(client.send_routed(now, &message.record, None, transaction, &notices).await?)
    }

    /// Returns a message that no queue receives.
    fn send_back(&mut self, client: &Client, message: &Incoming) -> Result {
        let method = BasicReturn {
            reply_code: Code::NoRoute as u16,
            reply_text: Short::truncated(Code::NoRoute.name()),
            exchange: Short::truncated(&message.exchange),
            routing_key: Short::truncated(&message.key),
        };
        let to = (self.number, self.output.frame_max());
        let mut frames = Vec::new();
        write_message(to, method.into(), &message.record, 0, Oversized::Send, &mut frames);

        match &mut self.transaction {
            Some(open) => {
                open.staged.hold(client, frames.len())?;
                open.returns.extend(frames);
            }
            // without memory, no further requests are read until the client has taken it
            None => self.output.append(client.answers.try_take(frames.len()), frames),
        }
        Ok(())
    }
}
