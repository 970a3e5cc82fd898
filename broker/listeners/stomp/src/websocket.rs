//! STOMP inside a WebSocket. The payloads of the client's messages are one stream of bytes, so a
//! frame may be divided among them, and a large one passes through the memory budget as over TCP.

use std::io::Cursor;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Control, Data, OpCode};

/// Size of the buffers between the socket and the decoder, in bytes.
pub(crate) const BUFFER_BYTES: usize = 8 << 10;
/// Limit of the payload of a control frame, in bytes.
const CONTROL_BYTES_MAX: u64 = 125;

pub(crate) const PING: &[u8] = b"\x89\x00";
/// A ping, and a message with a heart-beat of STOMP.
pub(crate) const PING_AND_HEARTBEAT: &[u8] = b"\x89\x00\x81\x01\n";
/// With the status of a normal closure.
pub(crate) const CLOSE: &[u8] = b"\x88\x02\x03\xe8";

/// Makes the bytes of `out` from `start` on one message, which is text if they are UTF-8.
pub(crate) fn wrap(out: &mut Vec<u8>, start: usize) {
    let kind = if str::from_utf8(&out[start..]).is_ok() { Data::Text } else { Data::Binary };
    prepend_header(OpCode::Data(kind), out, start);
}

fn prepend_header(opcode: OpCode, out: &mut Vec<u8>, start: usize) {
    let mut header = Vec::new();
    let _ = FrameHeader { opcode, ..Default::default() }
        .format((out.len() - start) as u64, &mut header);
    out.splice(start..start, header);
}

/// Copies the payloads of a client's messages to `to`, until the client closes the WebSocket or
/// breaks its rules. `answer` sends the frame that answers a ping, and returns false if it cannot.
pub async fn unwrap<F: Future<Output = bool>>(
    from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    answer: impl Fn(Vec<u8>) -> F,
) -> Option<()> {
    let mut from = tokio::io::BufReader::with_capacity(BUFFER_BYTES, from);
    let mut part = vec![0; BUFFER_BYTES];
    loop {
        let (FrameHeader { opcode, mask, rsv1, rsv2, rsv3, .. }, mut left) =
            header(&mut from).await?;
        let mut mask = mask.filter(|_| !(rsv1 || rsv2 || rsv3))?.into_iter().cycle();
        let mut unmask =
            |bytes: &mut [u8]| bytes.iter_mut().zip(&mut mask).for_each(|(byte, key)| *byte ^= key);
        match opcode {
            OpCode::Data(_) => {
                while left > 0 {
                    let part = &mut part[..left.min(BUFFER_BYTES as u64) as usize];
                    let read = from.read(part).await.ok().filter(|read| *read > 0)?;
                    unmask(&mut part[..read]);
                    to.write_all(&part[..read]).await.ok()?;
                    left -= read as u64;
                }
            }
            OpCode::Control(kind @ (Control::Ping | Control::Pong))
                if left <= CONTROL_BYTES_MAX =>
            {
                let mut payload = vec![0; left as usize];
                from.read_exact(&mut payload).await.ok()?;
                if kind == Control::Ping {
                    unmask(&mut payload);
                    prepend_header(OpCode::Control(Control::Pong), &mut payload, 0);
                    answer(payload).await.then_some(())?;
                }
            }
            OpCode::Control(_) => return Some(()),
        }
    }
}

/// Reads the header of a frame, and the size of its payload.
async fn header(from: &mut (impl AsyncRead + Unpin)) -> Option<(FrameHeader, u64)> {
    let mut bytes = Vec::new();
    loop {
        bytes.push(from.read_u8().await.ok()?);
        if let Some(parsed) = FrameHeader::parse(&mut Cursor::new(&bytes)).ok()? {
            return Some(parsed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    #[tokio::test]
    async fn payloads_are_joined_and_a_ping_between_them_is_answered() {
        let frames: &[u8] = b"\x01\x82\x01\x02\x03\x04`` \x89\x81\0\0\0\0p \x80\x81\0\0\0\0c";
        let frames = Vec::from_iter(frames.iter().copied().filter(|byte| *byte != b' '));
        let (mut joined, answers) = (Vec::new(), RefCell::new(Vec::new()));
        let answer = |pong| {
            answers.borrow_mut().push(pong);
            std::future::ready(true)
        };
        unwrap(&frames[..], &mut joined, answer).await;
        assert_eq!((&joined[..], answers.take()), (&b"abc"[..], vec![b"\x8a\x01p".to_vec()]));
    }

    #[test]
    fn a_frame_that_is_no_text_is_a_binary_message() {
        for (frame, message) in [(&b"_ab"[..], &b"_\x81\x02ab"[..]), (b"_\xff", b"_\x82\x01\xff")] {
            let mut out = frame.to_vec();
            wrap(&mut out, 1);
            assert_eq!(out, message);
        }
    }
}
