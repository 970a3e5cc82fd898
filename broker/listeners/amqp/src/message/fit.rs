//! Shortens the headers of a message to one frame, since AMQP cannot divide them.

use crate::codec::{ContentHeader, Frame, Payload, Properties, Short, Table, Value};

/// Header with the number of the headers that are left out.
const OMITTED: &str = "x-weir-omitted-headers";

/// What happens to headers that exceed the client's `frame_max`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Oversized {
    /// As with RabbitMQ. Most libraries accept the frame.
    Send,
    /// The largest ones are left out.
    Shorten,
}

fn frame_bytes(properties: Properties<'_>) -> usize {
    let mut frame = Vec::new();
    let payload = Payload::Header(ContentHeader { body_bytes: 0, properties });
    Frame { channel: 0, payload }.encode(&mut frame);
    frame.len()
}

fn encoded(name: Short<'_>, value: Value<'_>) -> Vec<u8> {
    let mut entry = Vec::new();
    value.encode_as(name, &mut entry);
    entry
}

/// Returns a table of headers with which the properties fit, or `None` if they fit as they are.
pub(super) fn shortened(properties: Properties<'_>, frame_max: u32) -> Option<Vec<u8>> {
    if frame_bytes(properties) <= frame_max as usize {
        return None;
    }
    let mark = |count: usize| encoded(Short::truncated(OMITTED), Value::I64(count as i64));
    let only_mark = mark(0);
    let fixed = frame_bytes(Properties { headers: Some(Table::encoded(&only_mark)), ..properties });

    let mut entries =
        Vec::from_iter(properties.headers?.entries().map(|(name, value)| encoded(name, value)));
    entries.sort_by_key(Vec::len);
    let mut table = Vec::new();
    let mut omitted = 0;
    for entry in entries {
        if fixed + table.len() + entry.len() <= frame_max as usize {
            table.extend(entry);
        } else {
            omitted += 1;
        }
    }
    table.extend(mark(omitted));
    Some(table)
}
