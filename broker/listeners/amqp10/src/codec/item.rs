//! Encoded values.

use super::codes;
use thiserror::Error;

/// Limit of the nesting of described values, lists and maps.
const DEPTH_MAX: u32 = 32;
/// Number of fields in the longest list that the protocol defines.
const FIELDS_MAX: usize = 14;

/// The reason why bytes break the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct Malformed(pub &'static str);

const TRUNCATED: Malformed = Malformed("a value is longer than what contains it");

/// The bytes of one valid value. The elements of an array are not checked, and only read as symbols.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Item<'a>(&'a [u8]);

/// A value that has no parts.
#[derive(Clone, Copy, Debug, PartialEq)]
#[expect(missing_docs, reason = "they are the types of the specification")]
pub enum Scalar<'a> {
    Null,
    Bool(bool),
    UByte(u8),
    UShort(u16),
    UInt(u32),
    ULong(u64),
    Byte(i8),
    Short(i16),
    Int(i32),
    Long(i64),
    Float(f32),
    Double(f64),
    Timestamp(i64),
    Uuid([u8; 16]),
    Binary(&'a [u8]),
    String(&'a str),
    Symbol(&'a str),
}

/// Splits bytes after a size or a count of one byte, or of four.
fn number(bytes: &[u8], is_wide: bool) -> Option<(usize, &[u8])> {
    if is_wide {
        bytes.split_first_chunk().map(|(first, rest)| (u32::from_be_bytes(*first) as usize, rest))
    } else {
        bytes.split_first().map(|(first, rest)| (usize::from(*first), rest))
    }
}

/// Splits the bytes behind a format code into the content of its value and the rest.
fn content(code: u8, bytes: &[u8]) -> Result<(&[u8], &[u8]), Malformed> {
    let (size, bytes) = match code {
        0x40..=0x45 => (0, bytes),
        0x50..=0x56 => (1, bytes),
        0x60 | 0x61 => (2, bytes),
        0x70..=0x74 => (4, bytes),
        0x80..=0x84 => (8, bytes),
        0x94 | 0x98 => (16, bytes),
        0xa0 | 0xa1 | 0xa3 | 0xc0 | 0xc1 | 0xe0 => number(bytes, false).ok_or(TRUNCATED)?,
        0xb0 | 0xb1 | 0xb3 | 0xd0 | 0xd1 | 0xf0 => number(bytes, true).ok_or(TRUNCATED)?,
        _ => return Err(Malformed("a value has an unknown format code")),
    };
    bytes.split_at_checked(size).ok_or(TRUNCATED)
}

/// Returns the bytes after the first value. With `checks`, its content must be valid.
fn skip(bytes: &[u8], depth: u32, checks: bool) -> Result<&[u8], Malformed> {
    if depth > DEPTH_MAX {
        return Err(Malformed("values are nested too deeply"));
    }
    let (&code, bytes) = bytes.split_first().ok_or(TRUNCATED)?;
    if code == 0 {
        return skip(skip(bytes, depth + 1, checks)?, depth + 1, checks);
    }
    let (inner, rest) = content(code, bytes)?;
    match code {
        0xa1 | 0xb1 | 0xa3 | 0xb3 if checks && str::from_utf8(inner).is_err() => {
            return Err(Malformed("a string is not UTF-8"));
        }
        0xc0 | 0xd0 | 0xc1 | 0xd1 if checks => {
            // each element has at least one byte, so a false count ends soon
            let (count, elements) = number(inner, code >= 0xd0).ok_or(TRUNCATED)?;
            let left = (0..count).try_fold(elements, |left, _| skip(left, depth + 1, true))?;
            if !left.is_empty() || code & 1 == 1 && count % 2 == 1 {
                return Err(Malformed("the count of a list or a map does not fit its size"));
            }
        }
        _ => {}
    }
    Ok(rest)
}

impl Default for Item<'_> {
    fn default() -> Self {
        Self(&[0x40])
    }
}

impl<'a> Item<'a> {
    /// Checks the first value of some bytes, and returns it with the rest.
    pub fn decode(bytes: &'a [u8]) -> Result<(Self, &'a [u8]), Malformed> {
        skip(bytes, 0, true).map(|rest| (Self(&bytes[..bytes.len() - rest.len()]), rest))
    }

    /// As [`Self::decode`], for bytes that must be exactly one value.
    pub fn whole(bytes: &'a [u8]) -> Option<Self> {
        Self::decode(bytes).ok().filter(|(_, rest)| rest.is_empty()).map(|(item, _)| item)
    }

    /// Splits bytes that were checked.
    fn split(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        skip(bytes, 0, false).ok().map(|rest| (Self(&bytes[..bytes.len() - rest.len()]), rest))
    }

    /// Its encoding.
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    fn parts(self) -> (u8, &'a [u8]) {
        (self.0[0], content(self.0[0], &self.0[1..]).map_or(&[][..], |(inner, _)| inner))
    }

    /// Returns `None` for a list, a map, an array, a described value, a decimal or a character.
    pub fn scalar(self) -> Option<Scalar<'a>> {
        let (code, inner) = self.parts();
        Some(match code {
            0x40 => Scalar::Null,
            0x41 | 0x42 => Scalar::Bool(code == 0x41),
            0x56 => Scalar::Bool(inner[0] != 0),
            0x43 => Scalar::UInt(0),
            0x44 => Scalar::ULong(0),
            0x50 => Scalar::UByte(inner[0]),
            0x51 => Scalar::Byte(inner[0] as i8),
            0x52 => Scalar::UInt(inner[0].into()),
            0x53 => Scalar::ULong(inner[0].into()),
            0x54 => Scalar::Int((inner[0] as i8).into()),
            0x55 => Scalar::Long((inner[0] as i8).into()),
            0x60 => Scalar::UShort(u16::from_be_bytes(inner.try_into().ok()?)),
            0x61 => Scalar::Short(i16::from_be_bytes(inner.try_into().ok()?)),
            0x70 => Scalar::UInt(u32::from_be_bytes(inner.try_into().ok()?)),
            0x71 => Scalar::Int(i32::from_be_bytes(inner.try_into().ok()?)),
            0x72 => Scalar::Float(f32::from_be_bytes(inner.try_into().ok()?)),
            0x80 => Scalar::ULong(u64::from_be_bytes(inner.try_into().ok()?)),
            0x81 => Scalar::Long(i64::from_be_bytes(inner.try_into().ok()?)),
            0x82 => Scalar::Double(f64::from_be_bytes(inner.try_into().ok()?)),
            0x83 => Scalar::Timestamp(i64::from_be_bytes(inner.try_into().ok()?)),
            0x98 => Scalar::Uuid(inner.try_into().ok()?),
            0xa0 | 0xb0 => Scalar::Binary(inner),
            0xa1 | 0xb1 => Scalar::String(str::from_utf8(inner).ok()?),
            0xa3 | 0xb3 => Scalar::Symbol(str::from_utf8(inner).ok()?),
            _ => return None,
        })
    }

    /// Returns true for null, which also stands for an omitted field.
    pub fn is_null(self) -> bool {
        self.0 == [0x40]
    }

    /// Returns true for the boolean true.
    pub fn is_true(self) -> bool {
        self.scalar() == Some(Scalar::Bool(true))
    }

    /// An integer of any type, or a timestamp, if it fits `T`.
    pub fn integer<T: TryFrom<i128>>(self) -> Option<T> {
        let wide: i128 = match self.scalar()? {
            Scalar::UByte(number) => number.into(),
            Scalar::UShort(number) => number.into(),
            Scalar::UInt(number) => number.into(),
            Scalar::ULong(number) => number.into(),
            Scalar::Byte(number) => number.into(),
            Scalar::Short(number) => number.into(),
            Scalar::Int(number) => number.into(),
            Scalar::Long(number) | Scalar::Timestamp(number) => number.into(),
            _ => return None,
        };
        wide.try_into().ok()
    }

    /// A string or a symbol.
    pub fn text(self) -> Option<&'a str> {
        match self.scalar()? {
            Scalar::String(text) | Scalar::Symbol(text) => Some(text),
            _ => None,
        }
    }

    /// The bytes of a binary.
    pub fn binary(self) -> Option<&'a [u8]> {
        if let Scalar::Binary(bytes) = self.scalar()? { Some(bytes) } else { None }
    }

    /// The number of a descriptor and its value. An unknown name has the number 0.
    pub fn described(self) -> Option<(u64, Self)> {
        let (descriptor, value) = Self::split(self.0.strip_prefix(&[0])?)?;
        let code = descriptor.integer().or_else(|| codes::of(descriptor.text()?));
        Some((code.unwrap_or(0), Self(value)))
    }

    /// The number of the descriptor and the fields of a described list.
    pub fn composite(self) -> Option<(u64, Fields<'a>)> {
        let (code, list) =
            self.described().filter(|(_, list)| matches!(list.0[0], 0x45 | 0xc0 | 0xd0))?;
        Some((code, list.fields()))
    }

    /// Returns true for a map.
    pub fn is_map(self) -> bool {
        matches!(self.0[0], 0xc1 | 0xd1)
    }

    /// The elements of a list, or the keys and values of a map; otherwise nothing.
    pub fn elements(self) -> impl Iterator<Item = Self> {
        let (code, inner) = self.parts();
        let counted =
            matches!(code, 0xc0 | 0xd0 | 0xc1 | 0xd1).then(|| number(inner, code >= 0xd0));
        let mut left = counted.flatten().map_or(&[][..], |(_, elements)| elements);
        std::iter::from_fn(move || {
            let next;
            (next, left) = Self::split(left)?;
            Some(next)
        })
    }

    /// The first elements of a list.
    pub fn fields(self) -> Fields<'a> {
        let mut elements = self.elements();
        Fields(std::array::from_fn(|_| elements.next().unwrap_or_default()))
    }

    /// The keys of a map with their values.
    pub fn entries(self) -> impl Iterator<Item = (Self, Self)> {
        let mut elements = self.elements();
        std::iter::from_fn(move || elements.next().zip(elements.next()))
    }

    /// The value for a key that is text; null if there is none.
    pub fn get(self, name: &str) -> Self {
        self.entries().find(|(key, _)| key.text() == Some(name)).unwrap_or_default().1
    }

    /// Returns true if this is the symbol, or an array or a list with it.
    pub fn has_symbol(self, wanted: &str) -> bool {
        let (code @ (0xe0 | 0xf0), inner) = self.parts() else {
            return self.elements().chain([self]).any(|one| one.text() == Some(wanted));
        };
        let Some((_, [format @ (0xa3 | 0xb3), elements @ ..])) = number(inner, code == 0xf0) else {
            return false;
        };
        let mut left = elements;
        while let Ok((symbol, rest)) = content(*format, left) {
            if symbol == wanted.as_bytes() {
                return true;
            }
            left = rest;
        }
        false
    }
}

/// The fields of a list, by their positions in the specification. Omitted ones are null.
#[derive(Clone, Copy, Debug, Default)]
pub struct Fields<'a>(pub [Item<'a>; FIELDS_MAX]);

impl<'a> std::ops::Index<usize> for Fields<'a> {
    type Output = Item<'a>;

    fn index(&self, position: usize) -> &Item<'a> {
        &self.0[position]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn false_sizes_and_counts_and_deep_nesting_are_refused() {
        let lists = (0..40)
            .fold(vec![0x45], |inner, _| [&[0xc0, inner.len() as u8 + 1, 1][..], &inner].concat());
        for bytes in [
            &b"\xb0\xff\xff\xff\xffab"[..],
            b"\xd0\0\0\0\x05\xff\xff\xff\xff\x40",
            b"\xc0\x03\x01\x40\x40",
            b"\xc1\x02\x01\x40",
            b"\xa1\x01\xff",
            b"\x46",
            b"",
            &[0; 100_000],
            &lists,
        ] {
            assert!(Item::decode(bytes).is_err(), "{:x?}", &bytes[..bytes.len().min(9)]);
        }
    }

    #[test]
    fn a_descriptor_may_be_a_name_and_one_symbol_may_stand_for_an_array() {
        let open = Item::whole(b"\0\xa3\x0eamqp:open:list\xc0\x04\x01\xa1\x01c").unwrap();
        let (code, fields) = open.composite().unwrap();
        assert_eq!((code, fields[0].text(), fields[1].is_null()), (codes::OPEN, Some("c"), true));
        for bytes in [&b"\xa3\x01b"[..], b"\xe0\x06\x02\xa3\x01a\x01b"] {
            let symbols = Item::whole(bytes).unwrap();
            assert!(symbols.has_symbol("b") && !symbols.has_symbol("c"));
        }
    }
}
