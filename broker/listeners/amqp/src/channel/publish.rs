//! The way of a complete message to its queues.

use super::partial::Publish;

use super::state::Channel;
use crate::client::Client;
use crate::codec::methods::{BasicPublish, BasicReturn, ConnectionBlocked, ConnectionUnblocked};
use crate::codec::{Method, Payload, Short};
use crate::errors::{Code, Exception, Result, refuse};
use crate::message::{Incoming, inbox_of, write_message};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use weir_engine::error::ErrorKind;
use weir_engine::memory::budget::STALLED_AFTER;
use weir_engine::model::Routed;
use weir_queues::{Copies, Destination};
use weir_records::Record;

/// Interval at which a blocked connection checks the disks.
const BLOCKED_INTERVAL: Duration = Duration::from_millis(200);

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

/// Stops reading while a disk is too full for a message.
async fn await_space(client: &Client, to: &Destination) {
    let tell = |method: Method<'_>| {
        if client.capabilities.takes_blocked {
            client.output.send(0, method);
        }
    };
    tell(ConnectionBlocked { reason: Short::truncated("low on disk") }.into());
    while client.queues().lacks_space(to.route()).await && !client.output.has_ended() {
        sleep(BLOCKED_INTERVAL).await;
    }
    tell(ConnectionUnblocked {}.into());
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
        let message = &mut publish.message;
        let body = Bytes::from(std::mem::take(&mut publish.body));
        let now_ms = weir_records::now_ms();
        if let Some(inbox) = inbox_of(&message.key).filter(|_| message.exchange.is_empty()) {
            let inbox = inbox.to_owned();
            message.complete(body, now_ms, 0);
            return Box::pin(self.reply(client, inbox, std::mem::take(&mut message.record))).await;
        }
        client.catch_up().await?;
        let to = route(client, message)?;
        let delay_ms = if to.route().delays { message.delay_ms } else { 0 };
        let at_ms = now_ms.saturating_add(delay_ms);
        if delay_ms > 0 && weir_rpc::bounds::deliver_at(at_ms, now_ms).is_err() {
            return refuse(format!("x-delay is {delay_ms} ms, and may be ten years at most"));
        }
        message.complete(body, now_ms, delay_ms);
        if to.route().targets.is_empty() {
            client.broker().metrics().unroutable.inc();
            if publish.is_mandatory {
                self.send_back(client, message);
            }
        }
        if client.queues().lacks_space(to.route()).await {
            let overdue = client.broker().budget().client_streams.overdue(STALLED_AFTER);
            let blocked = async {
                tokio::select! {
                    () = await_space(client, &to) => Ok(()),
                    () = overdue => Err(Code::ResourceError.because("a disk is full, and others need memory")),
                }
            };
            Box::pin(blocked).await?;
        }
        let record = &message.record;
        let outcome = match &mut self.transaction {
            Some(_) if delay_ms > 0 => {
                return refuse("a transaction cannot have a delayed message");
            }
            Some(open) => return Ok(open.staged.publish(client, &to, record)?),
            None if to.route().targets.is_empty() => Copies::default(),
            None if delay_ms > 0 => Box::pin(client.publisher.schedule(to, record, at_ms)).await?,
            None => client.publisher.publish(to, record).await?,
        };
        self.confirms.add(client, outcome).await;
        Ok(())
    }

    /// Publishes a message whose routing key names an inbox.
    async fn reply(&mut self, client: &Client, inbox: String, reply: Record) -> Result {
        if let Some(open) = &mut self.transaction {
            return Ok(open.staged.reply(client, inbox, reply)?);
        }
        client.reply(inbox, reply).await?;
        self.confirms.add(client, Copies::default()).await;
        Ok(())
    }

    /// Returns a message that no queue receives.
    fn send_back(&self, client: &Client, message: &Incoming) {
        // without memory, no further requests are read until the client has taken it
        let held = client.answers.try_take(weir_records::encoded_bytes_max(&message.record));
        let method = BasicReturn {
            reply_code: Code::NoRoute as u16,
            reply_text: Short::truncated(Code::NoRoute.name()),
            exchange: Short::truncated(&message.exchange),
            routing_key: Short::truncated(&message.key),
        };
        let to = (self.number, self.output.frame_max());
        self.output.push(held, |out| write_message(to, method.into(), &message.record, 0, out));
    }
}
