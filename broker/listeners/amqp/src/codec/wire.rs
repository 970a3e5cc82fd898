//! Numbers, strings and bits, and the errors of decoding. Numbers are big-endian.

use std::fmt;
use thiserror::Error;

/// Why received bytes are not a frame. Each reason ends the connection.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[allow(missing_docs, reason = "the texts describe the fields")]
pub enum Malformed {
    /// The frame is larger than the peers have agreed.
    #[error("a frame has {bytes} bytes, more than the frame_max of {max}")]
    TooLarge { bytes: u64, max: u32 },
    /// The first byte of the frame is no type.
    #[error("no frame has the type {0}")]
    FrameType(u8),
    /// The last byte of the frame is wrong, so its size was.
    #[error("a frame ends with {0}, not with 206")]
    FrameEnd(u8),
    /// A field is longer than the frame or the table that contains it.
    #[error("a field is cut off")]
    Truncated,
    /// The fields are shorter than their frame.
    #[error("{0} bytes follow the last field")]
    Trailing(usize),
    /// The numbers name no method.
    #[error("class {class} has no method {method}")]
    Method { class: u16, method: u16 },
    /// The content header is not one of the class `basic`.
    #[error("class {class} has no properties with the flags {flags:#06x}")]
    Properties { class: u16, flags: u16 },
    /// A value of a table has an unknown type.
    #[error("no field of a table has the type {0:#04x}")]
    FieldType(u8),
    /// Tables and arrays are nested too deeply.
    #[error("tables are nested more than {0} levels deep")]
    TooDeep(usize),
}

/// A string of at most 255 bytes. It need not be UTF-8.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Short<'a>(&'a [u8]);

impl<'a> Short<'a> {
    /// Returns `None` if there are too many bytes.
    pub fn new(bytes: &'a [u8]) -> Option<Self> {
        u8::try_from(bytes.len()).is_ok().then_some(Self(bytes))
    }

    /// The characters of a text that fit.
    pub fn truncated(text: &'a str) -> Self {
        Self(&text.as_bytes()[..text.floor_char_boundary(u8::MAX.into())])
    }

    /// Its bytes.
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }
}

impl fmt::Debug for Short<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}

/// The unread bytes of a frame or a table.
#[derive(Clone)]
pub(super) struct Reader<'a> {
    rest: &'a [u8],
    /// The unread bits of the last byte, the next one lowest, and their number.
    bits: (u8, u8),
}

impl<'a> Reader<'a> {
    pub(super) fn new(rest: &'a [u8]) -> Self {
        Self { rest, bits: (0, 0) }
    }

    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        self.bits = (0, 0);
        self.rest.split_off(..count).ok_or(Malformed::Truncated)
    }

    pub(super) fn read<T: Wire<'a>>(&mut self) -> Result<T, Malformed> {
        T::read(self)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn finish(self) -> Result<(), Malformed> {
        if self.is_empty() { Ok(()) } else { Err(Malformed::Trailing(self.rest.len())) }
    }
}

/// Appends fields to a buffer.
pub(super) struct Writer<'a> {
    out: &'a mut Vec<u8>,
    /// The bit of the last byte that is written next; 0 if a bit needs a new byte.
    next_bit: u8,
}

impl<'a> Writer<'a> {
    pub(super) fn new(out: &'a mut Vec<u8>) -> Self {
        Self { out, next_bit: 0 }
    }

    pub(super) fn put(&mut self, bytes: &[u8]) {
        self.next_bit = 0;
        self.out.extend_from_slice(bytes);
    }

    pub(super) fn write<'v>(&mut self, value: impl Wire<'v>) {
        value.write(self);
    }
}

/// A type of field.
pub(super) trait Wire<'a>: Copy {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed>;
    fn write(self, to: &mut Writer<'_>);
}

macro_rules! numbers {
    ($($type:ty),*) => {$(
        impl Wire<'_> for $type {
            fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
                let bytes = from.take(size_of::<Self>())?;
                Ok(Self::from_be_bytes(bytes.try_into().expect("that many were taken")))
            }

            fn write(self, to: &mut Writer<'_>) {
                to.put(&self.to_be_bytes());
            }
        }
    )*};
}

numbers!(u8, i8, u16, i16, u32, i32, u64, i64, f32, f64);

/// Up to eight bits in a row share a byte, the first one lowest.
impl Wire<'_> for bool {
    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (bits, count) = if from.bits.1 == 0 { (from.read()?, 8) } else { from.bits };
        from.bits = (bits >> 1, count - 1);
        Ok(bits & 1 == 1)
    }

    fn write(self, to: &mut Writer<'_>) {
        if to.next_bit == 0 {
            to.out.push(0);
            to.next_bit = 1;
        }
        if self && let Some(last) = to.out.last_mut() {
            *last |= to.next_bit;
        }
        to.next_bit <<= 1;
    }
}

/// One byte has the length.
impl<'a> Wire<'a> for Short<'a> {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        let length: u8 = from.read()?;
        from.take(length.into()).map(Self)
    }

    fn write(self, to: &mut Writer<'_>) {
        to.write(self.0.len() as u8);
        to.put(self.0);
    }
}

/// A long string: four bytes have the length.
impl<'a> Wire<'a> for &'a [u8] {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        let length: u32 = from.read()?;
        from.take(length as usize)
    }

    fn write(self, to: &mut Writer<'_>) {
        to.write(u32::try_from(self.len()).expect("no message has 4 GiB"));
        to.put(self);
    }
}
