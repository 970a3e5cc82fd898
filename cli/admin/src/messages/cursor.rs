//! A position in each of several partitions.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use weir_client::consumer::Message;

/// An offset for each partition. A partition that it lacks is at its earliest offset. Its text is
/// `TOPIC_ID.PARTITION-OFFSET` for each partition, joined by `_`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor(BTreeMap<(u64, u32), u64>);

impl Cursor {
    /// Sets the offset of a partition.
    pub fn set(&mut self, topic_id: u64, partition: u32, offset: u64) {
        self.0.insert((topic_id, partition), offset);
    }

    /// Moves past a message, but never backward.
    pub fn advance_past(&mut self, message: &Message) {
        let offset = self.0.entry((message.topic_id, message.partition)).or_default();
        *offset = (*offset).max(message.offset + 1);
    }

    /// Returns the offset of a partition.
    pub fn get(&self, topic_id: u64, partition: u32) -> Option<u64> {
        self.0.get(&(topic_id, partition)).copied()
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, ((topic_id, partition), offset)) in self.0.iter().enumerate() {
            write!(f, "{}{topic_id}.{partition}-{offset}", if at == 0 { "" } else { "_" })?;
        }
        Ok(())
    }
}

impl FromStr for Cursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let entry = |entry: &str| {
            let (topic_id, rest) = entry.split_once('.')?;
            let (partition, offset) = rest.split_once('-')?;
            Some(((topic_id.parse().ok()?, partition.parse().ok()?), offset.parse().ok()?))
        };
        let entries: Option<_> = text.split_terminator('_').map(entry).collect();
        entries.map(Self).ok_or_else(|| "the cursor is damaged; start at the first page".to_owned())
    }
}
