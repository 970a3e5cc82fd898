//! The listener for ZMTP 3, the protocol of ZeroMQ. It takes the place of a `zmq_proxy`: a listener
//! serves one topic, and answers each peer as the type of socket that matches it.
//!
//! | file | owns |
//! |---|---|
//! | `codec.rs` | the bytes of greetings, commands and frames |
//! | `peer.rs` | the commands and messages of one peer |
//! | `handshake.rs` | the login, and the type of the peer |
//! | `topic.rs` | the topic and the subscription of a listener |
//! | `senders.rs` | PUB, PUSH, REQ and DEALER |
//! | `subscribers.rs` | SUB |
//! | `workers.rs` | PULL and REP |
//! | `message.rs` | the conversion between messages and records |

#![warn(missing_docs)]

pub mod codec;
mod handshake;
mod message;
mod peer;
mod senders;
mod subscribers;
mod topic;
mod workers;

use futures::future::BoxFuture;
use handshake::Opened;
use peer::{End, Peer, is_lasting};
use senders::Sender;
use std::sync::Arc;
use subscribers::Subscriber;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::Connection;
use weir_gateway::Gateway;
use weir_net::{Accepted, Lifetime, Listener};
use weir_queues::{
    IDLE_MAX, LINGER, Leaving, OPEN_WITHIN, QueueClient, TransactionIds, record_refusal,
};
use workers::Worker;

/// The server of all ZMTP listeners of a broker.
pub struct ZmtpServer {
    gateway: Gateway,
    transaction_ids: Arc<TransactionIds>,
}

enum Role {
    Sender(Sender),
    Subscriber(Box<Subscriber>),
    Worker(Worker),
}

impl ZmtpServer {
    /// Creates the server of a running broker.
    pub fn new(gateway: Gateway, transaction_ids: Arc<TransactionIds>) -> Arc<Self> {
        Arc::new(Self { gateway, transaction_ids })
    }

    /// Prepares all that can be refused before the handshake ends, since only it has an ERROR.
    async fn open(
        &self,
        peer: &mut Peer,
        on: &Arc<Connection>,
    ) -> Result<(QueueClient, Role), End> {
        use handshake::Socket;
        let Opened { login, socket } = handshake::begin(self.gateway.broker(), peer, on).await?;
        let mut client = QueueClient::open(&self.gateway, &self.transaction_ids, on, login, None)?;
        let topic = topic::prepare(&mut client, &on.origin.listener, socket).await?;
        let role = match socket {
            Socket::Pub | Socket::Push | Socket::Req | Socket::Dealer => {
                Role::Sender(Sender::open(&client, peer, topic, socket)?)
            }
            Socket::Sub => Role::Subscriber(Box::new(Subscriber::open(&client, topic).await?)),
            Socket::Pull | Socket::Rep => Role::Worker(
                Worker::open(&client, &peer.output, &topic, socket == Socket::Rep).await?,
            ),
        };
        handshake::complete(peer, socket);
        Ok((client, role))
    }

    async fn talk(&self, mut peer: Peer, on: &Arc<Connection>, stop: &CancellationToken) {
        let opening = Box::pin(timeout(OPEN_WITHIN, self.open(&mut peer, on)));
        let end = match stop.run_until_cancelled(opening).await {
            Some(Ok(Ok((client, role)))) => {
                let _call = on.calls.begin();
                Box::pin(run(client, role, &mut peer, stop)).await
            }
            Some(Ok(Err(end))) => {
                // libzmq does not connect again after an ERROR
                if let End::Refused(why) = &end
                    && is_lasting(why)
                {
                    handshake::refuse(&peer, why);
                }
                end
            }
            Some(Err(_)) | None => End::Lost,
        };
        let refusal = match end {
            End::Malformed(why) => Some(("ZMTP_FRAME", why.0.to_owned())),
            End::Refused(why) if why.kind != ErrorKind::Stopping => {
                Some((why.kind.reason(), why.message))
            }
            End::Refused(_) | End::Lost => None,
        };
        if let Some((reason, text)) = refusal {
            record_refusal(
                self.gateway.broker(),
                on,
                reason,
                format_args!("closing a ZMTP connection: {text}"),
            );
        }
        let _ = timeout(LINGER, peer.close()).await;
    }
}

async fn run(
    mut client: QueueClient,
    mut role: Role,
    peer: &mut Peer,
    stop: &CancellationToken,
) -> End {
    let (logged_out, output) = (client.logged_out(), peer.output.clone());
    let serving = async {
        match &mut role {
            Role::Sender(sender) => sender.serve(&client, peer).await,
            Role::Subscriber(subscriber) => subscriber.serve(&client, peer).await,
            Role::Worker(worker) => worker.serve(&mut client, peer).await,
        }
    };
    let end = tokio::select! {
        biased;
        () = stop.cancelled() => Error::stopping().into(),
        why = logged_out => why.into(),
        why = output.fault() => why.into(),
        Err(end) = serving => end,
    };
    if let Role::Worker(worker) = role {
        worker.close(if stop.is_cancelled() { Leaving::Stopping } else { Leaving::Lost }).await;
    }
    end
}

impl Listener for ZmtpServer {
    fn protocol(&self) -> &'static str {
        "zmtp"
    }

    fn lifetime(&self) -> Lifetime {
        Lifetime::Quiet { idle_max: IDLE_MAX }
    }

    fn connection(&self, Accepted { stream, connection, stop }: Accepted) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (from, to) = tokio::io::split(stream);
            let peer = Peer::new(from, self.gateway.broker());
            let output = peer.output.clone();
            output.write_during(to, self.talk(peer, &connection, &stop)).await;
        })
    }
}
