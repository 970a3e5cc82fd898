//! A client of AMQP 0-9-1 for tests, with one channel and without heartbeats.

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::time::timeout;
use weir_amqp::codec::methods::*;
pub use weir_amqp::codec::*;
use weir_harness::PATIENCE;

const FRAME_MAX: u32 = 128 << 10;
const CHANNEL: u16 = 1;
/// The code of a [`Closed`] connection that has ended without a word.
pub const LOST: u16 = 0;

/// A name in a method.
pub fn short(text: &str) -> Short<'_> {
    Short::truncated(text)
}

/// Returns the bytes of a table.
pub fn table(entries: &[(&str, Value<'_>)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (name, value) in entries {
        value.encode_as(short(name), &mut bytes);
    }
    bytes
}

/// The reply code and the text with which the channel or the connection was closed.
#[derive(Debug)]
pub struct Closed(pub u16, pub String);

/// A method with its message, if it has one.
#[derive(Debug, Default)]
pub struct Received {
    method: Vec<u8>,
    header: Vec<u8>,
    pub body: Vec<u8>,
}

fn payload(bytes: &[u8]) -> Option<Payload<'_>> {
    Some(Frame::decode(bytes, u32::MAX).expect("a valid frame")?.0.payload)
}

impl Received {
    pub fn method(&self) -> Method<'_> {
        let Some(Payload::Method(method)) = payload(&self.method) else { panic!("no method") };
        method
    }

    pub fn properties(&self) -> Properties<'_> {
        let Some(Payload::Header(header)) = payload(&self.header) else {
            panic!("no message: {:?}", self.method())
        };
        header.properties
    }

    /// The tag of a delivery, and whether it is marked as redelivered.
    pub fn delivery(&self) -> (u64, bool) {
        match self.method() {
            Method::BasicDeliver(one) => (one.delivery_tag, one.redelivered),
            Method::BasicGetOk(one) => (one.delivery_tag, one.redelivered),
            other => panic!("no delivery: {other:?}"),
        }
    }

    fn is_complete(&self) -> bool {
        let has_message = matches!(
            self.method(),
            Method::BasicDeliver(_) | Method::BasicGetOk(_) | Method::BasicReturn(_)
        );
        !has_message
            || matches!(payload(&self.header), Some(Payload::Header(h)) if h.body_bytes == self.body.len() as u64)
    }
}

/// The bytes of a connection.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

pub struct Client {
    stream: Box<dyn Stream>,
    unread: Vec<u8>,
    next: Received,
}

impl Client {
    /// Connects as clients do by default.
    pub async fn connect(to: impl ToSocketAddrs) -> Result<Self, Closed> {
        Self::with_frame_max(to, FRAME_MAX).await
    }

    /// Connects, and asks for frames of at most `frame_max` bytes.
    pub async fn with_frame_max(to: impl ToSocketAddrs, frame_max: u32) -> Result<Self, Closed> {
        let stream = TcpStream::connect(to).await.map_err(|e| Closed(LOST, e.to_string()))?;
        let _ = stream.set_nodelay(true);
        Self::handshake(stream, "PLAIN", "\0guest\0guest", "/", frame_max).await
    }

    /// Logs in, and opens the channel.
    pub async fn open(
        stream: impl Stream + 'static,
        mechanism: &str,
        response: &str,
        virtual_host: &str,
    ) -> Result<Self, Closed> {
        Self::handshake(stream, mechanism, response, virtual_host, FRAME_MAX).await
    }

    async fn handshake(
        stream: impl Stream + 'static,
        mechanism: &str,
        response: &str,
        virtual_host: &str,
        frame_max: u32,
    ) -> Result<Self, Closed> {
        let mut client =
            Self { stream: Box::new(stream), unread: Vec::new(), next: Received::default() };
        client.write(&PROTOCOL_HEADER).await;
        client.next().await?;
        let capabilities = table(
            &["consumer_cancel_notify", "connection.blocked"].map(|name| (name, Value::Bool(true))),
        );
        let properties =
            table(&[("capabilities", Value::Table(Table::decode(&capabilities).expect("valid")))]);
        let client_properties = Table::decode(&properties).expect("valid");
        let login = ConnectionStartOk {
            client_properties,
            mechanism: short(mechanism),
            response: response.as_bytes(),
            locale: short("en_US"),
        };
        client.call(login).await?;
        client.send(ConnectionTuneOk { channel_max: CHANNEL, frame_max, heartbeat: 0 }).await;
        client
            .call(ConnectionOpen { virtual_host: short(virtual_host), ..Default::default() })
            .await?;
        client.call(ChannelOpen::default()).await?;
        Ok(client)
    }

    /// Sends bytes. [`Self::next`] reports a failure.
    pub async fn write(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes).await;
        let _ = self.stream.flush().await;
    }

    pub async fn send(&mut self, method: impl Into<Method<'_>>) {
        let method = method.into();
        let channel = if method.id().0 == 10 { 0 } else { CHANNEL };
        let mut bytes = Vec::new();
        Frame { channel, payload: Payload::Method(method) }.encode(&mut bytes);
        self.write(&bytes).await;
    }

    /// Sends a message without waiting for its confirm.
    pub async fn publish(
        &mut self,
        (exchange, key): (&str, &str),
        properties: Properties<'_>,
        body: &[u8],
    ) {
        let method = BasicPublish {
            exchange: short(exchange),
            routing_key: short(key),
            ..Default::default()
        };
        let mut bytes = Vec::new();
        Frame { channel: CHANNEL, payload: Payload::Method(method.into()) }.encode(&mut bytes);
        write_content(CHANNEL, properties, body, FRAME_MAX, &mut bytes);
        self.write(&bytes).await;
    }

    /// Waits for the next method, however long that takes. It can be cancelled.
    pub async fn receive(&mut self) -> Result<Received, Closed> {
        loop {
            let Some((frame, bytes)) =
                Frame::decode(&self.unread, u32::MAX).expect("a valid frame")
            else {
                self.unread.reserve(4_096);
                match self.stream.read_buf(&mut self.unread).await {
                    Ok(1..) => continue,
                    end => return Err(Closed(LOST, format!("{end:?}"))),
                }
            };
            match frame.payload {
                Payload::Method(_) => self.next.method = self.unread[..bytes].into(),
                Payload::Header(_) => self.next.header = self.unread[..bytes].into(),
                Payload::Body(part) => self.next.body.extend(part),
                Payload::Heartbeat => panic!("no heartbeats were agreed"),
            }
            self.unread.drain(..bytes);
            if self.next.is_complete() {
                let received = std::mem::take(&mut self.next);
                return match received.method() {
                    Method::ConnectionClose(ConnectionClose { reply_code, reply_text, .. })
                    | Method::ChannelClose(ChannelClose { reply_code, reply_text, .. }) => {
                        Err(Closed(reply_code, String::from_utf8_lossy(reply_text.bytes()).into()))
                    }
                    _ => Ok(received),
                };
            }
        }
    }

    /// Waits for a method that must come.
    pub async fn next(&mut self) -> Result<Received, Closed> {
        timeout(PATIENCE, self.receive()).await.expect("the broker sends a method")
    }

    /// Sends a method, and waits for the next one.
    pub async fn call(&mut self, method: impl Into<Method<'_>>) -> Result<Received, Closed> {
        self.send(method).await;
        self.next().await
    }

    /// Declares a durable queue, and returns the number of its ready messages.
    pub async fn declare(
        &mut self,
        name: &str,
        arguments: &[(&str, Value<'_>)],
    ) -> Result<u32, Closed> {
        let arguments = table(arguments);
        let arguments = Table::decode(&arguments).expect("valid");
        let answer = self
            .call(QueueDeclare {
                queue: short(name),
                durable: true,
                arguments,
                ..Default::default()
            })
            .await?;
        let Method::QueueDeclareOk(declared) = answer.method() else {
            panic!("{:?}", answer.method())
        };
        Ok(declared.message_count)
    }

    /// Declares an exclusive queue, and returns its name. The broker replaces an empty one.
    pub async fn declare_temporary(&mut self, name: &str) -> Result<String, Closed> {
        let answer = self
            .call(QueueDeclare { queue: short(name), exclusive: true, ..Default::default() })
            .await?;
        let Method::QueueDeclareOk(declared) = answer.method() else {
            panic!("{:?}", answer.method())
        };
        Ok(String::from_utf8_lossy(declared.queue.bytes()).into())
    }

    pub async fn bind(&mut self, queue: &str, exchange: &str, key: &str) -> Result<(), Closed> {
        let bind = QueueBind {
            queue: short(queue),
            exchange: short(exchange),
            routing_key: short(key),
            ..Default::default()
        };
        self.call(bind).await.map(drop)
    }

    /// Starts a consumer that acknowledges, with a prefetch.
    pub async fn consume(&mut self, queue: &str, prefetch_count: u16) -> Result<(), Closed> {
        self.call(BasicQos { prefetch_count, ..Default::default() }).await?;
        self.call(BasicConsume { queue: short(queue), ..Default::default() }).await.map(drop)
    }

    /// Publishes with confirms, and returns true if the message is stored.
    pub async fn store(
        &mut self,
        to: (&str, &str),
        properties: Properties<'_>,
        body: &[u8],
    ) -> Result<bool, Closed> {
        self.send(ConfirmSelect { nowait: true }).await;
        self.publish(to, properties, body).await;
        Ok(matches!(self.next().await?.method(), Method::BasicAck(_)))
    }

    pub async fn ack(&mut self, delivery_tag: u64) {
        self.send(BasicAck { delivery_tag, multiple: false }).await;
    }
}
