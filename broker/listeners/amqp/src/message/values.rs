//! The values of tables as the values of headers. Numbers are decimal text, so that other protocols
//! and selectors can read them. Tables and arrays keep their bytes.

use crate::codec::{Array, Table, Value};
use bytes::Bytes;

/// Returns the byte that stands for the type of a value, as on the wire, and the value of a header.
pub(crate) fn text_of(value: Value<'_>) -> (u8, Option<Bytes>) {
    let (tag, text) = match value {
        Value::I8(number) => (b'b', number.to_string().into()),
        Value::U8(number) => (b'B', number.to_string().into()),
        Value::I16(number) => (b's', number.to_string().into()),
        Value::U16(number) => (b'u', number.to_string().into()),
        Value::I32(number) => (b'I', number.to_string().into()),
        Value::U32(number) => (b'i', number.to_string().into()),
        Value::I64(number) => (b'l', number.to_string().into()),
        Value::Seconds(number) => (b'T', number.to_string().into()),
        Value::F32(number) => (b'f', format!("{number:?}").into()),
        Value::F64(number) => (b'd', format!("{number:?}").into()),
        Value::Decimal { scale, digits } => (b'D', format!("{digits}e-{scale}").into()),
        Value::Bool(value) => (b't', if value { "true" } else { "false" }.into()),
        Value::Text(bytes) => (b'S', Bytes::copy_from_slice(bytes)),
        Value::Bytes(bytes) => (b'x', Bytes::copy_from_slice(bytes)),
        Value::Array(array) => (b'A', Bytes::copy_from_slice(array.bytes())),
        Value::Table(table) => (b'F', Bytes::copy_from_slice(table.bytes())),
        Value::Void => return (b'V', None),
    };
    (tag, Some(text))
}

/// Reverses [`text_of`]. Returns `None` if the bytes are no value of the type.
pub(super) fn value_of(tag: u8, bytes: Option<&[u8]>) -> Option<Value<'_>> {
    let Some(bytes) = bytes else { return Some(Value::Void) };
    let text = || str::from_utf8(bytes).ok();
    Some(match tag {
        b'b' => Value::I8(text()?.parse().ok()?),
        b'B' => Value::U8(text()?.parse().ok()?),
        b's' => Value::I16(text()?.parse().ok()?),
        b'u' => Value::U16(text()?.parse().ok()?),
        b'I' => Value::I32(text()?.parse().ok()?),
        b'i' => Value::U32(text()?.parse().ok()?),
        b'l' => Value::I64(text()?.parse().ok()?),
        b'T' => Value::Seconds(text()?.parse().ok()?),
        b'f' => Value::F32(text()?.parse().ok()?),
        b'd' => Value::F64(text()?.parse().ok()?),
        b't' => Value::Bool(text()?.parse().ok()?),
        b'D' => {
            let (digits, scale) = text()?.split_once("e-")?;
            Value::Decimal { scale: scale.parse().ok()?, digits: digits.parse().ok()? }
        }
        b'S' => Value::Text(bytes),
        b'x' => Value::Bytes(bytes),
        b'A' => Value::Array(Array::decode(bytes).ok()?),
        b'F' => Value::Table(Table::decode(bytes).ok()?),
        _ => return None,
    })
}

/// Returns an integer of any width.
pub(crate) fn integer(value: Value<'_>) -> Option<i64> {
    match value {
        Value::I8(number) => Some(number.into()),
        Value::U8(number) => Some(number.into()),
        Value::I16(number) => Some(number.into()),
        Value::U16(number) => Some(number.into()),
        Value::I32(number) => Some(number.into()),
        Value::U32(number) => Some(number.into()),
        Value::I64(number) => Some(number),
        _ => None,
    }
}

/// The name of a value's type in RabbitMQ's errors.
pub(crate) fn type_name(value: Value<'_>) -> &'static str {
    match value {
        Value::I8(_) => "byte",
        Value::U8(_) => "unsignedbyte",
        Value::I16(_) => "short",
        Value::U16(_) => "unsignedshort",
        Value::I32(_) => "signedint",
        Value::U32(_) => "unsignedint",
        Value::I64(_) => "long",
        Value::Seconds(_) => "timestamp",
        Value::F32(_) => "float",
        Value::F64(_) => "double",
        Value::Decimal { .. } => "decimal",
        Value::Bool(_) => "bool",
        Value::Text(_) => "longstr",
        Value::Bytes(_) => "binary",
        Value::Array(_) => "array",
        Value::Table(_) => "table",
        Value::Void => "void",
    }
}
