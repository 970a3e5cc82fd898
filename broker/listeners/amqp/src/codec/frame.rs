//! Frames. Each has a byte with its type, two with its channel, four with the size of its payload,
//! the payload, and the byte 206.

use super::methods::Method;
use super::properties::{ContentHeader, Properties};
use super::wire::{Malformed, Reader, Writer};

/// What a client sends before its first frame, and a server in reply to another protocol.
pub const PROTOCOL_HEADER: [u8; 8] = *b"AMQP\0\0\x09\x01";
/// The smallest `frame_max` on which peers may agree.
pub const FRAME_BYTES_MIN: u32 = 4_096;

const HEAD_BYTES: usize = 7;
/// Bytes of a frame beside its payload.
const OVERHEAD_BYTES: u32 = HEAD_BYTES as u32 + 1;
const END: u8 = 206;
const METHOD: u8 = 1;
const HEADER: u8 = 2;
const BODY: u8 = 3;
const HEARTBEAT: u8 = 8;

/// The contents of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Payload<'a> {
    /// A request, a response or a delivery.
    Method(Method<'a>),
    /// The start of a message.
    Header(ContentHeader<'a>),
    /// A part of a message's body.
    Body(&'a [u8]),
    /// A sign of life.
    Heartbeat,
}

/// A frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// Its channel; 0 for the connection.
    pub channel: u16,
    /// Its contents.
    pub payload: Payload<'a>,
}

impl<'a> Frame<'a> {
    /// Decodes the frame with which received bytes begin, and returns it with its size. Returns
    /// `None` if it is not complete. A wrong type or size is refused as soon as it is received.
    pub fn decode(received: &'a [u8], frame_max: u32) -> Result<Option<(Self, usize)>, Malformed> {
        if received.len() < HEAD_BYTES {
            return Ok(None);
        }
        let mut head = Reader::new(received);
        let kind = head.read()?;
        let channel = head.read()?;
        let size: u32 = head.read()?;
        if !matches!(kind, METHOD | HEADER | BODY | HEARTBEAT) {
            return Err(Malformed::FrameType(kind));
        }
        // As RabbitMQ, it allows for clients that apply the limit to the payload alone.
        if size > frame_max {
            let bytes = u64::from(size) + u64::from(OVERHEAD_BYTES);
            return Err(Malformed::TooLarge { bytes, max: frame_max });
        }
        let end = HEAD_BYTES + size as usize;
        let mut from = match received.get(end) {
            None => return Ok(None),
            Some(&END) => Reader::new(&received[HEAD_BYTES..end]),
            Some(&other) => return Err(Malformed::FrameEnd(other)),
        };
        let payload = match kind {
            METHOD => Payload::Method(Method::read(&mut from)?),
            HEADER => Payload::Header(ContentHeader::read(&mut from)?),
            BODY => Payload::Body(from.take(size as usize)?),
            _ => Payload::Heartbeat,
        };
        from.finish()?;
        Ok(Some((Self { channel, payload }, end + 1)))
    }

    /// Appends the frame to a buffer.
    pub fn encode(self, out: &mut Vec<u8>) {
        let start = out.len();
        let mut to = Writer::new(out);
        to.write(match self.payload {
            Payload::Method(_) => METHOD,
            Payload::Header(_) => HEADER,
            Payload::Body(_) => BODY,
            Payload::Heartbeat => HEARTBEAT,
        });
        to.write(self.channel);
        to.write(0u32);
        match self.payload {
            Payload::Method(method) => method.write(&mut to),
            Payload::Header(header) => header.write(&mut to),
            Payload::Body(part) => to.put(part),
            Payload::Heartbeat => {}
        }
        let (head, payload) = out[start..].split_at_mut(HEAD_BYTES);
        let size = u32::try_from(payload.len()).expect("no message has 4 GiB");
        head[HEAD_BYTES - 4..].copy_from_slice(&size.to_be_bytes());
        out.push(END);
    }
}

/// Appends the frames of a message that follow its method. The protocol cannot divide a content
/// header, so that one may exceed `frame_max`.
pub fn write_content(
    channel: u16,
    properties: Properties<'_>,
    body: &[u8],
    frame_max: u32,
    out: &mut Vec<u8>,
) {
    let header = Payload::Header(ContentHeader { body_bytes: body.len() as u64, properties });
    let parts = body.chunks((frame_max.max(FRAME_BYTES_MIN) - OVERHEAD_BYTES) as usize);
    for payload in [header].into_iter().chain(parts.map(Payload::Body)) {
        Frame { channel, payload }.encode(out);
    }
}
