//! The result of `weir subscription dead-letters`.

use super::Report;
use crate::dead_letters::reason;
use crate::messages::{Message, to_json};
use crate::table::{Column, Layout, Table};
use serde::{Serialize, Serializer};

pub struct DeadLetterList(pub Vec<Message>);

impl Serialize for DeadLetterList {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|letter| {
            let mut json = to_json(letter);
            json["reason"] = reason(letter).into();
            json
        }))
    }
}

impl Report for DeadLetterList {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let mut table = Table::new([
            Column::left("TOPIC", 30),
            Column::right("PARTITION", 9),
            Column::right("OFFSET", 12),
            Column::unpadded("REASON"),
        ]);
        for letter in &self.0 {
            table.add_row(&[&letter.topic, &letter.partition, &letter.offset, &reason(letter)]);
        }
        table.lines(layout)
    }
}
