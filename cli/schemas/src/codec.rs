//! One type of values, in any format.

use crate::avro::Avro;
use crate::json::{self, Document};
use crate::{protobuf, text, wire};
use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::MessageDescriptor;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Largest value that is decoded. Its elements take many times their size in memory.
const VALUE_BYTES_MAX: usize = 4 << 20;
/// Stack for the deepest value. Without optimization, it is more than a thread has.
const STACK_BYTES: usize = if cfg!(debug_assertions) { 16 << 20 } else { 1 << 20 };

#[derive(Clone)]
pub(crate) enum Format {
    Avro(Arc<Avro>),
    Protobuf(MessageDescriptor),
    Json,
    /// Avro's schema `"bytes"`, whose values Confluent's serializers write without their length.
    Bytes,
}

impl Format {
    pub(crate) fn decode(&self, bytes: &[u8]) -> Result<String> {
        ensure!(bytes.len() <= VALUE_BYTES_MAX, "it is larger than {} MiB", VALUE_BYTES_MAX >> 20);
        stacker::maybe_grow(STACK_BYTES, STACK_BYTES, || match self {
            Self::Avro(schema) => schema.decode(bytes).context("it does not fit the Avro schema"),
            Self::Protobuf(message) => protobuf::decode(message, bytes)
                .with_context(|| format!("it does not fit the type {}", message.full_name())),
            Self::Json => json::checked(bytes),
            Self::Bytes => Ok(format!("\"{}\"", BASE64_STANDARD.encode(bytes))),
        })
    }
}

/// Converts the values of one type to JSON and back.
#[derive(Clone)]
pub struct Codec {
    pub(crate) format: Format,
    /// The bytes before each encoded value, which name its schema in a registry.
    pub(crate) prefix: Vec<u8>,
}

/// Splits `SOURCE#TYPE`, whose type is optional.
pub(crate) fn split_type(text: &str) -> (&str, Option<&str>) {
    match text.rsplit_once('#') {
        Some((source, name)) if !name.contains('/') => (source, Some(name)),
        _ => (text, None),
    }
}

impl Codec {
    /// Reads `FILE` or `FILE#TYPE`. The file is a `.proto`, an `.avsc` or a descriptor set. Imports
    /// are searched in `proto_paths`, and then in the file's folder and those above it.
    pub fn from_file(source: &str, proto_paths: &[PathBuf]) -> Result<Self> {
        let (path, type_name) = split_type(source);
        let path = Path::new(path);
        let extension = path.extension().unwrap_or_default().to_ascii_lowercase();

        let format = match extension.to_str() {
            Some("avsc" | "json") => {
                Format::Avro(Arc::new(Avro::parse(&text::read(path)?, &[], type_name)?))
            }
            Some("proto") => {
                let file = protobuf::compile_file(path, proto_paths)?;
                Format::Protobuf(protobuf::select(&[file], type_name)?)
            }
            Some("avdl") => bail!("convert Avro IDL to .avsc with `avro-tools idl2schemata`"),
            _ => Format::Protobuf(protobuf::select(&protobuf::read_set(path)?, type_name)?),
        };
        Ok(Self { format, prefix: Vec::new() })
    }

    /// Returns a value as JSON on one line. It may be in Confluent's wire format, with any id.
    pub fn decode(&self, bytes: &[u8]) -> Result<String> {
        self.format.decode(bytes).or_else(|error| {
            let (_, mut value) = wire::split(bytes).ok_or(error)?;
            if matches!(self.format, Format::Protobuf(_)) {
                wire::take_indexes(&mut value)?;
            }
            self.format.decode(value)
        })
    }

    /// Encodes JSON. The error names the field that does not fit the schema.
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>> {
        let value = match &self.format {
            Format::Avro(schema) => schema.encode(&Document::parse(json)?)?,
            Format::Protobuf(message) => {
                protobuf::encode(message, Document::parse(json)?.into_value()?)?
            }
            Format::Json => json::checked(json)?.into_bytes(),
            Format::Bytes => {
                let text: String = serde_json::from_str(&json::checked(json)?)?;
                BASE64_STANDARD.decode(text).context("expected bytes in base64")?
            }
        };
        Ok([&self.prefix[..], &value].concat())
    }
}
