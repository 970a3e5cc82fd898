//! Values in Protobuf, and their mapping to JSON.

mod files;
mod types;

pub(crate) use files::{compile, compile_file, read_set};
pub(crate) use types::{at_indexes, indexes_of, select};

use anyhow::{Result, anyhow, ensure};
use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::ser::Formatter;
use std::io::{self, Write};

/// Limit of nested objects. Each `Any` is decoded on its own, so prost's limit does not hold.
const DEPTH_MAX: usize = 64;
/// Limit of fields in the JSON. An empty message takes two bytes, and is shown with all its fields.
const FIELDS_MAX: usize = 1_000_000;

/// Filters need numbers as numbers, and the fields that are zero.
const OPTIONS: SerializeOptions = SerializeOptions::new()
    .use_proto_field_name(true)
    .stringify_64_bit_integers(false)
    .skip_default_fields(false);

pub(crate) fn decode(descriptor: &MessageDescriptor, bytes: &[u8]) -> Result<String> {
    let message = DynamicMessage::decode(descriptor.clone(), bytes)?;
    ensure!(
        message.fields().next().is_some() || message.unknown_fields().next().is_none(),
        "it has only unknown fields"
    );

    let mut serializer = serde_json::Serializer::with_formatter(Vec::new(), Bounded::default());
    message.serialize_with_options(&mut serializer, &OPTIONS)?;
    Ok(String::from_utf8(serializer.into_inner())?)
}

pub(crate) fn encode(descriptor: &MessageDescriptor, json: serde_json::Value) -> Result<Vec<u8>> {
    let mut track = serde_path_to_error::Track::new();
    let json = serde_path_to_error::Deserializer::new(json, &mut track);
    match DynamicMessage::deserialize(descriptor.clone(), json) {
        Ok(message) => Ok(message.encode_to_vec()),
        Err(error) => {
            Err(anyhow!(serde_path_to_error::Error::new(track.path(), error).to_string()))
        }
    }
}

/// Writes compact JSON, and fails at the limits.
#[derive(Default)]
struct Bounded {
    depth: usize,
    fields: usize,
}

impl Formatter for Bounded {
    fn begin_object_value<W: Write + ?Sized>(&mut self, writer: &mut W) -> io::Result<()> {
        self.depth += 1;
        self.fields += 1;
        if self.depth > DEPTH_MAX || self.fields > FIELDS_MAX {
            let message = format!("it has more than {DEPTH_MAX} levels or {FIELDS_MAX} fields");
            return Err(io::Error::other(message));
        }
        writer.write_all(b":")
    }

    fn end_object_value<W: Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        self.depth -= 1;
        Ok(())
    }
}
