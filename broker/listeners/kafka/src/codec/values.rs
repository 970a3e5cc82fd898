//! The types of fields, and their encodings.

use super::code::Code;
use super::reader::{Malformed, Reader};
use super::writer::Writer;
use bytes::Bytes;
use std::fmt::{self, Debug, Display, Formatter};

/// Longest string in all versions, in bytes.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;
const NULL: Malformed = Malformed("a field is null that must not be");

/// A value that has an encoding in each version.
pub trait Wire: Default {
    /// Reads a value over the default.
    fn read(&mut self, from: &mut Reader) -> Result<(), Malformed>;

    /// Appends the value.
    fn write(&self, to: &mut Writer);
}

impl Reader {
    pub(super) fn value<T: Wire>(&mut self) -> Result<T, Malformed> {
        let mut value = T::default();
        value.read(self).map(|()| value)
    }
}

/// A string. One that was read is a slice of its frame, so copy it to keep it beyond the request.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Text(Bytes);

/// An id of 16 bytes, such as that of a topic. The default means no id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(pub [u8; 16]);

/// The record batches of a fetched partition, in parts that are sent one after the other.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Records(pub Vec<Bytes>);

impl Text {
    /// Returns its size in bytes, without reading it.
    pub fn byte_count(&self) -> usize {
        self.0.len()
    }
}

impl std::ops::Deref for Text {
    type Target = str;

    /// Reads the whole string, so do not repeat that for each element of a request.
    fn deref(&self) -> &str {
        str::from_utf8(&self.0).unwrap_or_default()
    }
}

impl From<String> for Text {
    /// Cuts a string that is too long for the protocol.
    fn from(mut text: String) -> Self {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        Self(text.into())
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl Debug for Text {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        Debug::fmt(&**self, f)
    }
}

impl Display for Text {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

macro_rules! numbers {
    ($($type:ty),*) => {$(
        impl Wire for $type {
            fn read(&mut self, from: &mut Reader) -> Result<(), Malformed> {
                from.fixed().map(|bytes| *self = Self::from_be_bytes(bytes))
            }

            fn write(&self, to: &mut Writer) {
                to.put(&self.to_be_bytes());
            }
        }
    )*};
}

numbers!(i8, i16, i32, i64, f64);

impl Wire for bool {
    fn read(&mut self, from: &mut Reader) -> Result<(), Malformed> {
        from.fixed().map(|[byte]| *self = byte != 0)
    }

    fn write(&self, to: &mut Writer) {
        to.put(&[u8::from(*self)]);
    }
}

impl Wire for Code {
    fn read(&mut self, from: &mut Reader) -> Result<(), Malformed> {
        self.0.read(from)
    }

    fn write(&self, to: &mut Writer) {
        if to.code == Self::NONE {
            to.code = *self;
        }
        self.0.write(to);
    }
}

impl Wire for Uuid {
    fn read(&mut self, from: &mut Reader) -> Result<(), Malformed> {
        from.fixed().map(|bytes| self.0 = bytes)
    }

    fn write(&self, to: &mut Writer) {
        to.put(&self.0);
    }
}

impl Wire for Option<Text> {
    fn read(&mut self, from: &mut Reader) -> Result<(), Malformed> {
        let bytes = from.length(true)?.map(|length| from.slice(length)).transpose()?;
        if bytes.as_ref().is_some_and(|b| b.len() > TEXT_BYTES_MAX || str::from_utf8(b).is_err()) {
            return Err(Malformed("a string is too long, or is not UTF-8"));
        }
        *self = bytes.map(Text);
        Ok(())
    }

    fn write(&self, to: &mut Writer) {
        match self {
            Some(text) => text.write(to),
            None => to.length(None, true),
        }
    }
}

impl Wire for Text {
    /// Reads null as empty, because some clients write an empty string as null.
    fn read(&mut self, from: &mut Reader) -> Result<(), Malformed> {
        from.value::<Option<Self>>().map(|text| *self = text.unwrap_or_default())
    }

    fn write(&self, to: &mut Writer) {
        to.length(Some(self.0.len()), true);
        to.put(&self.0);
    }
}

impl Wire for Option<Bytes> {
    fn read(&mut self, from: &mut Reader) -> Result<(), Malformed> {
        *self = from.length(false)?.map(|length| from.slice(length)).transpose()?;
        Ok(())
    }

    fn write(&self, to: &mut Writer) {
        match self {
            Some(bytes) => bytes.write(to),
            None => to.length(None, false),
        }
    }
}

impl Wire for Bytes {
    /// Reads null as empty, as for [`Text`].
    fn read(&mut self, from: &mut Reader) -> Result<(), Malformed> {
        from.value::<Option<Self>>().map(|bytes| *self = bytes.unwrap_or_default())
    }

    fn write(&self, to: &mut Writer) {
        to.length(Some(self.len()), false);
        to.share(self);
    }
}

impl Wire for Records {
    fn read(&mut self, from: &mut Reader) -> Result<(), Malformed> {
        self.0 = Vec::from_iter(from.value::<Option<Bytes>>()?.filter(|all| !all.is_empty()));
        Ok(())
    }

    fn write(&self, to: &mut Writer) {
        to.length(Some(self.0.iter().map(Bytes::len).sum()), false);
        self.0.iter().for_each(|part| to.share(part));
    }
}

impl<T: Wire> Wire for Option<Vec<T>> {
    fn read(&mut self, from: &mut Reader) -> Result<(), Malformed> {
        *self = None;
        if let Some(count) = from.length(false)? {
            from.allocate(count, size_of::<T>())?;
            let elements = self.insert(Vec::with_capacity(count));
            for _ in 0..count {
                elements.push(from.value()?);
            }
        }
        Ok(())
    }

    fn write(&self, to: &mut Writer) {
        match self {
            Some(elements) => elements.write(to),
            None => to.length(None, false),
        }
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn read(&mut self, from: &mut Reader) -> Result<(), Malformed> {
        *self = from.value::<Option<Self>>()?.ok_or(NULL)?;
        Ok(())
    }

    fn write(&self, to: &mut Writer) {
        to.length(Some(self.len()), false);
        for element in self {
            element.write(to);
        }
    }
}
