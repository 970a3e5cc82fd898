//! A channel. This file passes each method to its handler.
//!
//! | file | owns |
//! |---|---|
//! | `state.rs` | what the handlers share |
//! | `queues.rs`, `arguments.rs`, `exchanges.rs` | declarations |
//! | `partial.rs`, `publish.rs`, `confirms.rs` | messages from the client, and their outcomes |
//! | `consume.rs`, `consumers.rs`, `deliveries.rs` | messages to the client, until it settles them |
//! | `replies.rs` | direct reply-to |
//! | `transaction.rs`, `commit.rs` | the class `tx` |

mod arguments;
mod commit;
mod confirms;
mod consume;
mod consumers;
mod deliveries;
mod exchanges;
mod partial;
mod publish;
mod queues;
mod replies;
mod state;
mod transaction;

pub(crate) use state::Channel;

use crate::client::Client;
use crate::codec::methods::{AccessRequestOk, BasicRecoverOk, ChannelFlowOk, ConfirmSelectOk};
use crate::codec::{Method, Payload};
use crate::errors::{Code, Result, refuse};
use deliveries::Verdict;
use weir_engine::metrics::Protocol;

const PROTOCOL: Protocol = Protocol { name: "amqp", success: "OK" };

impl Channel {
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
    async fn request_in_order(&mut self, client: &mut Client, method: &Method<'_>) -> Result {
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
}
