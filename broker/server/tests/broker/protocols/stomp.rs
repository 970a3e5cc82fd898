//! The way in and the way out of STOMP 1.2.

use super::socket::Socket;
use super::ways_in::Sent;
use super::ways_out::Seen;
use super::{Fixture, header};
use weir_broker::Running;
use weir_records::Record;
use weir_stomp::codec::{Decoder, Encoder, HEAD_BYTES_MAX, Head, Piece, Version};

/// The headers that have another name in STOMP: in a record, and in a frame.
const RENAMED: [(&str, &str); 5] = [
    ("message-id", "amqp-message-id"),
    ("weir-correlation-id", "correlation-id"),
    ("weir-expires-ms", "expires"),
    ("weir-priority", "priority"),
    ("weir-reply-to", "reply-to"),
];
const REPLY_QUEUE: &str = "/reply-queue/";

struct Client {
    socket: Socket,
    decoder: Decoder,
}

impl Client {
    async fn connect(to: &Running) -> Self {
        let socket = Socket::connect(to, "stomp").await;
        let mut client = Self { socket, decoder: Decoder::new(HEAD_BYTES_MAX) };
        client.send("CONNECT", &[("accept-version", "1.2"), ("host", "/")], None).await;
        client.expect("CONNECTED").await;
        client.decoder.version = Version::V12;
        client
    }

    async fn send(&mut self, command: &str, headers: &[(&str, &str)], body: Option<&[u8]>) {
        let mut out = Vec::new();
        let mut frame = Encoder::new(&mut out, self.decoder.version, command);
        headers.iter().for_each(|(name, value)| frame.header(name, value));
        frame.finish(body);
        self.socket.send(&out).await;
    }

    /// Returns the next frame, which must have a command.
    async fn expect(&mut self, command: &str) -> (Head, Vec<u8>) {
        let (mut head, mut body, mut is_whole) = (Head::default(), Vec::new(), false);
        while !is_whole {
            let Some((piece, size)) = self.decoder.decode(&self.socket.unread).unwrap() else {
                self.socket.fill().await;
                continue;
            };
            match piece {
                Piece::Heartbeat => {}
                Piece::Head(found) => head = found,
                Piece::Body(bytes, is_last) => {
                    body.extend_from_slice(bytes);
                    is_whole = is_last;
                }
            }
            self.socket.take(size).await;
        }
        assert_eq!(head.command, command, "{head:?}: {}", body.escape_ascii());
        (head, body)
    }
}

/// The key and the headers are texts, the first header of a name counts, and there is always a
/// body. Of Weir's headers, those remain that have a name in STOMP.
pub(super) fn shows(record: Record) -> Record {
    let mut shown = Record {
        key: record.key.filter(|key| str::from_utf8(key).is_ok()),
        value: Some(record.value.unwrap_or_default()),
        ..Default::default()
    };
    for (name, value) in record.headers {
        let value = value.unwrap_or_default();
        let is_known = !name.starts_with("weir-") || RENAMED.iter().any(|(own, _)| *own == name);
        if is_known && str::from_utf8(&value).is_ok() && shown.header(&name).is_none() {
            shown.headers.push(header(name, value));
        }
    }
    shown
}

pub(super) fn stores(record: Record) -> Option<Record> {
    let stored = shows(record.clone());
    (stored.key == record.key && stored.value == record.value).then_some(stored)
}

pub(super) async fn publish(to: &Fixture, Sent { topic, record, .. }: Sent) {
    let record = stores(record).unwrap();
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let mut headers =
        vec![("destination", format!("/amq/queue/{topic}")), ("receipt", "1".to_owned())];
    headers.extend(record.key.as_deref().map(|key| ("weir-key", text(key))));
    for (name, value) in &record.headers {
        let name = name.as_str();
        let name = RENAMED.iter().find(|(own, _)| *own == name).map_or(name, |pair| pair.1);
        let prefix = if name == "reply-to" { REPLY_QUEUE } else { "" };
        headers.push((name, format!("{prefix}{}", text(value.as_deref().unwrap()))));
    }
    let headers = Vec::from_iter(headers.iter().map(|(name, value)| (*name, value.as_str())));
    let mut client = Client::connect(&to.broker.running).await;
    client.send("SEND", &headers, record.value.as_deref()).await;
    client.expect("RECEIPT").await;
}

fn of_frame((head, body): (Head, Vec<u8>)) -> Record {
    let mut record = Record { value: Some(body.into()), ..Default::default() };
    for (name, value) in head.headers {
        match name.as_str() {
            "subscription" | "destination" | "message-id" | "redelivered" | "content-length" => {}
            "weir-key" => record.key = Some(value.into()),
            "persistent" => {
                record.set_header("weir-delivery-mode", if value == "true" { "2" } else { "1" });
            }
            "reply-to" => {
                let queue =
                    value.strip_prefix(REPLY_QUEUE).or(value.strip_prefix("/queue/")).unwrap();
                record.headers.push(header("weir-reply-to", queue));
            }
            name => {
                let renamed = RENAMED.iter().find(|(_, other)| *other == name);
                record.headers.push(header(renamed.map_or(name, |pair| pair.0), value));
            }
        }
    }
    record
}

/// Returns the connection of a consumer that is attached to a queue.
pub(super) async fn attach(to: &Running, queue: &str) -> Socket {
    let destination = format!("/amq/queue/{queue}");
    let mut client = Client::connect(to).await;
    let headers = [("id", "1"), ("destination", destination.as_str()), ("receipt", "1")];
    client.send("SUBSCRIBE", &headers, None).await;
    client.expect("RECEIPT").await;
    client.socket
}

/// A delivery has no offset, so this counts them.
pub(super) async fn read(from: &Fixture, count: usize) -> Seen {
    let queue = format!("/amq/queue/{}", from.subscribe("stomp", None).await);
    let mut client = Client::connect(&from.broker.running).await;
    client.send("SUBSCRIBE", &[("id", "1"), ("destination", queue.as_str())], None).await;
    let mut all = Seen::new();
    for at in 0..count as u64 {
        all.insert(at, of_frame(client.expect("MESSAGE").await));
    }
    all
}
