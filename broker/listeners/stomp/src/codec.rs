//! The bytes of frames. A frame is decoded in pieces, so that only its head must be in one buffer,
//! and a claimed `content-length` takes no memory.

use std::io::Write as _;
use thiserror::Error;

/// Limit of the command and the headers of a frame, in bytes.
pub const HEAD_BYTES_MAX: usize = 64 << 10;
/// Limit of the headers of a frame.
const HEADERS_MAX: usize = 1_000;

/// A version of the protocol. They differ in the escapes of headers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// No escapes. It also applies to the frames that open a connection.
    #[default]
    V10,
    /// Escapes for line feeds, colons and backslashes.
    V11,
    /// Also for carriage returns.
    V12,
}

impl Version {
    /// All versions with their names, the newest first.
    pub const ALL: [(Self, &'static str); 3] =
        [(Self::V12, "1.2"), (Self::V11, "1.1"), (Self::V10, "1.0")];
}

/// The reason why bytes are no frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct Malformed(pub &'static str);

/// The command and the headers of a frame.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// Such as `SEND`.
    pub command: String,
    /// In their order. Of several with one name, only the first is kept.
    pub headers: Vec<(String, String)>,
}

impl Head {
    /// The value of a header.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }
}

/// A part of the received bytes.
#[derive(Debug, PartialEq, Eq)]
pub enum Piece<'a> {
    /// Line ends between frames.
    Heartbeat,
    /// The beginning of a frame.
    Head(Head),
    /// Bytes of its body, and whether the frame ends with them.
    Body(&'a [u8], bool),
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// The head has no empty line within its first `scanned` bytes.
    Head { scanned: usize },
    /// `None` if a NUL ends the body.
    Body { left: Option<usize> },
}

/// Decodes the frames of one connection.
#[derive(Debug)]
pub struct Decoder {
    /// The version that the peers have agreed.
    pub version: Version,
    /// Limit of a head, in bytes.
    pub head_bytes_max: usize,
    stage: Stage,
}

impl Decoder {
    /// Begins before the first frame.
    pub fn new(head_bytes_max: usize) -> Self {
        Self { version: Version::V10, head_bytes_max, stage: Stage::Head { scanned: 0 } }
    }

    /// The announced bytes of the current body that have not arrived.
    pub fn missing_bytes(&self) -> u64 {
        match self.stage {
            Stage::Body { left: Some(left) } => left as u64,
            _ => 0,
        }
    }

    /// Returns the next piece with its size. After `None`, call it again with further bytes.
    pub fn decode<'a>(&mut self, bytes: &'a [u8]) -> Result<Option<(Piece<'a>, usize)>, Malformed> {
        let left = match self.stage {
            _ if bytes.is_empty() => return Ok(None),
            Stage::Head { scanned } => return self.head(bytes, scanned),
            Stage::Body { left } => left,
        };
        let end = left.or_else(|| bytes.iter().position(|byte| *byte == 0));
        match end.and_then(|end| Some((end, *bytes.get(end)?))) {
            Some((end, 0)) => {
                self.stage = Stage::Head { scanned: 0 };
                Ok(Some((Piece::Body(&bytes[..end], true), end + 1)))
            }
            Some(_) => Err(Malformed("no NUL follows the content-length bytes of the body")),
            None => {
                self.stage = Stage::Body { left: left.map(|left| left - bytes.len()) };
                Ok(Some((Piece::Body(bytes, false), bytes.len())))
            }
        }
    }

    fn head<'a>(
        &mut self,
        bytes: &[u8],
        scanned: usize,
    ) -> Result<Option<(Piece<'a>, usize)>, Malformed> {
        if let skipped @ 1.. = bytes.iter().take_while(|byte| b"\r\n\0".contains(byte)).count() {
            return Ok(Some((Piece::Heartbeat, skipped)));
        }
        let within = &bytes[..bytes.len().min(self.head_bytes_max)];
        let ends_head = |at: &usize| {
            within[*at] == b'\n'
                && (within[..*at].ends_with(b"\n") || within[..*at].ends_with(b"\n\r"))
        };
        let end = (scanned..within.len()).find(|at| within[*at] == 0 || ends_head(at));
        let Some(end) = end else {
            self.stage = Stage::Head { scanned: within.len() };
            let is_full = within.len() == self.head_bytes_max;
            return if is_full {
                Err(Malformed("the headers of a frame are too long"))
            } else {
                Ok(None)
            };
        };
        if within[end] == 0 {
            return Err(Malformed("no empty line follows the headers"));
        }
        let text = str::from_utf8(&within[..end]).or(Err(Malformed("a header is not UTF-8")))?;
        let head = parse_head(text, self.version)?;
        let left = head.get("content-length").map(|text| text.trim().parse()).transpose();
        self.stage = Stage::Body { left: left.or(Err(Malformed("content-length is no number")))? };
        Ok(Some((Piece::Head(head), end + 1)))
    }
}

fn parse_head(text: &str, version: Version) -> Result<Head, Malformed> {
    let mut lines = text.split('\n').map(|line| line.strip_suffix('\r').unwrap_or(line));
    let mut head =
        Head { command: lines.next().unwrap_or_default().to_owned(), headers: Vec::new() };
    for (count, line) in lines.take_while(|line| !line.is_empty()).enumerate() {
        if count == HEADERS_MAX {
            return Err(Malformed("a frame has too many headers"));
        }
        let (name, value) = line.split_once(':').ok_or(Malformed("a header has no colon"))?;
        let name = unescape(name, version)?;
        if head.get(&name).is_none() {
            head.headers.push((name, unescape(value, version)?));
        }
    }
    Ok(head)
}

fn unescape(text: &str, version: Version) -> Result<String, Malformed> {
    if version == Version::V10 || !text.contains('\\') {
        return Ok(text.to_owned());
    }
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(next) = chars.next() {
        plain.push(match (next == '\\').then(|| chars.next()) {
            None => next,
            Some(Some('n')) => '\n',
            Some(Some('r')) => '\r',
            Some(Some('c')) => ':',
            Some(Some('\\')) => '\\',
            Some(_) => return Err(Malformed("a header has an unknown escape")),
        });
    }
    Ok(plain)
}

/// Appends one frame to a buffer.
pub struct Encoder<'a> {
    out: &'a mut Vec<u8>,
    version: Version,
}

impl<'a> Encoder<'a> {
    /// Begins a frame.
    pub fn new(out: &'a mut Vec<u8>, version: Version, command: &str) -> Self {
        out.extend(command.as_bytes());
        out.push(b'\n');
        Self { out, version }
    }

    /// Adds a header, unless the version cannot express it.
    pub fn header(&mut self, name: &str, value: &str) {
        let breaks =
            |text: &str| text.contains('\0') || self.version == Version::V10 && text.contains('\n');
        if name.is_empty()
            || breaks(name)
            || breaks(value)
            || self.version == Version::V10 && name.contains(':')
        {
            return;
        }
        for (text, end) in [(name, b':'), (value, b'\n')] {
            for byte in text.bytes() {
                match (byte, self.version) {
                    (b'\n', Version::V11 | Version::V12) => self.out.extend(b"\\n"),
                    (b':', Version::V11 | Version::V12) => self.out.extend(b"\\c"),
                    (b'\\', Version::V11 | Version::V12) => self.out.extend(b"\\\\"),
                    (b'\r', Version::V12) => self.out.extend(b"\\r"),
                    _ => self.out.push(byte),
                }
            }
            self.out.push(end);
        }
    }

    /// Ends the frame. One with a body gets a `content-length`.
    pub fn finish(self, body: Option<&[u8]>) {
        if let Some(body) = body {
            let _ = writeln!(self.out, "content-length:{}", body.len());
        }
        self.out.push(b'\n');
        self.out.extend(body.unwrap_or_default());
        self.out.extend(b"\0\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Decodes bytes that arrive `step` at a time.
    fn frames(
        bytes: &[u8],
        step: usize,
        version: Version,
    ) -> Result<Vec<(Head, Vec<u8>)>, Malformed> {
        let mut decoder = Decoder { version, ..Decoder::new(1_000) };
        let (mut frames, mut unread) = (Vec::new(), Vec::new());
        for part in bytes.chunks(step) {
            unread.extend(part);
            while let Some((piece, size)) = decoder.decode(&unread)? {
                match piece {
                    Piece::Heartbeat => {}
                    Piece::Head(head) => frames.push((head, Vec::new())),
                    Piece::Body(part, _) => frames.last_mut().unwrap().1.extend(part),
                }
                unread.drain(..size);
            }
        }
        Ok(frames)
    }

    #[test]
    fn lines_may_end_with_carriage_returns_and_the_first_header_counts() {
        let found = frames(b"\r\nSEND\r\na:1:2\r\na:3\r\n\r\nbody\0\n", 1, Version::V12).unwrap();
        let head = Head { command: "SEND".into(), headers: vec![("a".into(), "1:2".into())] };
        assert_eq!(found, [(head, b"body".to_vec())]);
    }

    #[test]
    fn malformed_frames_are_refused() {
        for bytes in [
            &b"SEND\nno colon\n\n\0"[..],
            b"SEND\na:\\t\n\n\0",
            b"SEND\na:\xff\n\n\0",
            b"SEND\na:b\0",
            b"SEND\ncontent-length:-1\n\n\0",
            b"SEND\ncontent-length:1\n\nab\0",
            &[b'x'; 1_000],
        ] {
            assert!(frames(bytes, 7, Version::V12).is_err(), "{}", bytes.escape_ascii());
        }
    }

    proptest! {
        #[test]
        fn frames_return_however_they_are_divided(
            name in "[a:\\\\\r\né]{1,5}", value in "[a:\\\\\r\né]{0,5}", body: Vec<u8>, step in 1..40_usize,
        ) {
            let mut bytes = Vec::new();
            for _ in 0..2 {
                let mut frame = Encoder::new(&mut bytes, Version::V12, "SEND");
                frame.header(&name, &value);
                frame.finish(Some(&body));
            }
            let found = frames(&bytes, step, Version::V12).unwrap();
            prop_assert_eq!(found.len(), 2);
            prop_assert_eq!((found[1].0.get(&name), &found[1].1), (Some(&*value), &body));
        }
    }
}
