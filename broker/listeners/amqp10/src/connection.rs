//! A connection. Its frames are handled one after the other. A transfer or a disposition does not
//! wait for its effect; what ends a link, a drain or a transaction waits for the earlier ones.

use crate::client::{Client, Shared};
use crate::codec::{Composite, Frame, codes, write};
use crate::errors::{End, Fault, ILLEGAL_STATE, NOT_IMPLEMENTED, Result};
use crate::handshake::{self, CHANNEL_MAX, Input, send};
use crate::session::Session;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use weir_engine::memory::budget;
use weir_net::Passed;
use weir_queues::{Conversation, FRAME_MAX, Leaving, Output, QueueClient};

struct Connection {
    client: Client,
    sessions: BTreeMap<u16, Session>,
}

/// Serves a connection until it ends.
pub(crate) async fn serve(server: &Shared, Passed { stream, beginning, connection, stop }: Passed) {
    let broker = server.gateway.broker();
    let (from, to) = tokio::io::split(stream);
    let input = Input::new(from, broker.budget().client_streams.clone(), beginning);
    let output = Arc::new(Output::default());
    let frames =
        Frames { server, transport: &connection, input, output: &output, is_logged_in: false };
    let talking = weir_queues::serve(frames, &output, broker, &connection, &stop);
    output.write_during(to, talking).await;
}

/// Both directions of a connection.
struct Frames<'a> {
    server: &'a Shared,
    transport: &'a Arc<budget::Connection>,
    input: Input,
    output: &'a Arc<Output<Fault>>,
    /// Before the login, only SASL can tell a refusal.
    is_logged_in: bool,
}

impl Conversation for Frames<'_> {
    type Error = Fault;
    type Session = Connection;

    async fn open(&mut self) -> Result<Connection, End> {
        let Self { server, transport, ref mut input, output, .. } = *self;
        let (login, user) =
            handshake::log_in(server.gateway.broker(), transport, input, output).await?;
        self.is_logged_in = true;

        let client = handshake::open(server, transport, input, output, login, user).await?;
        Ok(Connection { client, sessions: BTreeMap::new() })
    }

    fn client(connection: &Connection) -> &QueueClient {
        &connection.client.common
    }

    async fn read(&mut self, connection: &mut Connection) -> Result<Infallible, End> {
        connection.read(&mut self.input).await
    }

    async fn close(Connection { mut client, sessions }: Connection, how: Leaving) -> QueueClient {
        client.transactions.roll_back(|_| true);
        // its temporary queues are deleted together afterwards
        join_all(sessions.into_values().map(|session| session.close(None, how))).await;
        client.common
    }

    async fn finish(self, end: End) {
        match &end {
            End::Asked => send(self.output, &write::Close::default()),
            End::Refused(why) if self.is_logged_in => {
                send(self.output, &write::Close { error: Some(why) })
            }
            End::Refused(_) | End::Lost | End::Silent => {}
        }
        tokio::join!(self.output.finish(), self.input.discard());
    }
}

impl Connection {
    async fn read(&mut self, input: &mut Input) -> Result<Infallible, End> {
        loop {
            while let Some(frame) = input.take(|bytes| Frame::decode(bytes, FRAME_MAX))? {
                match frame.code {
                    None => {}
                    Some(codes::CLOSE) => return Err(End::Asked),
                    Some(code) => self.handle(code, &frame).await?,
                }
            }
            if !self.client.output.room_for_answers().await {
                return Err(End::Lost);
            }
            let is_incomplete = Arc::strong_count(&self.client.incomplete) > 1;
            let holding = || self.sessions.values().filter_map(Session::holds_memory_since).min();
            input.fill(is_incomplete.then(holding).flatten()).await?;
            self.client.common.is_caught_up = false;
        }
    }

    async fn handle(&mut self, code: u64, frame: &Frame<'_>) -> Result {
        let Frame { channel, fields, payload, .. } = frame;
        let client = &mut self.client;
        match (code, self.sessions.get_mut(channel)) {
            (codes::BEGIN, None) if *channel <= CHANNEL_MAX => {
                self.sessions.insert(*channel, Session::begin(client, *channel, &fields.into())?);
                Ok(())
            }
            (codes::TRANSFER, Some(session)) => {
                session.transfer(client, &fields.into(), payload).await
            }
            (codes::DISPOSITION, Some(session)) => session.dispose(client, &fields.into()),
            (codes::FLOW, Some(session)) => session.flow(&fields.into()).await,
            (codes::ATTACH, Some(session)) => {
                Box::pin(session.attach(client, &fields.into())).await
            }
            (codes::DETACH, Some(session)) => {
                Box::pin(session.detach(client, &fields.into())).await
            }
            (codes::END, Some(_)) => {
                client.transactions.roll_back(|(of, _)| of == *channel);
                if let Some(session) = self.sessions.remove(channel) {
                    Box::pin(session.close(Some(&client.common), Leaving::Asked)).await;
                }
                client.output.check()?;
                client
                    .output
                    .push(None, |out| write::End::default().write_frame(*channel, &[], out));
                Ok(())
            }
            (codes::OPEN..=codes::END, _) => Err(Fault::new(
                ILLEGAL_STATE,
                format!("the frame does not fit the state of channel {channel}"),
            )),
            _ => Err(Fault::new(NOT_IMPLEMENTED, "the performative is unknown")),
        }
    }
}
