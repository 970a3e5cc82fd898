//! Encodes the JSON of keys and values with their schemas.

use crate::consume::SchemaFlags;
use crate::usage;
use anyhow::{Context as _, Result};
use weir_client::{Client, Record};
use weir_schemas::Codec;

#[derive(clap::Args)]
pub(super) struct EncoderFlags {
    #[command(flatten)]
    schemas: SchemaFlags,
    /// Subject of the schema registry whose latest version encodes the values. SUBJECT#TYPE selects
    /// one of its Protobuf types. Default: TOPIC-value.
    #[arg(long, requires = "schema_registry")]
    subject: Option<String>,
    /// Subject whose latest version encodes the keys. Default: keys are not encoded.
    #[arg(long, value_name = "SUBJECT", requires = "schema_registry")]
    key_subject: Option<String>,
}

/// The default leaves records as they are.
#[derive(Default)]
pub(super) struct Encoder {
    key: Option<Codec>,
    value: Option<Codec>,
}

impl EncoderFlags {
    pub(super) async fn open(&self, client: &Client, topic: &str) -> Result<Encoder> {
        if self.schemas.is_empty() {
            return Ok(Encoder::default());
        }

        let topic = client.full_name(topic);
        let schemas = self.schemas.open(client)?;
        if schemas.file(&topic).is_some() && schemas.registry().is_some() {
            return Err(usage("weir registers no schemas; omit --schema or --schema-registry"));
        }

        let value = schemas.codec(&topic, self.subject.as_deref()).await?;
        let key = match &self.key_subject {
            Some(subject) => Some(schemas.codec(&topic, Some(subject)).await?),
            None => None,
        };
        Ok(Encoder { key, value: Some(value) })
    }
}

impl Encoder {
    pub(super) fn is_active(&self) -> bool {
        self.value.is_some()
    }

    pub(super) fn encode(&self, mut record: Record) -> Result<Record> {
        if let Some((codec, key)) = self.key.as_ref().zip(record.key.as_mut()) {
            *key = encode_key(codec, key).context("cannot encode the key")?.into();
        }
        if let Some((codec, value)) = self.value.as_ref().zip(record.value.as_mut()) {
            *value = codec.encode(value).context("cannot encode the value")?.into();
        }
        Ok(record)
    }
}

/// A key that is a string needs no quotes.
fn encode_key(codec: &Codec, key: &[u8]) -> Result<Vec<u8>> {
    codec.encode(key).or_else(|error| {
        let quoted = serde_json::to_vec(str::from_utf8(key)?)?;
        codec.encode(&quoted).map_err(|_| error)
    })
}
