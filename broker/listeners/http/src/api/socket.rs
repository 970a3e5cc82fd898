//! A consumer on a WebSocket. The broker sends messages within a credit, and the client sends
//! settlements and changes of that credit. A Close frame releases the leases without counting a
//! failed delivery, and a lost connection counts one.

use super::call::{HttpCall, query};
use super::consume::{Settle, Settlements, Verb};
use super::json::{self, Flag, Span};
use super::message;
use super::problem::{Problem, invalid};
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::header::{
    CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::Response;
use futures::future::BoxFuture;
use futures::{SinkExt as _, StreamExt as _};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{self, Message};
use weir_engine::error::{Error, ErrorKind, Retry};
use weir_gateway::{Credit, Lease, ReceiveSpec, Received, Receiver};

const PROTOCOL: &str = "weir.v1";
/// Largest message of a client, in bytes. It is outside of the memory budget while it arrives.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// Largest frame of the broker, in bytes. The library keeps a buffer of this size.
const FRAME_BYTES_MAX: usize = 32 << 10;
/// Settlements in progress from which no further frame is read.
const SETTLING_MAX: usize = 128;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    credit: Option<u32>,
    deadline: Option<Span>,
    #[serde(default)]
    consumer: String,
    #[serde(default)]
    binary: Flag,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Command {
    id: Option<u64>,
    credit: Option<u32>,
    ack: Option<Settle>,
    nack: Option<Settle>,
    extend: Option<Settle>,
}

pub(super) enum Order {
    Credit(u32),
    Settle(Option<u64>, Settlements),
}

/// The answer to a settlement: the body that a POST would get, and the client's id.
#[derive(Serialize)]
struct Reply<T> {
    id: Option<u64>,
    #[serde(flatten)]
    body: T,
}

pub(super) fn parse(text: &[u8]) -> Result<Order, Error> {
    let Command { id, credit, ack, nack, extend } = json::parse(text)?;
    let settlements = match (credit, ack, nack, extend) {
        (Some(credit), None, None, None) => return Ok(Order::Credit(credit)),
        (None, Some(body), None, None) => body.check(Verb::Ack),
        (None, None, Some(body), None) => body.check(Verb::Nack),
        (None, None, None, Some(body)) => body.check(Verb::Extend),
        _ => Err(invalid("a frame takes exactly one of credit, ack, nack and extend")),
    };
    Ok(Order::Settle(id, settlements?))
}

fn listed(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let texts = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    texts.flat_map(|text| text.split(',')).map(str::trim)
}

/// Returns the token of a browser, which can set no header but the list of sub-protocols.
pub(super) fn token(headers: &HeaderMap) -> Option<&str> {
    listed(headers, SEC_WEBSOCKET_PROTOCOL).find_map(|name| name.strip_prefix("bearer."))
}

/// Accepts a WebSocket with the first of `protocols` that the client offers.
pub(super) fn handshake(
    request: &mut Request,
    protocols: &[&'static str],
) -> Option<(Response, OnUpgrade)> {
    let upgrade = request.extensions_mut().remove()?;
    let headers = request.headers();
    listed(headers, UPGRADE).find(|name| name.eq_ignore_ascii_case("websocket"))?;
    listed(headers, SEC_WEBSOCKET_VERSION).find(|version| *version == "13")?;
    let is_offered =
        |name: &&&str| listed(headers, SEC_WEBSOCKET_PROTOCOL).any(|one| one == **name);
    let protocol = *protocols.iter().find(is_offered)?;
    let response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(CONNECTION, "upgrade")
        .header(UPGRADE, "websocket")
        .header(SEC_WEBSOCKET_PROTOCOL, protocol)
        .header(SEC_WEBSOCKET_ACCEPT, derive_accept_key(headers.get(SEC_WEBSOCKET_KEY)?.as_ref()));
    Some((response.body(Body::empty()).ok()?, upgrade))
}

impl HttpCall {
    /// Attaches a consumer. Returns the response, and the future that then serves the socket.
    pub(super) async fn open_socket(
        self,
        mut request: Request,
    ) -> Result<(Response, BoxFuture<'static, ()>), Error> {
        let Options { credit, deadline, consumer, binary: Flag(binary) } = query(request.uri())?;
        let text =
            "invalid handshake; open a WebSocket over HTTP/1.1 with the sub-protocol weir.v1";
        let (response, upgrade) =
            handshake(&mut request, &[PROTOCOL]).ok_or_else(|| invalid(text))?;
        let counted = self.broker().quotas().count_stream(self.session())?;
        let open = self.connection.calls.begin();
        let answers = self.answers();
        let credit = Credit { messages: credit.unwrap_or(100), bytes: None };
        let lease = deadline.map(|span| Lease::Deadline { ms: span.ms() });
        let spec = ReceiveSpec { consumer, credit, lease, ..Default::default() };
        let receiver =
            self.guard(self.gateway.receive(self.session(), &self.name, spec, &answers)).await?;
        let config = WebSocketConfig::default()
            .read_buffer_size(4 << 10)
            .write_buffer_size(0)
            .max_write_buffer_size(2 * FRAME_BYTES_MAX)
            .max_frame_size(Some(REQUEST_BYTES_MAX))
            .max_message_size(Some(REQUEST_BYTES_MAX));
        let serving = async move {
            let _held = (counted, open);
            let Ok(stream) = upgrade.await.map(TokioIo::new) else { return receiver.close().await };
            let socket = WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await;
            let settling = JoinSet::new();
            SocketConsumer { call: &self, socket, settling, binary, is_in_message: false }
                .run(receiver)
                .await;
        };
        Ok((response, Box::pin(serving)))
    }
}

/// Why a consumer ends.
enum End {
    /// The client has sent a Close frame.
    Closed,
    /// The connection has failed, or the client neither reads nor answers.
    Lost,
    /// The session or the subscription has ended, or the connection is drained.
    Ended(Error),
    /// The client has sent an invalid frame.
    Failed(Error),
}

struct SocketConsumer<'a> {
    call: &'a HttpCall,
    socket: WebSocketStream<TokioIo<Upgraded>>,
    /// tasks, so that settlements do not wait while the client does not read
    settling: JoinSet<Bytes>,
    binary: bool,
    /// a message lacks its last frame, so that only a Close frame may follow
    is_in_message: bool,
}

impl SocketConsumer<'_> {
    async fn run(mut self, mut receiver: Receiver) {
        let call = self.call;
        let end = tokio::select! {
            biased;
            error = call.ended() => End::Ended(error),
            Err(end) = self.serve(&mut receiver) => end,
        };

        let disconnect = &call.connection.disconnect;
        match &end {
            End::Closed => {}
            End::Lost => disconnect.notice("the client left without closing its WebSocket"),
            End::Ended(error) | End::Failed(error) => disconnect.error(error),
        }

        // settlements that have arrived take effect before the remaining leases end
        receiver.set_credit(Credit { messages: 0, bytes: None });
        let is_clean = matches!(end, End::Closed | End::Ended(_));
        receiver.set_clean(is_clean);
        let within = call.deadlines.answer_within;
        let _ = timeout(within, async { while self.settling.join_next().await.is_some() {} }).await;
        if is_clean {
            receiver.close().await
        } else {
            drop(receiver)
        }
        match end {
            End::Lost => return,
            End::Closed => {}
            End::Ended(error) | End::Failed(error) => drop(self.close_with(error).await),
        }
        // completes the closing handshake
        let _ =
            timeout(within, async { while let Some(Ok(_)) = self.socket.next().await {} }).await;
    }

    async fn close_with(&mut self, error: Error) -> Result<(), End> {
        let code = match error.kind {
            ErrorKind::Stopping => CloseCode::Restart,
            ErrorKind::TooLarge => CloseCode::Size,
            kind if kind.retry() == Retry::Never => CloseCode::Policy,
            _ => CloseCode::Again,
        };
        let reason = error.kind.reason().into();
        let last = serde_json::json!({"error": Problem::counted(self.call.broker(), error)});
        if !self.is_in_message {
            self.send(Data::Text, json::encode(&last).into()).await?;
        }
        self.write(Message::Close(Some(CloseFrame { code, reason }))).await
    }

    async fn serve(&mut self, receiver: &mut Receiver) -> Result<Infallible, End> {
        let interval = self.call.deadlines.answer_within;
        let mut ping_at = Instant::now() + interval;
        let mut is_pinged = false;
        loop {
            let may_read = self.settling.len() < SETTLING_MAX;
            tokio::select! {
                biased;
                Some(reply) = self.settling.join_next() => {
                    self.send(Data::Text, reply.map_err(|_| End::Lost)?).await?;
                }
                frame = self.socket.next(), if may_read => {
                    is_pinged = false;
                    self.on_frame(frame.ok_or(End::Lost)?, receiver)?;
                }
                () = tokio::time::sleep_until(ping_at), if may_read => {
                    if is_pinged {
                        self.call.connection.disconnect.fault("the client did not answer a ping");
                        return Err(End::Lost);
                    }
                    self.write(Message::Ping(Bytes::new())).await?;
                    ping_at = Instant::now() + interval;
                    is_pinged = true;
                }
                next = receiver.next() => self.deliver(next.map_err(End::Ended)?).await?,
            }
        }
    }

    fn on_frame(
        &mut self,
        frame: tungstenite::Result<Message>,
        receiver: &Receiver,
    ) -> Result<(), End> {
        match frame {
            Ok(frame @ (Message::Text(_) | Message::Binary(_))) => {
                self.obey(&frame.into_data(), receiver).map_err(End::Failed)
            }
            Ok(Message::Close(_)) => Err(End::Closed),
            Ok(_) => Ok(()),
            Err(tungstenite::Error::Capacity(_)) => {
                let text = format!("the frame has more than {REQUEST_BYTES_MAX} bytes; divide it");
                Err(End::Failed(Error::new(ErrorKind::TooLarge, text)))
            }
            Err(
                tungstenite::Error::Protocol(ProtocolError::ResetWithoutClosingHandshake)
                | tungstenite::Error::Io(_),
            ) => Err(End::Lost),
            Err(_) => {
                // The error's own text may quote the frame.
                self.call.connection.disconnect.fault("invalid WebSocket frame");
                Err(End::Lost)
            }
        }
    }

    fn obey(&mut self, text: &[u8], receiver: &Receiver) -> Result<(), Error> {
        let call = self.call.clone();
        let memory = self.call.memory();
        memory.admit_json(text, json::DEPTH_MAX)?;
        match parse(text)? {
            Order::Credit(messages) => receiver.set_credit(Credit { messages, bytes: None }),
            Order::Settle(id, settlements) => drop(self.settling.spawn(async move {
                let _memory = memory;
                match call.apply(settlements).await {
                    Ok(body) => call.encode(&Reply { id, body }).await,
                    Err(error) => {
                        let body = Problem::counted(call.broker(), error);
                        call.encode(&Reply { id, body }).await
                    }
                }
            })),
        }
        Ok(())
    }

    async fn deliver(&mut self, received: Received) -> Result<(), End> {
        let Received { messages, held: _held, handover } = received;
        handover.complete();
        if !self.binary {
            let text = message::deliveries(&messages);
            drop(messages);
            return self.send(Data::Text, text.into()).await;
        }
        for message in messages {
            self.send(Data::Binary, message::binary_delivery(&message).into()).await?;
        }
        Ok(())
    }

    /// Sends a message in frames of a limited size.
    async fn send(&mut self, mut kind: Data, mut rest: Bytes) -> Result<(), End> {
        self.is_in_message = true;
        while !rest.is_empty() {
            let piece = rest.split_to(rest.len().min(FRAME_BYTES_MAX));
            let code = OpCode::Data(std::mem::replace(&mut kind, Data::Continue));
            self.write(Message::Frame(Frame::message(piece, code, rest.is_empty()))).await?;
        }
        self.is_in_message = false;
        Ok(())
    }

    async fn write(&mut self, frame: Message) -> Result<(), End> {
        let sent = timeout(self.call.deadlines.unread, self.socket.send(frame)).await;
        if sent.is_err() {
            self.call.connection.disconnect.fault("the client does not read its messages");
        }
        sent.ok().and_then(Result::ok).ok_or(End::Lost)
    }
}
