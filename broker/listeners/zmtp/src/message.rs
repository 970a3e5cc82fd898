//! Messages as records. The last frame is the value, and each earlier one is a header.

use crate::codec::write_frame;
use bytes::Bytes;
use weir_gateway::message::{CORRELATION_ID, FRAME};
use weir_records::Record;

pub(crate) fn record(mut frames: Vec<Bytes>, now_ms: u64) -> Record {
    let value = frames.pop();
    let headers = frames.into_iter().map(|frame| (FRAME.to_owned(), Some(frame))).collect();
    Record { key: None, value, headers, timestamp_ms: now_ms as i64 }
}

/// The frames of a record of any protocol; at least one.
pub(crate) fn frames(record: &Record) -> impl Iterator<Item = &[u8]> {
    let earlier = record.headers.iter().filter(|(name, _)| name == FRAME).map(|(_, frame)| frame);
    earlier.chain([&record.value]).map(|frame| frame.as_deref().unwrap_or_default())
}

/// Appends a record as one message.
pub(crate) fn write(record: &Record, out: &mut Vec<u8>) {
    let mut frames = frames(record).peekable();
    while let Some(frame) = frames.next() {
        write_frame(frame, frames.peek().is_some(), out);
    }
}

/// Removes the envelope of a request: its frames up to the first empty one, if another follows.
/// Returns it as a correlation id, with each frame in hexadecimal digits before a dot.
pub(crate) fn take_envelope(frames: &mut Vec<Bytes>) -> Option<String> {
    let delimiter = frames[..frames.len() - 1].iter().position(Bytes::is_empty)?;
    let mut text = String::new();
    for frame in frames.drain(..=delimiter) {
        text.push_str(&hex::encode(frame));
        text.push('.');
    }
    Some(text)
}

/// The envelope that the correlation id of a reply stands for.
pub(crate) fn envelope(reply: &Record) -> Option<Vec<Vec<u8>>> {
    let text = reply.header(CORRELATION_ID)?.strip_suffix(b".")?;
    text.split(|byte| *byte == b'.').map(|frame| hex::decode(frame).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_gets_the_envelope_of_its_request() {
        let mut request = [&b"\x00id"[..], b"", b"", b"body"].map(Bytes::from_static).to_vec();
        let id = take_envelope(&mut request).unwrap();
        assert_eq!((&*id, &request[..]), ("006964..", &[Bytes::new(), "body".into()][..]));
        let mut reply = Record::default();
        reply.set_header(CORRELATION_ID, id);
        assert_eq!(envelope(&reply).unwrap(), [&b"\x00id"[..], b""]);
        assert_eq!(take_envelope(&mut vec!["a".into(), Bytes::new()]), None);
    }
}
