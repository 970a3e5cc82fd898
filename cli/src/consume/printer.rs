//! How messages, and the offsets that were skipped, are printed.

use super::template::{self, Template};
use crate::Output;
use bytes::Bytes;
use std::sync::Once;
use weir_admin::messages::{Cause, Decoded, Gap, Schemas, to_json};
use weir_client::consumer::Message;
use weir_stderr::output::{self, Unwritten};

/// Contents of a line of text.
pub(super) enum Line {
    /// Position, key and value: what scripts of version 0.1.0 read.
    Short,
    /// Also the time and the headers.
    Full,
    Custom(Template),
}

pub(super) struct Printer {
    pub(super) output: Output,
    pub(super) line: Line,
    /// Replaces the line feed of `-o raw`.
    pub(super) delimiter: Option<String>,
    /// Whether text names the topic, because several are read.
    pub(super) has_topics: bool,
    pub(super) schemas: Schemas,
}

/// Prints a message. Text has the name of its topic only if several topics are read.
pub(crate) fn print(message: &Message, output: Output, has_topics: bool) -> Result<(), Unwritten> {
    print_decoded(message, Schemas::default(), output, has_topics)
}

/// Like [`print`], for a message whose schemas are loaded.
pub(crate) fn print_decoded(
    message: &Message,
    schemas: Schemas,
    output: Output,
    has_topics: bool,
) -> Result<(), Unwritten> {
    Printer { output, line: Line::Full, delimiter: None, has_topics, schemas }.print(message)
}

/// Prints bytes and a line feed. Only `-o raw` leaves control characters as they are.
pub(crate) fn print_bytes(bytes: &[u8], output: Output) -> Result<(), Unwritten> {
    if output == Output::Raw {
        output::write(&[bytes, b"\n"].concat())
    } else {
        output::line(String::from_utf8_lossy(bytes))
    }
}

/// Adds the decoded parts to the stored ones, so that `publish --format json` still copies a message.
fn decoded_json(message: &Message, decoded: &Decoded) -> String {
    let mut object = to_json(message);
    if let Some(error) = decoded.error() {
        object["decodeError"] = error.into();
    }
    if let Some(error) = decoded.key_error() {
        object["keyDecodeError"] = error.into();
    }

    // appended as text, which keeps the order of fields and all digits
    let mut line = object.to_string();
    for (name, json) in [("decodedKey", &decoded.key), ("decodedValue", &decoded.value)] {
        if let Some(Ok(json)) = json {
            line.insert_str(line.len() - 1, &format!(",\"{name}\":{json}"));
        }
    }
    line
}

impl Printer {
    /// Prints a message whose schemas are loaded.
    pub(super) fn print(&self, message: &Message) -> Result<(), Unwritten> {
        let decoded = self.schemas.decode(message);
        if self.output == Output::Json {
            return output::line(decoded_json(message, &decoded));
        }
        if decoded.key.is_none() && decoded.value.is_none() {
            return self.print_text(message);
        }

        let Message { topic, partition, offset, .. } = message;
        if let Some(error) = decoded.key_error() {
            // Large binary integers look like keys with a schema, so a whole topic may fail.
            static KEY_NOTE: Once = Once::new();
            KEY_NOTE.call_once(|| {
                self.output.note(format!(
                    "cannot decode the key of {topic}/{partition}/{offset}: {error}; \
                     -o json reports all such keys"
                ));
            });
        }

        let mut record = decoded.apply(&message.record).into_owned();
        if let Some(error) = decoded.error() {
            self.output.note(format!("cannot decode {topic}/{partition}/{offset}: {error}"));
            if self.output != Output::Raw {
                record.value = record.value.map(|bytes| format!("0x{}", hex::encode(bytes)).into());
            }
        }
        self.print_text(&Message { record, ..message.clone() })
    }

    fn print_text(&self, message: &Message) -> Result<(), Unwritten> {
        let record = &message.record;
        match (self.output, &self.line) {
            (_, Line::Custom(template)) => self.delimited(&template.render(message)),
            (Output::Raw, _) => self.delimited(record.value.as_deref().unwrap_or_default()),
            (_, Line::Short) => output::line(self.short(message)),
            (_, Line::Full) => {
                let mut line =
                    format!("{} {}", template::append_time(message), self.short(message));
                if record.value.is_none() {
                    line.push_str("(tombstone)");
                }
                if !record.headers.is_empty() {
                    line.push_str(&format!("  [{}]", template::headers(record)));
                }
                output::line(line)
            }
        }
    }

    fn delimited(&self, bytes: &[u8]) -> Result<(), Unwritten> {
        match &self.delimiter {
            Some(delimiter) => output::write(&[bytes, delimiter.as_bytes()].concat()),
            None => print_bytes(bytes, self.output),
        }
    }

    fn short(&self, message: &Message) -> String {
        let text = |b: &Option<Bytes>| b.as_ref().map(|b| String::from_utf8_lossy(b).into_owned());
        let key = text(&message.record.key).map_or(String::new(), |key| format!("{key}: "));
        let value = text(&message.record.value).unwrap_or_default();
        let topic = if self.has_topics { format!("{}/", message.topic) } else { String::new() };
        format!("{topic}{}/{} {key}{value}", message.partition, message.offset)
    }

    /// Reports skipped offsets on standard error.
    pub(super) fn report(&self, gap: &Gap) {
        match (self.output, &gap.cause) {
            (Output::Json, Cause::Undecodable(why)) => {
                output::note(serde_json::json!({"passedOver": {
                    "topic": gap.topic.as_ref(), "partition": gap.partition,
                    "firstOffset": gap.offsets.start,
                    "lastOffset": gap.offsets.end.saturating_sub(1), "error": why}}));
            }
            _ => self.output.note(gap),
        }
    }
}
