//! The way in and the way out of ZMTP, whose messages have only frames.

use super::socket::Socket;
use super::ways_in::Sent;
use super::ways_out::Seen;
use super::{Fixture, header};
use weir_broker::Running;
use weir_records::Record;
use weir_zmtp::codec::{
    Decoder, GREETING_REST_BYTES, Piece, SIGNATURE, write_command, write_frame,
};

/// The header for each frame before the last one.
const FRAME: &str = "weir-frame";

/// Connects to the listener of a topic as a type of socket, with the mechanism NULL.
pub(super) async fn connect(to: &Running, topic: &str, kind: &[u8; 4]) -> Socket {
    let mut socket = Socket::connect(to, &format!("zmtp-{topic}")).await;
    let greeting_bytes = SIGNATURE.len() + GREETING_REST_BYTES;
    let mut out = SIGNATURE.to_vec();
    out.extend(b"\x01NULL");
    out.resize(greeting_bytes, 0);
    write_command("READY", &[&b"\x0bSocket-Type\0\0\0\x04"[..], &kind[..]].concat(), &mut out);
    socket.send(&out).await;
    socket.take(greeting_bytes).await;
    let size = socket.take(2).await[1];
    let command = socket.take(size.into()).await;
    assert!(command.starts_with(b"\x05READY"), "{}", command.escape_ascii());
    socket
}

/// There are only frames, and at least one.
pub(super) fn shows(mut record: Record) -> Record {
    record.headers.retain(|(name, _)| name == FRAME);
    Record { key: None, value: Some(record.value.unwrap_or_default()), ..record }
}

/// The key is sent as a frame before the value, where ZeroMQ's publishers name their subject.
pub(super) fn stores(record: Record) -> Option<Record> {
    let headers = vec![header(FRAME, record.key?)];
    Some(Record { value: Some(record.value?), headers, ..Default::default() })
}

pub(super) async fn publish(to: &Fixture, Sent { topic, record, .. }: Sent) {
    let mut out = Vec::new();
    write_frame(&record.key.unwrap(), true, &mut out);
    write_frame(&record.value.unwrap(), false, &mut out);
    let mut socket = connect(&to.broker.running, topic, b"PUSH").await;
    socket.send(&out).await;
    socket.close().await;
}

/// PULL consumes the subscription with the name of the topic. A message has no offset, so this
/// counts them.
pub(super) async fn read(from: &Fixture, count: usize) -> Seen {
    let mut socket = connect(&from.broker.running, from.subscribe("t", None).await, b"PULL").await;
    let (mut decoder, mut all) = (Decoder::default(), Seen::new());
    let (mut headers, mut frame) = (Vec::new(), Vec::new());
    while all.len() < count {
        let Some((piece, size)) = decoder.decode(&socket.unread).unwrap() else {
            socket.fill().await;
            continue;
        };
        if let Piece::Part { bytes, ends_frame, ends_message } = piece {
            frame.extend_from_slice(bytes);
            if ends_message {
                let value = Some(std::mem::take(&mut frame).into());
                let headers = std::mem::take(&mut headers);
                all.insert(all.len() as u64, Record { value, headers, ..Default::default() });
            } else if ends_frame {
                headers.push(header(FRAME, std::mem::take(&mut frame)));
            }
        }
        socket.take(size).await;
    }
    all
}
