//! Writes values.

use super::item::{Item, Scalar};

/// A value that can be written. `()` and `None` are null, and `str` is a string.
pub trait Encode {
    /// Appends it.
    fn encode(&self, out: &mut Vec<u8>);
}

/// A symbol.
#[derive(Clone, Copy)]
pub struct Symbol<'a>(pub &'a str);
/// An array of short symbols.
pub struct Symbols<'a>(pub &'a [&'a str]);
/// A binary.
pub struct Binary<'a>(pub &'a [u8]);
/// Milliseconds since the epoch.
pub struct Timestamp(pub i64);
/// A list. Nulls at its end are left out.
pub struct List<'a>(pub &'a [&'a dyn Encode]);
/// A map whose keys are symbols.
pub struct Map<'a>(pub &'a [(&'a str, &'a dyn Encode)]);
/// A value with the number of its descriptor.
pub struct Described<T>(pub u64, pub T);

fn fixed(code: u8, bytes: &[u8], out: &mut Vec<u8>) {
    out.push(code);
    out.extend_from_slice(bytes);
}

fn variable(code: u8, bytes: &[u8], out: &mut Vec<u8>) {
    match u8::try_from(bytes.len()) {
        Ok(size) => out.extend([code, size]),
        Err(_) => fixed(code + 0x10, &(bytes.len() as u32).to_be_bytes(), out),
    }
    out.extend_from_slice(bytes);
}

/// Appends a list, a map or an array. `elements` appends its content, and returns its count.
fn compound(code: u8, out: &mut Vec<u8>, elements: impl FnOnce(&mut Vec<u8>) -> usize) {
    let start = out.len();
    fixed(code, &[0; 8], out);
    let count = elements(out) as u32;
    let size = (out.len() - start - 5) as u32;
    out[start + 1..start + 5].copy_from_slice(&size.to_be_bytes());
    out[start + 5..start + 9].copy_from_slice(&count.to_be_bytes());
}

/// Appends a map.
pub fn write_map<K: Encode, V: Encode>(entries: impl Iterator<Item = (K, V)>, out: &mut Vec<u8>) {
    compound(0xd1, out, |out| {
        let written = entries.map(|(key, value)| {
            key.encode(out);
            value.encode(out);
            2
        });
        written.sum()
    });
}

impl Encode for Scalar<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Null => out.push(0x40),
            Self::Bool(value) => out.push(if value { 0x41 } else { 0x42 }),
            Self::UByte(number) => out.extend([0x50, number]),
            Self::UShort(number) => fixed(0x60, &number.to_be_bytes(), out),
            Self::UInt(number @ ..256) => out.extend([0x52, number as u8]),
            Self::UInt(number) => fixed(0x70, &number.to_be_bytes(), out),
            Self::ULong(number @ ..256) => out.extend([0x53, number as u8]),
            Self::ULong(number) => fixed(0x80, &number.to_be_bytes(), out),
            Self::Byte(number) => fixed(0x51, &number.to_be_bytes(), out),
            Self::Short(number) => fixed(0x61, &number.to_be_bytes(), out),
            Self::Int(number) => fixed(0x71, &number.to_be_bytes(), out),
            Self::Long(number) => fixed(0x81, &number.to_be_bytes(), out),
            Self::Float(number) => fixed(0x72, &number.to_be_bytes(), out),
            Self::Double(number) => fixed(0x82, &number.to_be_bytes(), out),
            Self::Timestamp(ms) => fixed(0x83, &ms.to_be_bytes(), out),
            Self::Uuid(bytes) => fixed(0x98, &bytes, out),
            Self::Binary(bytes) => variable(0xa0, bytes, out),
            Self::String(text) => variable(0xa1, text.as_bytes(), out),
            Self::Symbol(text) => variable(0xa3, text.as_bytes(), out),
        }
    }
}

macro_rules! scalars {
    ($($type:ty: $value:pat => $scalar:expr,)*) => {$(
        impl Encode for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                let $value = self;
                $scalar.encode(out);
            }
        }
    )*};
}

scalars! {
    (): () => Scalar::Null,
    bool: value => Scalar::Bool(*value),
    u8: number => Scalar::UByte(*number),
    u16: number => Scalar::UShort(*number),
    u32: number => Scalar::UInt(*number),
    u64: number => Scalar::ULong(*number),
    str: text => Scalar::String(text),
    Symbol<'_>: Symbol(text) => Scalar::Symbol(text),
    Binary<'_>: Binary(bytes) => Scalar::Binary(bytes),
    Timestamp: Timestamp(ms) => Scalar::Timestamp(*ms),
}

impl<T: Encode + ?Sized> Encode for &T {
    fn encode(&self, out: &mut Vec<u8>) {
        (**self).encode(out);
    }
}

impl<T: Encode> Encode for Option<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Some(value) => value.encode(out),
            None => ().encode(out),
        }
    }
}

/// Bytes that are encoded already.
impl Encode for Vec<u8> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }
}

impl Encode for Item<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.bytes());
    }
}

impl Encode for Symbols<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        compound(0xf0, out, |out| {
            out.push(0xa3);
            self.0.iter().for_each(|symbol| fixed(symbol.len() as u8, symbol.as_bytes(), out));
            self.0.len()
        });
    }
}

impl Encode for List<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        compound(0xd0, out, |out| {
            let (mut count, mut end) = (0, out.len());
            for (at, element) in self.0.iter().enumerate() {
                let start = out.len();
                element.encode(out);
                if out[start..] != [0x40] {
                    (count, end) = (at + 1, out.len());
                }
            }
            out.truncate(end);
            count
        });
    }
}

impl Encode for Map<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        write_map(self.0.iter().map(|(key, value)| (Symbol(key), value)), out);
    }
}

impl<T: Encode> Encode for Described<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(0);
        self.0.encode(out);
        self.1.encode(out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn values_are_read_as_they_were_written(
            number: u64, signed: i64, text in ".{0,300}", bytes in prop::collection::vec(any::<u8>(), 0..300),
        ) {
            let scalars = [
                Scalar::Null, Scalar::Bool(signed < 0), Scalar::UInt(number as u32 >> (number % 32)),
                Scalar::ULong(number >> (number % 64)), Scalar::Short(signed as i16), Scalar::Long(signed),
                Scalar::Timestamp(signed), Scalar::String(&text), Scalar::Binary(&bytes),
            ];
            let mut elements = Vec::from_iter(scalars.iter().map(|one| one as &dyn Encode));
            elements.extend([&Symbols(&["a", "b"]) as &dyn Encode, &()]);
            let mut out = Vec::new();
            Described(number, List(&elements)).encode(&mut out);
            let (code, fields) = Item::whole(&out).unwrap().composite().unwrap();
            prop_assert_eq!((code, fields[9].has_symbol("b")), (number, true));
            for (at, scalar) in scalars.into_iter().enumerate() {
                prop_assert_eq!(fields[at].scalar(), Some(scalar));
            }
        }
    }
}
