//! The target for frames and tables of AMQP 0-9-1.

use weir_amqp::codec::{Array, Frame, Payload, Table, Value};

const FRAME_MAX: u32 = 128 << 10;

/// Decodes a sequence of frames. Also decodes the input as a table and as an array, because the
/// headers of records and the logins of AMQPLAIN contain those.
pub fn amqp(data: &[u8]) {
    let mut rest = data;
    while let Ok(Some((frame, size))) = Frame::decode(rest, FRAME_MAX) {
        assert_eq!(Frame::decode(&rest[..size - 1], FRAME_MAX), Ok(None), "it waits for the end");
        check_frame(frame, size);
        rest = &rest[size..];
    }
    let alone = [Table::decode(data).map(Value::Table), Array::decode(data).map(Value::Array)];
    alone.into_iter().flatten().for_each(check_value);
}

fn check_frame(frame: Frame<'_>, size: usize) {
    let mut encoded = Vec::new();
    frame.encode(&mut encoded);
    assert_eq!(Frame::decode(&encoded, FRAME_MAX), Ok(Some((frame, size))));
    let _ = format!("{frame:?}"); // walks the tables of any method
    if let Payload::Header(header) = frame.payload {
        check_value(Value::Table(header.properties.headers.unwrap_or_default()));
    }
}

/// Encodes the entries of a table or an array again. Values are compared as texts, because NaN
/// differs from itself.
fn check_value(value: Value<'_>) {
    let mut encoded = Vec::new();
    let (bytes, again) = match value {
        Value::Table(table) => {
            for (name, inner) in table.entries() {
                check_value(inner);
                inner.encode_as(name, &mut encoded);
            }
            (table.bytes(), Table::decode(&encoded).map(Value::Table))
        }
        Value::Array(array) => {
            for inner in array.values() {
                check_value(inner);
                inner.encode(&mut encoded);
            }
            (array.bytes(), Array::decode(&encoded).map(Value::Array))
        }
        _ => return,
    };
    assert_eq!(encoded.len(), bytes.len(), "the walk leaves nothing out");
    assert_eq!(format!("{:?}", again.expect("it was encoded here")), format!("{value:?}"));
}
