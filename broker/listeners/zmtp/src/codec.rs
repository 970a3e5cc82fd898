//! The bytes of ZMTP 3.0 and 3.1 (RFC 23 and RFC 37 of ZeroMQ). The body of a message frame is
//! decoded in pieces, so that its claimed size takes no memory.

use thiserror::Error;

/// The beginning of a greeting, up to its major version. A peer sends the rest after it has that.
pub const SIGNATURE: [u8; 11] = [0xff, 0, 0, 0, 0, 0, 0, 0, 1, 0x7f, 3];
/// Size of the rest of a greeting, in bytes.
pub const GREETING_REST_BYTES: usize = 53;
/// Limit of a command, in bytes.
const COMMAND_BYTES_MAX: u64 = 8 << 10;

const MORE: u8 = 1;
const LONG: u8 = 2;
const COMMAND: u8 = 4;

/// The reason why bytes break the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct Malformed(pub &'static str);

/// A part of the received bytes.
#[derive(Debug, PartialEq, Eq)]
pub enum Piece<'a> {
    /// The name and the data of a command.
    Command(&'a [u8], &'a [u8]),
    /// Bytes of a frame of a message.
    Part {
        /// They may be empty.
        bytes: &'a [u8],
        /// Whether the frame ends with them.
        ends_frame: bool,
        /// Whether the message ends with them.
        ends_message: bool,
    },
}

/// Decodes what follows the greeting.
#[derive(Debug, Default)]
pub struct Decoder {
    /// The missing bytes of a frame that has begun, and whether another frame follows it.
    open: Option<(u64, bool)>,
}

/// Splits bytes after a text with a size of one byte.
pub fn short(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (size, rest) = bytes.split_first()?;
    rest.split_at_checked((*size).into())
}

impl Decoder {
    /// The announced bytes of the current frame that have not arrived.
    pub fn missing_bytes(&self) -> u64 {
        self.open.map_or(0, |(left, _)| left)
    }

    /// Returns the next piece with its size. After `None`, call it again with further bytes.
    pub fn decode<'a>(&mut self, bytes: &'a [u8]) -> Result<Option<(Piece<'a>, usize)>, Malformed> {
        let (start, left, has_more) = match (self.open, bytes) {
            (_, []) => return Ok(None),
            (Some((left, has_more)), _) => (0, left, has_more),
            (None, [flags, rest @ ..]) => {
                if flags & !(MORE | LONG | COMMAND) != 0
                    || flags & (MORE | COMMAND) == MORE | COMMAND
                {
                    return Err(Malformed("a frame has invalid flags"));
                }
                let (start, size) = match (flags & LONG, rest.first(), rest.first_chunk()) {
                    (0, Some(size), _) => (2, u64::from(*size)),
                    (LONG, _, Some(size)) => (9, u64::from_be_bytes(*size)),
                    _ => return Ok(None),
                };
                if flags & COMMAND != 0 {
                    return command(&bytes[start..], size)
                        .map(|found| found.map(|it| (it, start + size as usize)));
                }
                (start, size, flags & MORE != 0)
            }
        };
        let size = left.min((bytes.len() - start) as u64);
        let ends_frame = size == left;
        self.open = (!ends_frame).then_some((left - size, has_more));
        let end = start + size as usize;
        Ok(Some((
            Piece::Part {
                bytes: &bytes[start..end],
                ends_frame,
                ends_message: ends_frame && !has_more,
            },
            end,
        )))
    }
}

fn command(bytes: &[u8], size: u64) -> Result<Option<Piece<'_>>, Malformed> {
    if size > COMMAND_BYTES_MAX {
        return Err(Malformed("a command is too long"));
    }
    let Some(body) = bytes.get(..size as usize) else { return Ok(None) };
    let (name, data) = short(body).ok_or(Malformed("a command has no name"))?;
    Ok(Some(Piece::Command(name, data)))
}

/// Returns the value of a property in the data of READY or INITIATE. Names ignore their case.
pub fn property<'a>(mut data: &'a [u8], wanted: &str) -> Option<&'a [u8]> {
    loop {
        let (name, rest) = short(data)?;
        let (size, rest) = rest.split_first_chunk()?;
        let value;
        (value, data) = rest.split_at_checked(u32::from_be_bytes(*size) as usize)?;
        if name.eq_ignore_ascii_case(wanted.as_bytes()) {
            return Some(value);
        }
    }
}

fn write(flags: u8, parts: &[&[u8]], out: &mut Vec<u8>) {
    let size: usize = parts.iter().map(|part| part.len()).sum();
    match u8::try_from(size) {
        Ok(size) => out.extend([flags, size]),
        Err(_) => {
            out.push(flags | LONG);
            out.extend((size as u64).to_be_bytes());
        }
    }
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

/// Appends a frame of a message.
pub fn write_frame(bytes: &[u8], has_more: bool, out: &mut Vec<u8>) {
    write(if has_more { MORE } else { 0 }, &[bytes], out);
}

/// Appends a command.
pub fn write_command(name: &str, data: &[u8], out: &mut Vec<u8>) {
    write(COMMAND, &[&[name.len() as u8], name.as_bytes(), data], out);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_claimed_size_is_not_waited_for_and_invalid_frames_are_refused() {
        let huge = b"\x02\xff\xff\xff\xff\xff\xff\xff\xffab";
        let part = Piece::Part { bytes: b"ab", ends_frame: false, ends_message: false };
        assert_eq!(Decoder::default().decode(huge), Ok(Some((part, 11))));
        for bytes in [&b"\x08\x00"[..], b"\x05\x00", b"\x04\x01\x05", b"\x06\x7f\0\0\0\0\0\0\0"] {
            assert!(Decoder::default().decode(bytes).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn a_property_is_found_behind_others() {
        let data = b"\x08Identity\0\0\0\0\x0bsocket-type\0\0\0\x03REQ";
        assert_eq!(property(data, "Socket-Type"), Some(&b"REQ"[..]));
        assert_eq!(property(&data[..data.len() - 1], "Socket-Type"), None);
    }

    proptest! {
        #[test]
        fn frames_return_however_they_are_divided(
            frames in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 1..4), step in 1..50_usize,
        ) {
            let mut bytes = Vec::new();
            for (at, frame) in frames.iter().enumerate() {
                write_frame(frame, at + 1 < frames.len(), &mut bytes);
            }
            let (mut decoder, mut unread, mut found) = (Decoder::default(), Vec::new(), vec![Vec::<u8>::new()]);
            for part in bytes.chunks(step) {
                unread.extend(part);
                while let Some((Piece::Part { bytes, ends_frame, ends_message }, size)) = decoder.decode(&unread).unwrap() {
                    found.last_mut().unwrap().extend(bytes);
                    found.extend((ends_frame && !ends_message).then(Vec::new));
                    unread.drain(..size);
                }
            }
            prop_assert_eq!(found, frames);
        }
    }
}
