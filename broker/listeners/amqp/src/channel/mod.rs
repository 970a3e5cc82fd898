//! A channel.
//!
//! | file | owns |
//! |---|---|
//! | `queues.rs`, `arguments.rs`, `exchanges.rs` | declarations |
//! | `publish.rs`, `confirms.rs` | messages from the client, and their outcomes |
//! | `consume.rs`, `deliveries.rs` | consumers, and the messages that the client has to settle |
//! | `replies.rs` | direct reply-to |
//! | `transaction.rs` | the class `tx` |

mod arguments;
mod confirms;
mod consume;
mod deliveries;
mod exchanges;
mod publish;
mod queues;
mod replies;
mod transaction;

use crate::client::Client;
use crate::codec::methods::{AccessRequestOk, BasicRecoverOk, ChannelFlowOk, ConfirmSelectOk};
use crate::codec::{Method, Payload};
use crate::errors::{Code, Result, refuse};
use crate::output::Output;
use confirms::Confirms;
use consume::Consumers;
use deliveries::{Deliveries, Verdict};
use publish::Publish;
use replies::Replies;
use std::sync::Arc;
use std::time::Instant;
use transaction::Open;
use weir_engine::metrics::Protocol;
use weir_gateway::queues::Leaving;

const PROTOCOL: Protocol = Protocol { name: "amqp", success: "OK" };

/// See the module.
pub(crate) struct Channel {
    number: u16,
    output: Arc<Output>,
    /// The queue that an empty name stands for.
    last_queue: Option<String>,
    publish: Option<Publish>,
    confirms: Confirms,
    deliveries: Arc<Deliveries>,
    consumers: Consumers,
    replies: Option<Replies>,
    transaction: Option<Open>,
}

impl Channel {
    pub(crate) fn new(number: u16, output: &Arc<Output>) -> Self {
        Self {
            number,
            output: output.clone(),
            last_queue: None,
            publish: None,
            confirms: Confirms::new(number),
            deliveries: Arc::new(Deliveries::new(number, output)),
            consumers: Consumers::default(),
            replies: None,
            transaction: None,
        }
    }

    /// The time since which it has memory for a message that is incomplete.
    pub(crate) fn holds_memory_since(&self) -> Option<Instant> {
        self.publish.as_ref()?.holds_memory_since()
    }

    /// Handles a frame. Returns true if the client closes the channel.
    pub(crate) async fn handle(
        &mut self,
        client: &mut Client,
        frame: &Payload<'_>,
    ) -> Result<bool> {
        if self.publish.is_some() {
            return self.continue_publish(client, frame).await.map(|()| false);
        }
        let Payload::Method(method) = frame else {
            return Err(Code::UnexpectedFrame
                .because("expected method frame, got non method frame instead"));
        };
        let requeue = |is_wanted| if is_wanted { Verdict::Requeue } else { Verdict::Reject };
        let handled = match *method {
            Method::ChannelClose(_) => return Ok(true),
            Method::BasicPublish(publish) => self.begin_publish(client, publish),
            Method::BasicAck(ack) => self.settle(ack.delivery_tag, ack.multiple, Verdict::Ack),
            Method::BasicNack(nack) => {
                self.settle(nack.delivery_tag, nack.multiple, requeue(nack.requeue))
            }
            Method::BasicReject(reject) => {
                self.settle(reject.delivery_tag, false, requeue(reject.requeue))
            }
            _ => {
                let mut measured =
                    client.broker().metrics().requests.begin(PROTOCOL, method.name());
                let handled = Box::pin(self.request(client, method)).await;
                measured.answer(
                    handled.as_ref().map_or_else(|why| why.code.name(), |()| PROTOCOL.success),
                );
                handled
            }
        };
        handled.map(|()| false).map_err(|why| why.of(method))
    }

    /// Handles a method that has an answer, unless the client declines it.
    async fn request(&mut self, client: &mut Client, method: &Method<'_>) -> Result {
        match *method {
            Method::ChannelOpen(_) => Err(Code::ChannelError.because("second 'channel.open' seen")),
            Method::ChannelFlow(flow) if flow.active => {
                self.answer(false, ChannelFlowOk { active: true })
            }
            Method::ChannelFlow(_) => Err(Code::NotImplemented.because("active=false")),
            Method::ChannelCloseOk(_) | Method::BasicCancelOk(_) => Ok(()),
            Method::AccessRequest(_) => self.answer(false, AccessRequestOk { ticket: 1 }),
            Method::BasicQos(qos) => self.set_prefetch(client, qos),
            Method::ConfirmSelect(_) if self.transaction.is_some() => {
                refuse("cannot switch from tx to confirm mode")
            }
            Method::ConfirmSelect(select) => {
                self.confirms.select();
                self.answer(select.nowait, ConfirmSelectOk {})
            }
            Method::TxSelect(_) => self.select_transactions(),
            Method::TxRollback(_) => self.roll_back(),
            Method::BasicRecoverAsync(recover) => self.recover(recover.requeue),
            Method::BasicRecover(recover) => {
                // its answer precedes the new deliveries
                if recover.requeue {
                    self.answer(false, BasicRecoverOk {})?;
                }
                self.recover(recover.requeue)
            }
            _ => {
                self.sync().await;
                self.output.check()?;
                // exchanges and queues; the other classes count by their bytes
                if matches!(method.id(), (40 | 50, _)) {
                    client.broker().quotas().admit_request(&client.session).await?;
                }
                client.catch_up().await?;
                self.request_in_order(client, method).await
            }
        }
    }

    /// Handles a method that sees the effects of all earlier ones.
    async fn request_in_order(&mut self, client: &Client, method: &Method<'_>) -> Result {
        match *method {
            Method::ExchangeDeclare(declare) => self.declare_exchange(client, declare).await,
            Method::ExchangeDelete(delete) => self.delete_exchange(client, delete).await,
            Method::ExchangeBind(_)
            | Method::ExchangeUnbind(_)
            | Method::QueueBind(_)
            | Method::QueueUnbind(_) => self.change_binding(client, method).await,
            Method::QueueDeclare(declare) => self.declare_queue(client, declare).await,
            Method::QueuePurge(purge) => self.purge_queue(client, purge).await,
            Method::QueueDelete(delete) => self.delete_queue(client, delete).await,
            Method::BasicConsume(consume) => self.consume(client, consume).await,
            Method::BasicCancel(cancel) => self.cancel(cancel).await,
            Method::BasicGet(get) => self.get(client, get).await,
            Method::TxCommit(_) => self.commit(client).await,
            _ => Err(Code::CommandInvalid.because("unimplemented method")),
        }
    }

    #[expect(clippy::unnecessary_wraps, reason = "it ends a handler")]
    fn answer<'a>(&self, is_declined: bool, method: impl Into<Method<'a>>) -> Result {
        if !is_declined {
            self.output.send(self.number, method);
        }
        Ok(())
    }

    /// Waits until its publishes and settlements have their effect, or have failed.
    async fn sync(&mut self) {
        tokio::join!(self.confirms.sync(), self.consumers.sync());
    }

    /// Completes what it has begun, and returns its unsettled messages to their queues.
    pub(crate) async fn close(mut self: Box<Self>, how: Leaving) {
        self.deliveries.close();
        if let Some(replies) = self.replies.take() {
            replies.close().await;
        }
        tokio::join!(self.confirms.sync(), self.consumers.close(&self.deliveries, how));
    }
}
