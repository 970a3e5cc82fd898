//! Form of the messages in a log of scheduled messages. Headers hold the delivery time, the owner
//! and, after a message was rewritten at the end of its log, its first offset.

use crate::engine::Engine;
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use bytes::Bytes;
use weir_core::features::LEVEL_REACH;
use weir_records::{self as records, Compression, HEADERS_MAX, Record, Stamp};
use weir_security::{Principal, Session};

/// Header with the delivery time, in ms since the epoch.
const DELIVER_AT: &str = "weir-deliver-at";
/// Header of a message that was rewritten at the end of its log: its first offset, by which it can
/// be cancelled.
const FIRST_OFFSET: &str = "weir-scheduled-offset";
/// Header that identifies the principal that may cancel a message; see [`owner_of`].
const OWNER: &str = "weir-scheduled-by";
/// Header with the delay that a delaying exchange applies, in decimal ms.
const DELAY: &str = "x-delay";
/// Headers that a message can have in its log beside its own and [`OWNER`].
const HEADERS_ADDED: u64 = 2;
/// Bound for the size of the headers with the delivery time and the owner, in bytes.
pub const HEADERS_BYTES_MAX: usize = 128;

/// A message that was read from its log.
pub(super) struct Message {
    /// Offset in the log.
    pub(super) offset: u64,
    /// Offset before the message was rewritten for the first time.
    pub(super) first_offset: u64,
    /// Delivery time, in ms since the epoch.
    pub(super) due_ms: u64,
    /// Time at which it was written to the log, in ms since the epoch; 0 if it is not known.
    pub(super) appended_ms: u64,
    /// Without an owner, every publisher of the topic may cancel it.
    pub(super) owner: Option<Bytes>,
    /// The message as it is published.
    pub(super) record: Record,
}

impl Message {
    pub(super) fn new(offset: u64, mut record: Record) -> Self {
        let first_offset = first_offset(&record).unwrap_or(offset);
        let owner = record.header(OWNER).map(|owner| Bytes::copy_from_slice(owner));
        remove_private_headers(&mut record);
        Self { offset, owner, first_offset, due_ms: due_of(&record), appended_ms: 0, record }
    }

    /// Adds the headers that a message has once it is rewritten.
    pub(super) fn set_first_offset(&mut self) {
        self.record.set_header(FIRST_OFFSET, self.first_offset.to_string());
        self.owner.iter().for_each(|owner| self.record.set_header(OWNER, owner.clone()));
    }
}

/// Reads the header `x-delay`. Zero, negative and non-numeric values mean no delay.
pub fn requested_delay_ms(record: &Record) -> Option<u64> {
    let delay_ms: f64 = str::from_utf8(record.header(DELAY)?).ok()?.parse().ok()?;
    (delay_ms.is_finite() && delay_ms >= 1.0).then_some(delay_ms as u64)
}

/// Removes the headers that publishers cannot set and consumers do not receive.
fn remove_private_headers(record: &mut Record) {
    record.headers.retain(|(name, _)| name != FIRST_OFFSET && name != OWNER);
}

/// Returns the owner of a principal's messages: 128 bits of the SHA-256 of its name, in Base64.
pub(super) fn owner_of(principal: &Principal) -> Bytes {
    let hash = ring::digest::digest(&ring::digest::SHA256, principal.name.as_bytes());
    BASE64_STANDARD_NO_PAD.encode(&hash.as_ref()[..16]).into()
}

/// Delivery time of a scheduled message, in ms since the epoch; 0 if it is missing.
pub fn due_of(record: &Record) -> u64 {
    number(record, DELIVER_AT).unwrap_or(0)
}

/// Gives a message without an owner the form that it has in its log.
pub(crate) fn set_due(record: &mut Record, due_ms: u64) {
    remove_private_headers(record);
    record.set_header(DELIVER_AT, due_ms.to_string());
}

/// First offset of a message that was rewritten.
pub(super) fn first_offset(record: &Record) -> Option<u64> {
    number(record, FIRST_OFFSET)
}

fn number(record: &Record, header: &str) -> Option<u64> {
    std::str::from_utf8(record.header(header)?).ok()?.parse().ok()
}

/// Returns the owner of the messages that a session schedules.
pub(crate) fn owner_for(engine: &Engine, session: &Session) -> Option<Bytes> {
    // an older broker would pass the owner on to consumers
    engine.has_owner(session, LEVEL_REACH).then(|| owner_of(&session.principal))
}

/// Gives a message the form that it has in its log. It is refused if its headers would exceed their
/// limit with the one that is added when it is rewritten.
pub(crate) fn to_stored(
    mut record: Record,
    due_ms: u64,
    owner: Option<&Bytes>,
) -> Result<Record, String> {
    remove_private_headers(&mut record);
    if let Some(owner) = owner {
        record.set_header(OWNER, owner.clone());
    }
    record.set_header(DELIVER_AT, due_ms.to_string());

    if record.headers.len() as u64 >= HEADERS_MAX {
        let most = HEADERS_MAX - HEADERS_ADDED - u64::from(owner.is_some());
        return Err(format!("a scheduled message can have at most {most} headers"));
    }
    Ok(record)
}

/// Encodes messages, each with its delivery time in ms since the epoch.
pub(super) fn encode(
    list: Vec<(Record, u64)>,
    owner: Option<Bytes>,
    stamp: Option<Stamp>,
) -> Result<Bytes, String> {
    let stored = list.into_iter().map(|(record, due_ms)| to_stored(record, due_ms, owner.as_ref()));
    records::encode(&stored.collect::<Result<Vec<_>, _>>()?, Compression::None, stamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_message_that_is_accepted_can_be_rewritten() {
        let with = |headers: u64| Record {
            headers: vec![(String::new(), None); headers as usize],
            ..Default::default()
        };
        let most = HEADERS_MAX - HEADERS_ADDED;
        assert!(encode(vec![(with(most + 1), 5)], None, None).is_err());
        let stored = encode(vec![(with(most), 5)], None, None).unwrap();
        let mut message = Message::new(7, records::decode(&stored).unwrap().remove(0));
        message.set_first_offset();
        let rewritten = records::encode(&[message.record], Compression::None, None).unwrap();
        let message = Message::new(9, records::decode(&rewritten).unwrap().remove(0));
        assert_eq!((message.offset, message.first_offset, message.due_ms), (9, 7, 5));
        assert_eq!(message.record.headers.len() as u64, most + 1);
    }

    #[test]
    fn the_owner_survives_a_rewrite_and_is_neither_forged_nor_published() {
        for owner in [None, Some(owner_of(&Principal::user("a", "x")))] {
            let mut record = Record::default();
            record.set_header(OWNER, "forged");
            let stored = encode(vec![(record, 5)], owner.clone(), None).unwrap();
            let mut message = Message::new(7, records::decode(&stored).unwrap().remove(0));
            message.set_first_offset();
            let message = Message::new(9, message.record);
            assert_eq!((message.owner, message.record.header(OWNER)), (owner, None));
        }
    }
}
