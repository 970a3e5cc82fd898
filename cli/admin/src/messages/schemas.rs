//! Chooses the schema of a message: a file for its topic, or the one that it names in a registry.

use anyhow::{Context as _, Result, anyhow};
use std::borrow::Cow;
use std::sync::Arc;
use weir_client::Record;
use weir_client::consumer::Message;
use weir_schemas::{Codec, Registry, schema_id};

/// A schema from a file.
pub struct SchemaFile {
    /// Full name or pattern of its topics; `None` for all.
    pub topics: Option<String>,
    pub codec: Codec,
}

/// The sources of schemas. The default has none, and decodes nothing.
#[derive(Clone, Default)]
pub struct Schemas {
    files: Arc<[SchemaFile]>,
    registry: Option<Arc<Registry>>,
}

/// The parts of a message that have a schema.
#[derive(Debug, Default)]
pub struct Decoded {
    /// The key as JSON, or the reason why it does not decode.
    pub key: Option<Result<String, String>>,
    /// The value as JSON, or the reason why it does not decode.
    pub value: Option<Result<String, String>>,
}

impl Schemas {
    /// The first file for a topic precedes later ones and the registry.
    pub fn new(files: Vec<SchemaFile>, registry: Option<Registry>) -> Self {
        Self { files: files.into(), registry: registry.map(Arc::new) }
    }

    pub fn registry(&self) -> Option<&Registry> {
        self.registry.as_deref()
    }

    /// Returns the codec that a file gives to the values of a topic, which has its full name.
    pub fn file(&self, topic: &str) -> Option<&Codec> {
        let matches = |topics: &str| topics == topic || weir_pattern::matches_topic(topics, topic);
        let file = self.files.iter().find(|file| file.topics.as_deref().is_none_or(matches))?;
        Some(&file.codec)
    }

    /// Returns the codec for publishing values to a topic, which has its full name.
    pub async fn codec(&self, topic: &str, subject: Option<&str>) -> Result<Codec> {
        if let Some(codec) = self.file(topic).filter(|_| subject.is_none()) {
            return Ok(codec.clone());
        }

        let registry = self.registry().with_context(|| format!("{topic} has no schema"))?;
        registry.codec(subject.unwrap_or(&default_subject(topic))).await
    }

    /// Fetches the schemas that [`Self::decode`] needs. This function is cancellation-safe.
    pub async fn load(&self, messages: &[Message]) {
        let Some(registry) = &self.registry else { return };
        for Message { topic, record, .. } in messages {
            if let Some(id) = registered_key(record).and_then(schema_id) {
                registry.load(id).await;
            }
            if let Some(id) = record.value.as_deref().and_then(schema_id)
                && self.file(topic).is_none()
            {
                registry.load(id).await;
            }
        }
    }

    pub fn decode(&self, message: &Message) -> Decoded {
        let Message { topic, record, .. } = message;
        let key = registered_key(record).and_then(|key| self.decode_key(topic, key));
        let value = record.value.as_deref().and_then(|value| self.decode_value(topic, value));

        let with_reason = |part: Result<String>| part.map_err(|error| format!("{error:#}"));
        Decoded { key: key.map(with_reason), value: value.map(with_reason) }
    }

    fn decode_key(&self, topic: &str, key: &[u8]) -> Option<Result<String>> {
        match self.registry() {
            Some(registry) => Some(registry.decode(key)),
            None => self.file(topic).map(|_| Err(anyhow!("it needs --schema-registry"))),
        }
    }

    fn decode_value(&self, topic: &str, value: &[u8]) -> Option<Result<String>> {
        if let Some(codec) = self.file(topic) {
            return Some(codec.decode(value));
        }

        let registry = self.registry()?;
        let is_text = schema_id(value).is_none() && str::from_utf8(value).is_ok();
        (!is_text).then(|| registry.decode(value))
    }
}

/// Returns the subject that Confluent's serializers use for the values of a topic.
pub fn default_subject(topic: &str) -> String {
    let name = topic.split_once('/').map_or(topic, |(_namespace, name)| name);
    format!("{name}-value")
}

/// Returns the key if it may name a schema. A binary integer also begins with a zero byte, so the
/// value, if there is one, must name a schema as well. Small integers look like the unused id 0.
fn registered_key(record: &Record) -> Option<&[u8]> {
    let has_id = |bytes: &[u8]| schema_id(bytes).is_some_and(|id| id != 0);
    record.key.as_deref().filter(|key| has_id(key) && record.value.as_deref().is_none_or(has_id))
}

impl Decoded {
    pub fn key_error(&self) -> Option<&str> {
        self.key.as_ref()?.as_ref().err().map(String::as_str)
    }

    pub fn error(&self) -> Option<&str> {
        self.value.as_ref()?.as_ref().err().map(String::as_str)
    }

    /// Returns a record with the decoded parts as text. A key that is a string has no quotes.
    pub fn apply<'a>(&self, record: &'a Record) -> Cow<'a, Record> {
        let mut record = Cow::Borrowed(record);
        if let Some(Ok(json)) = &self.key {
            let text: String = serde_json::from_str(json).unwrap_or_else(|_| json.clone());
            record.to_mut().key = Some(text.into());
        }
        if let Some(Ok(json)) = &self.value {
            record.to_mut().value = Some(json.clone().into());
        }
        record
    }
}
