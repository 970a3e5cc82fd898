//! Field tables and arrays. They keep their bytes, and so the order and the types of their values.
//! The types are RabbitMQ's, which differ from those of the standard.

use super::wire::{Malformed, Reader, Short, Wire, Writer};
use std::fmt;

/// Limit of the tables and arrays that contain one another.
pub const DEPTH_MAX: usize = 32;

/// A checked sequence of names with values.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Table<'a>(&'a [u8]);

/// A checked sequence of values.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Array<'a>(&'a [u8]);

macro_rules! values {
    ($($tag:literal $name:ident($type:ty),)*) => {
        /// A value in a table or an array. On the wire, a byte with its type precedes it.
        #[derive(Clone, Copy, Debug, PartialEq)]
        #[allow(missing_docs, reason = "the names are the types")]
        pub enum Value<'a> {
            $($name($type),)*
            Bool(bool),
            /// `digits` divided by ten to the power of `scale`.
            Decimal { scale: u8, digits: u32 },
            Array(Array<'a>),
            Table(Table<'a>),
            Void,
        }

        impl<'a> Value<'a> {
            /// Does not look into tables and arrays.
            fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
                Ok(match from.read()? {
                    $($tag => Self::$name(from.read()?),)*
                    b'L' => Self::I64(from.read()?), // from py-amqp
                    b't' => Self::Bool(from.read::<u8>()? != 0),
                    b'D' => Self::Decimal { scale: from.read()?, digits: from.read()? },
                    b'A' => Self::Array(Array(from.read()?)),
                    b'F' => Self::Table(Table(from.read()?)),
                    b'V' => Self::Void,
                    other => return Err(Malformed::FieldType(other)),
                })
            }

            /// Appends the value to the bytes of an array.
            pub fn encode(self, out: &mut Vec<u8>) {
                fn tagged<'a>(to: &mut Writer<'_>, tag: u8, value: impl Wire<'a>) {
                    to.write(tag);
                    to.write(value);
                }
                let to = &mut Writer::new(out);
                match self {
                    $(Self::$name(value) => tagged(to, $tag, value),)*
                    Self::Bool(value) => tagged(to, b't', value),
                    Self::Decimal { scale, digits } => {
                        tagged(to, b'D', scale);
                        to.write(digits);
                    }
                    Self::Array(Array(bytes)) => tagged(to, b'A', bytes),
                    Self::Table(Table(bytes)) => tagged(to, b'F', bytes),
                    Self::Void => to.write(b'V'),
                }
            }
        }
    };
}

values! {
    b'b' I8(i8),
    b'B' U8(u8),
    b's' I16(i16),
    b'u' U16(u16),
    b'I' I32(i32),
    b'i' U32(u32),
    b'l' I64(i64),
    b'f' F32(f32),
    b'd' F64(f64),
    b'T' Seconds(u64),
    b'S' Text(&'a [u8]),
    b'x' Bytes(&'a [u8]),
}

impl Value<'_> {
    /// Appends the value with a name to the bytes of a table.
    pub fn encode_as(self, name: Short<'_>, out: &mut Vec<u8>) {
        Writer::new(out).write(name);
        self.encode(out);
    }

    /// Checks the contents of a table or an array that `outer` others contain.
    fn check(self, outer: usize) -> Result<(), Malformed> {
        let (bytes, has_names) = match self {
            Self::Table(Table(bytes)) => (bytes, true),
            Self::Array(Array(bytes)) => (bytes, false),
            _ => return Ok(()),
        };
        if outer == DEPTH_MAX {
            return Err(Malformed::TooDeep(DEPTH_MAX));
        }
        let mut from = Reader::new(bytes);
        while !from.is_empty() {
            if has_names {
                from.read::<Short<'_>>()?;
            }
            Value::read(&mut from)?.check(outer + 1)?;
        }
        Ok(())
    }
}

impl<'a> Table<'a> {
    /// Takes what [`Value::encode_as`] has written.
    pub(crate) fn encoded(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Checks the entries of a table, without the length before them.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        Value::Table(Self(bytes)).check(0).map(|()| Self(bytes))
    }

    /// What [`Self::decode`] takes.
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// Its entries in order. A name may occur twice.
    pub fn entries(self) -> impl Iterator<Item = (Short<'a>, Value<'a>)> {
        let mut from = Reader::new(self.0);
        std::iter::from_fn(move || Some((from.read().ok()?, Value::read(&mut from).ok()?)))
    }

    /// The first value with a name.
    pub fn get(self, name: &str) -> Option<Value<'a>> {
        self.entries().find(|(found, _)| found.bytes() == name.as_bytes()).map(|(_, value)| value)
    }
}

impl<'a> Array<'a> {
    /// Takes what [`Value::encode`] has written.
    pub(crate) fn encoded(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Checks the values of an array, without the length before them.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        Value::Array(Self(bytes)).check(0).map(|()| Self(bytes))
    }

    /// What [`Self::decode`] takes.
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// Its values in order.
    pub fn values(self) -> impl Iterator<Item = Value<'a>> {
        let mut from = Reader::new(self.0);
        std::iter::from_fn(move || Value::read(&mut from).ok())
    }
}

impl<'a> Wire<'a> for Table<'a> {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        Self::decode(from.read()?)
    }

    fn write(self, to: &mut Writer<'_>) {
        to.write(self.0);
    }
}

impl fmt::Debug for Table<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.entries()).finish()
    }
}

impl fmt::Debug for Array<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.values()).finish()
    }
}
