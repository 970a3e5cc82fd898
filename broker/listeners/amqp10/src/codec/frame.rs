//! Frames: a performative, and the part of a message that follows it.

use super::codes;
use super::encode::{Described, Encode, List};
use super::item::{Fields, Item, Malformed};

/// The first bytes of the protocol.
pub const HEADER: [u8; 8] = *b"AMQP\0\x01\0\0";
/// The first bytes of a login before it.
pub const SASL_HEADER: [u8; 8] = *b"AMQP\x03\x01\0\0";
/// An empty frame.
pub const HEARTBEAT: &[u8] = &[0, 0, 0, 8, 2, 0, 0, 0];
/// Size of the frames that every peer must accept, in bytes.
pub const FRAME_BYTES_MIN: u32 = 512;

/// A decoded frame.
#[derive(Clone, Copy, Debug, Default)]
pub struct Frame<'a> {
    /// Its session.
    pub channel: u16,
    /// The descriptor of its performative; `None` for an empty frame.
    pub code: Option<u64>,
    /// The fields of the performative.
    pub fields: Fields<'a>,
    /// The bytes after it.
    pub payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Returns the first frame of some bytes with its size, or `None` if it is incomplete.
    pub fn decode(bytes: &'a [u8], frame_max: u32) -> Result<Option<(Self, usize)>, Malformed> {
        let Some(&[a, b, c, d, words, _, high, low]) = bytes.first_chunk() else { return Ok(None) };
        let (size, start) = (u32::from_be_bytes([a, b, c, d]) as usize, 4 * usize::from(words));
        if size > frame_max as usize {
            return Err(Malformed("a frame exceeds max-frame-size"));
        }
        if !(8..=size).contains(&start) {
            return Err(Malformed("the header of a frame has an invalid size"));
        }
        let Some(body) = bytes.get(start..size) else { return Ok(None) };
        let mut frame = Self { channel: u16::from_be_bytes([high, low]), ..Self::default() };
        if !body.is_empty() {
            let (performative, payload) = Item::decode(body)?;
            let (code, fields) =
                performative.composite().ok_or(Malformed("a frame has no performative"))?;
            frame = Self { code: Some(code), fields, payload, ..frame };
        }
        Ok(Some((frame, size)))
    }
}

/// Appends a frame.
pub fn write_frame(
    channel: u16,
    code: u64,
    fields: &[&dyn Encode],
    payload: &[u8],
    out: &mut Vec<u8>,
) {
    let start = out.len();
    out.extend([0, 0, 0, 0, 2, u8::from(code >= codes::SASL_MECHANISMS)]);
    out.extend(channel.to_be_bytes());
    Described(code, List(fields)).encode(out);
    out.extend_from_slice(payload);
    let size = (out.len() - start) as u32;
    out[start..start + 4].copy_from_slice(&size.to_be_bytes());
}
