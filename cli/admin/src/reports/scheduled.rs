//! The result of `weir scheduled list`.

use crate::messages::{Message, to_json};
use crate::reports::Report;
use crate::table::{Column, Layout, Table};
use crate::words;
use serde::Serialize;

/// Characters of a key or a value in a line of text.
const SHOWN_CHARS_MAX: usize = 60;

#[derive(Serialize)]
pub struct ScheduledList<'a>(Vec<ScheduledRow<'a>>);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ScheduledRow<'a> {
    deliver_at_ms: u64,
    topic_id: u64,
    #[serde(flatten, serialize_with = "serialize_message")]
    message: &'a Message,
}

fn serialize_message<S: serde::Serializer>(
    message: &Message,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    to_json(message).serialize(serializer)
}

impl<'a> ScheduledList<'a> {
    /// Takes each message with its delivery time.
    pub fn new(messages: impl Iterator<Item = (u64, &'a Message)>) -> Self {
        let rows = messages.map(|(deliver_at_ms, message)| ScheduledRow {
            deliver_at_ms,
            topic_id: message.topic_id,
            message,
        });
        Self(rows.collect())
    }
}

impl Report for ScheduledList<'_> {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let mut table = Table::new([
            Column::left("DUE", 20),
            Column::left("TOPIC", 32),
            Column::right("PARTITION", 9),
            Column::right("OFFSET", 10),
            Column::unpadded("KEY, VALUE"),
        ]);
        for row in &self.0 {
            let Message { topic, partition, offset, record, .. } = row.message;
            let content = [record.key.as_deref(), record.value.as_deref()].map(shown).join(", ");
            table.add_row(&[&words::time(row.deliver_at_ms), topic, partition, offset, &content]);
        }
        table.lines(layout)
    }
}

fn shown(bytes: Option<&[u8]>) -> String {
    let Some(text) = bytes.map(String::from_utf8_lossy) else { return "-".to_owned() };
    let start: String = text.chars().take(SHOWN_CHARS_MAX).collect();
    format!("{start:?}{}", if start.len() < text.len() { "..." } else { "" })
}
