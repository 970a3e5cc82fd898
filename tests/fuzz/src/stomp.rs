//! The target for frames of STOMP, and for the WebSocket around them.

use futures::FutureExt as _;
use std::cell::RefCell;
use tokio::io::AsyncReadExt as _;
use weir_stomp::codec::{Decoder, Encoder, HEAD_BYTES_MAX, Head, Malformed, Piece, Version};
use weir_stomp::websocket;

/// A limit of heads that short inputs reach.
const SHORT_HEAD_BYTES: usize = 1 << 10;

type Frame = (Head, Vec<u8>);

/// Decodes a sequence of frames in each version, at once and in pieces. Also reads the input as the
/// messages of a WebSocket, and sends it through one.
pub fn stomp(data: &[u8]) {
    for (version, _) in Version::ALL {
        let whole = read(data, version, SHORT_HEAD_BYTES, data.len());
        for step in [1, 7] {
            assert_eq!(read(data, version, SHORT_HEAD_BYTES, step), whole, "in pieces of {step}");
        }
        whole.0.into_iter().for_each(|frame| check_frame(frame, version));
    }
    let (first, second) = data.split_at(data.len() / 2);
    assert_eq!(unwrapped(first, second), unwrapped(data, &[]), "in two pieces");
    assert_eq!(unwrapped(&masked(data), &[]), (data.to_vec(), Vec::new()));
}

/// Returns the complete frames and the error after them, if `step` bytes arrive at a time.
fn read(
    data: &[u8],
    version: Version,
    head_bytes_max: usize,
    step: usize,
) -> (Vec<Frame>, Option<Malformed>) {
    let mut decoder = Decoder::new(head_bytes_max);
    decoder.version = version;
    let (mut frames, mut open) = (Vec::new(), Frame::default());
    let (mut start, mut end) = (0, 0);
    loop {
        match decoder.decode(&data[start..end]) {
            Err(why) => return (frames, Some(why)),
            Ok(None) if end == data.len() => return (frames, None),
            Ok(None) => end = data.len().min(end + step),
            Ok(Some((piece, size))) => {
                assert!(size > 0, "a piece has bytes");
                start += size;
                match piece {
                    Piece::Heartbeat => {}
                    Piece::Head(head) => open.0 = head,
                    Piece::Body(bytes, is_last) => {
                        open.1.extend_from_slice(bytes);
                        frames.extend(is_last.then(|| std::mem::take(&mut open)));
                    }
                }
            }
        }
    }
}

fn check_frame((mut head, body): Frame, version: Version) {
    if head.command.ends_with('\r') {
        return; // a command has no escapes
    }
    // only 1.2 can tell a carriage return from the end of a line
    let has_return = head.headers.iter().any(|(_, value)| value.ends_with('\r'));
    let version = if has_return { Version::V12 } else { version };
    head.headers.retain(|(name, _)| !name.is_empty() && name != "content-length");
    let mut encoded = Vec::new();
    let mut frame = Encoder::new(&mut encoded, version, &head.command);
    head.headers.iter().for_each(|(name, value)| frame.header(name, value));
    frame.finish(Some(body.as_slice()));
    head.headers.push(("content-length".to_owned(), body.len().to_string()));
    assert_eq!(read(&encoded, version, HEAD_BYTES_MAX, encoded.len()), (vec![(head, body)], None));
}

/// Returns the payloads of a WebSocket whose bytes arrive in two pieces, and the answers to pings.
fn unwrapped(first: &[u8], second: &[u8]) -> (Vec<u8>, Vec<Vec<u8>>) {
    let (mut payloads, pongs) = (Vec::new(), RefCell::new(Vec::new()));
    let answer = |pong: Vec<u8>| {
        pongs.borrow_mut().push(pong);
        std::future::ready(true)
    };
    let ended = websocket::unwrap(first.chain(second), &mut payloads, answer).now_or_never();
    assert!(ended.is_some(), "it ends with its input");
    (payloads, pongs.into_inner())
}

/// Returns bytes as short messages of a client.
fn masked(data: &[u8]) -> Vec<u8> {
    let (mask, mut out) = ([1_u8, 2, 3, 4], Vec::new());
    for part in data.chunks(125) {
        out.extend([0x82, 0x80 | part.len() as u8]);
        out.extend(mask);
        out.extend(part.iter().zip(mask.iter().cycle()).map(|(byte, key)| byte ^ key));
    }
    out
}
