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
use peer::{End, Fault, Peer, is_lasting};
use senders::Sender;
use std::convert::Infallible;
use std::sync::Arc;
use subscribers::Subscriber;
use weir_engine::memory::budget::Connection;
use weir_gateway::Gateway;
use weir_net::{Accepted, Lifetime, Listener};
use weir_queues::{Conversation, IDLE_MAX, Leaving, QueueClient, TransactionIds};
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
}

/// Both directions of a connection.
struct Frames<'a> {
    server: &'a ZmtpServer,
    connection: &'a Arc<Connection>,
    peer: Peer,
}

impl Conversation for Frames<'_> {
    type Error = Fault;
    type Session = (QueueClient, Role);

    const HAS_CLOSE_FRAME: bool = false;

    async fn open(&mut self) -> Result<Self::Session, End> {
        let opened = self.server.open(&mut self.peer, self.connection).await;
        // libzmq does not connect again after an ERROR
        if let Err(End::Refused(Fault::Refused(why))) = &opened
            && is_lasting(why)
        {
            handshake::refuse(&self.peer, why);
        }
        opened
    }

    fn client((client, _): &Self::Session) -> &QueueClient {
        client
    }

    async fn read(&mut self, (client, role): &mut Self::Session) -> Result<Infallible, End> {
        match role {
            Role::Sender(sender) => sender.serve(client, &mut self.peer).await,
            Role::Subscriber(subscriber) => subscriber.serve(client, &mut self.peer).await,
            Role::Worker(worker) => worker.serve(client, &mut self.peer).await,
        }
    }

    async fn close((client, role): Self::Session, how: Leaving) -> QueueClient {
        if let Role::Worker(worker) = role {
            worker.close(how).await;
        }
        client
    }

    async fn finish(self, _: End) {
        self.peer.close().await;
    }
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
            let frames = Frames { server: self, connection: &connection, peer };
            let talking =
                weir_queues::serve(frames, &output, self.gateway.broker(), &connection, &stop);
            output.write_during(to, talking).await;
        })
    }
}
