//! A connection. Its frames are handled one after the other. A publish or a settlement does not
//! wait for its effect; a request with an answer waits for the earlier ones of its channel.

use crate::channel::Channel;
use crate::client::{Client, Shared};
use crate::codec::methods::{ChannelClose, ChannelCloseOk, ChannelOpenOk};
use crate::codec::methods::{ConnectionClose, ConnectionCloseOk, ConnectionUpdateSecretOk};
use crate::codec::{Frame, Method, Payload, Short};
use crate::errors::{Code, End, Exception, Result};
use crate::handshake::{self, CHANNELS_MAX};
use crate::input::Input;
use crate::output::Output;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;
use weir_engine::Broker;
use weir_engine::auth::login::Login;
use weir_engine::memory::budget;
use weir_net::{Accepted, Passed};
use weir_queues::{Conversation, Leaving, OPEN_WITHIN, QueueClient, record_refusal};

struct Connection {
    client: Client,
    login: Arc<Login>,
    transport: Arc<budget::Connection>,
    /// Whether the client has closed it because of a frame, so that its deliveries have failed.
    has_refused_frame: bool,
    /// `None` for one that waits for `channel.close-ok`
    channels: BTreeMap<u16, Option<Box<Channel>>>,
}

/// Serves a connection until it ends.
pub(crate) async fn serve(server: &Shared, Accepted { mut stream, connection, stop }: Accepted) {
    let mut header = [0; 8];
    let first = stop.run_until_cancelled(timeout(OPEN_WITHIN, stream.read_exact(&mut header)));
    match first.await {
        Some(Ok(Ok(_))) => {}
        Some(Err(_)) => return connection.disconnect.notice("the client sent no protocol header"),
        Some(Ok(Err(_))) | None => return,
    }

    // with SASL or without it
    if let [b'A', b'M', b'Q', b'P', 0 | 3, 1, 0, 0] = header {
        let passed =
            Passed { stream: Box::new(stream), beginning: header.into(), connection, stop };
        return server.successor.clone().serve(passed).await;
    }
    let broker = server.gateway.broker();
    let (from, to) = tokio::io::split(stream);
    let input = Input::new(from, broker.budget().client_streams.clone());
    let output = Arc::new(Output::default());
    let frames = Frames { server, transport: &connection, header, input, output: &output };
    let talking = weir_queues::serve(frames, &output, broker, &connection, &stop);
    output.write_during(to, talking).await;
}

/// Both directions of a connection.
struct Frames<'a> {
    server: &'a Shared,
    transport: &'a Arc<budget::Connection>,
    header: [u8; 8],
    input: Input,
    output: &'a Arc<Output>,
}

impl Conversation for Frames<'_> {
    type Error = Exception;
    type Session = Connection;

    async fn open(&mut self) -> Result<Connection, End> {
        let Self { server, transport, header, ref mut input, output } = *self;
        let (client, login) = handshake::open(server, transport, header, input, output).await?;
        Ok(Connection {
            client,
            login,
            transport: transport.clone(),
            has_refused_frame: false,
            channels: BTreeMap::new(),
        })
    }

    fn timed_out() -> End {
        Code::NotAllowed.because("the connection was not opened in time").into()
    }

    fn client(connection: &Connection) -> &QueueClient {
        &connection.client.common
    }

    async fn read(&mut self, connection: &mut Connection) -> Result<Infallible, End> {
        connection.read(&mut self.input).await
    }

    async fn close(connection: Connection, how: Leaving) -> QueueClient {
        let how = if connection.has_refused_frame { Leaving::Lost } else { how };
        join_all(connection.channels.into_values().flatten().map(|channel| channel.close(how)))
            .await;
        connection.client.common
    }

    async fn finish(self, end: End) {
        say_goodbye(end, self.input, self.output).await;
    }
}

async fn say_goodbye(end: End, mut input: Input, output: &Output) {
    match end {
        End::Lost | End::Silent => {}
        End::Asked => {
            output.send(0, ConnectionCloseOk {});
            // the client closes first; amqp091-go would report an earlier end as an error
            input.discard().await;
            return output.finish().await;
        }
        End::Refused(why) => {
            let text = why.reply_text();
            let (class_id, method_id) = why.method;
            let reply_text = Short::truncated(&text);
            output.send(
                0,
                ConnectionClose { reply_code: why.code as u16, reply_text, class_id, method_id },
            );
            while let Ok(Frame { payload, .. }) = input.next().await {
                if let Payload::Method(Method::ConnectionCloseOk(_) | Method::ConnectionClose(_)) =
                    payload
                {
                    break;
                }
            }
        }
    }
    tokio::join!(output.finish(), input.discard());
}

/// Counts and logs the closing of a channel. Clients look for queues by asking.
fn record(broker: &Broker, transport: &budget::Connection, why: &Exception) {
    if why.code == Code::NotFound && why.method != (60, 40) {
        return;
    }
    let text = format!("closing an AMQP channel: {}", why.reply_text());
    record_refusal(broker, transport, why.reason, text);
}

impl Connection {
    async fn read(&mut self, input: &mut Input) -> Result<Infallible, End> {
        loop {
            while let Some(frame) = input.received()? {
                self.handle(frame).await?;
            }
            if !self.client.output.room_for_answers().await {
                return Err(End::Lost);
            }
            let is_incomplete = Arc::strong_count(&self.client.incomplete) > 1;
            let holding = || {
                self.channels.values().flatten().filter_map(|one| one.holds_memory_since()).min()
            };
            let holds_since = is_incomplete.then(holding).flatten();
            input.fill(holds_since).await?;
            self.client.is_caught_up = false;
        }
    }

    async fn handle(&mut self, Frame { channel: number, payload }: Frame<'_>) -> Result<(), End> {
        let unexpected = |text| Err(Code::UnexpectedFrame.because(text).into());
        let channel = match (number, &payload) {
            (0, Payload::Heartbeat) => return Ok(()),
            (0, Payload::Method(method)) => return Box::pin(self.handle_own(method)).await,
            (0, _) => return unexpected("content on channel 0"),
            (_, Payload::Heartbeat) => return unexpected("a heartbeat on a channel"),
            _ => self.channels.get_mut(&number),
        };
        let Some(Some(channel)) = channel else {
            return Ok(self.handle_unopened(number, &payload)?);
        };
        match channel.handle(&mut self.client, &payload).await {
            Ok(false) => Ok(()),
            Ok(true) => {
                self.close_channel(number).await;
                self.channels.remove(&number);
                self.client.output.check()?;
                self.client.output.send(number, ChannelCloseOk {});
                Ok(())
            }
            Err(why) if why.code.spares_connection() => {
                record(self.client.broker(), &self.transport, &why);
                self.close_channel(number).await;
                let text = why.reply_text();
                let (class_id, method_id) = why.method;
                let reply_text = Short::truncated(&text);
                let close =
                    ChannelClose { reply_code: why.code as u16, reply_text, class_id, method_id };
                self.client.output.send(number, close);
                Ok(())
            }
            Err(why) => Err(why.into()),
        }
    }

    async fn close_channel(&mut self, number: u16) {
        if let Some(channel) = self.channels.get_mut(&number).and_then(Option::take) {
            Box::pin(channel.close(Leaving::Asked)).await;
        }
    }

    /// Handles a method on channel 0.
    async fn handle_own(&mut self, method: &Method<'_>) -> Result<(), End> {
        let handled = match method {
            Method::ConnectionClose(close) => {
                self.has_refused_frame = close.reply_code == Code::FrameError as u16;
                return Err(End::Asked);
            }
            Method::ConnectionUpdateSecret(update) => {
                let Self { client, transport, login, .. } = &*self;
                let updated =
                    handshake::update_secret(client, transport, login, update.new_secret).await;
                updated.map(|()| client.output.send(0, ConnectionUpdateSecretOk {}))
            }
            _ => Err(Code::ChannelError.because("unexpected method in connection state running")),
        };
        Ok(handled.map_err(|why| why.of(method))?)
    }

    /// Handles a frame for a channel that is closed, or that the broker closes.
    fn handle_unopened(&mut self, number: u16, payload: &Payload<'_>) -> Result {
        let output = &self.client.output;
        let is_closing = self.channels.contains_key(&number);
        let unopened = || Code::ChannelError.because("expected 'channel.open'");
        match payload {
            Payload::Method(Method::ChannelCloseOk(_)) => drop(self.channels.remove(&number)),
            Payload::Method(Method::ChannelClose(_)) if is_closing => {
                output.send(number, ChannelCloseOk {})
            }
            _ if is_closing => {}
            Payload::Method(open @ Method::ChannelOpen(_)) => {
                if self.channels.len() >= CHANNELS_MAX.into() {
                    let text = format!("a connection may have {CHANNELS_MAX} channels");
                    return Err(Code::NotAllowed.because(text).of(open));
                }
                self.channels.insert(number, Some(Box::new(Channel::new(number, output))));
                output.send(number, ChannelOpenOk::default());
            }
            Payload::Method(method) => return Err(unopened().of(method)),
            _ => return Err(unopened()),
        }
        Ok(())
    }
}
