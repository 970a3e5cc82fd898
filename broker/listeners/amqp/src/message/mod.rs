//! Messages as records. Each property and each entry of the table `headers` is one header of the
//! record, and the header [`TYPES`](weir_gateway::message::TYPES) restores the types of the entries.

mod incoming;
mod outgoing;
mod values;

pub(crate) use incoming::Incoming;
pub(crate) use outgoing::{Address, write_message};
pub(crate) use values::{integer, text_of, type_name};

use weir_gateway::message::{CONTENT_ENCODING, CONTENT_TYPE, MESSAGE_ID};

/// The name by which a client consumes replies without a queue. With a dot and the address of an
/// inbox, it is the routing key of a reply.
pub(crate) const REPLY_QUEUE: &str = "amq.rabbitmq.reply-to";
/// The entry of the table that is the key of the record.
const KEY: &str = "weir-key";
/// Beginning of the names of the record's headers that are no entries of the table.
const RESERVED_PREFIX: &str = "weir-";
/// The type of a header that is a property, although its name lacks that beginning.
const PROPERTY: u8 = b'p';

/// A lifetime of 0 asks for a delivery at once or never. It is long enough for a commit.
pub(crate) fn lifetime_ms(asked_ms: u64) -> u64 {
    if asked_ms == 0 { 100 } else { asked_ms }
}

/// The type that a header has unless the record says otherwise.
fn usual_type(name: &str, value: Option<&[u8]>) -> u8 {
    let is_property = [CONTENT_TYPE, CONTENT_ENCODING, MESSAGE_ID].contains(&name);
    match value {
        None => b'V',
        Some(value) if is_property && value.len() <= u8::MAX.into() => PROPERTY,
        Some(value) if str::from_utf8(value).is_ok() => b'S',
        Some(_) => b'x',
    }
}

/// Returns the address of the inbox that a routing key or a queue's name stands for.
pub(crate) fn inbox_of(name: &str) -> Option<&str> {
    let address = name.strip_prefix(REPLY_QUEUE)?.strip_prefix('.')?;
    is_inbox(address.as_bytes()).then_some(address)
}

fn is_inbox(address: &[u8]) -> bool {
    let Some((broker, [b'/', id @ ..])) = address.split_last_chunk::<33>() else { return false };
    (1..=20).contains(&broker.len())
        && broker.iter().all(u8::is_ascii_digit)
        && id.iter().all(u8::is_ascii_hexdigit)
}
