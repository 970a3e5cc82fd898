//! The values of properties as the values of headers. Numbers are decimal text, so that other
//! protocols and selectors can read them. A type has the byte that AMQP 0-9-1 gives it, if any.

use crate::codec::{Encode, Item, Scalar};
use bytes::Bytes;
use uuid::Uuid;

/// The type of a value that keeps its encoding.
const ENCODED: u8 = b'E';

/// Returns the byte that stands for the type of a value, and the value of a header.
pub(super) fn text_of(value: Item<'_>) -> (u8, Option<Bytes>) {
    let (tag, text): (u8, Bytes) = match value.scalar() {
        Some(Scalar::Null) => return (b'V', None),
        Some(Scalar::Bool(value)) => (b't', if value { "true" } else { "false" }.into()),
        Some(Scalar::UByte(number)) => (b'B', number.to_string().into()),
        Some(Scalar::UShort(number)) => (b'u', number.to_string().into()),
        Some(Scalar::UInt(number)) => (b'i', number.to_string().into()),
        Some(Scalar::ULong(number)) => (b'L', number.to_string().into()),
        Some(Scalar::Byte(number)) => (b'b', number.to_string().into()),
        Some(Scalar::Short(number)) => (b's', number.to_string().into()),
        Some(Scalar::Int(number)) => (b'I', number.to_string().into()),
        Some(Scalar::Long(number)) => (b'l', number.to_string().into()),
        Some(Scalar::Float(number)) => (b'f', format!("{number:?}").into()),
        Some(Scalar::Double(number)) => (b'd', format!("{number:?}").into()),
        Some(Scalar::Timestamp(ms)) => (b'M', ms.to_string().into()),
        Some(Scalar::Uuid(bytes)) => (b'U', Uuid::from_bytes(bytes).to_string().into()),
        Some(Scalar::Binary(bytes)) => (b'x', Bytes::copy_from_slice(bytes)),
        Some(Scalar::String(text)) => (b'S', text.to_owned().into()),
        Some(Scalar::Symbol(text)) => (b'y', text.to_owned().into()),
        None => (ENCODED, Bytes::copy_from_slice(value.bytes())),
    };
    (tag, Some(text))
}

/// A string if the bytes are UTF-8, and otherwise a binary.
pub(super) fn untyped(bytes: &[u8]) -> Scalar<'_> {
    str::from_utf8(bytes).map_or(Scalar::Binary(bytes), Scalar::String)
}

/// A header with its type. If its bytes are no value of that type, it is [`untyped`].
pub(super) struct Typed<'a>(pub(super) u8, pub(super) Option<&'a [u8]>);

impl Encode for Typed<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self(tag, Some(bytes)) = *self else { return ().encode(out) };
        match Some(bytes).filter(|_| tag == ENCODED).and_then(Item::whole) {
            Some(encoded) => encoded.encode(out),
            None => scalar(tag, bytes).unwrap_or_else(|| untyped(bytes)).encode(out),
        }
    }
}

fn scalar(tag: u8, bytes: &[u8]) -> Option<Scalar<'_>> {
    let text = || str::from_utf8(bytes).ok();
    Some(match tag {
        b't' => Scalar::Bool(text()?.parse().ok()?),
        b'B' => Scalar::UByte(text()?.parse().ok()?),
        b'u' => Scalar::UShort(text()?.parse().ok()?),
        b'i' => Scalar::UInt(text()?.parse().ok()?),
        b'L' => Scalar::ULong(text()?.parse().ok()?),
        b'b' => Scalar::Byte(text()?.parse().ok()?),
        b's' => Scalar::Short(text()?.parse().ok()?),
        b'I' => Scalar::Int(text()?.parse().ok()?),
        b'l' => Scalar::Long(text()?.parse().ok()?),
        b'f' => Scalar::Float(text()?.parse().ok()?),
        b'd' => Scalar::Double(text()?.parse().ok()?),
        b'M' => Scalar::Timestamp(text()?.parse().ok()?),
        b'T' => Scalar::Timestamp(text()?.parse::<i64>().ok()?.checked_mul(1_000)?),
        b'U' => Scalar::Uuid(Uuid::try_parse(text()?).ok()?.into_bytes()),
        b'y' => Scalar::Symbol(text()?),
        b'x' | b'A' | b'F' => Scalar::Binary(bytes),
        _ => return None,
    })
}
