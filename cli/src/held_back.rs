//! The note that an answer lacks the records behind an open transaction.

use crate::Output;
use weir_admin::words;
use weir_client::Client;

pub(crate) fn note(records: u64, output: Output) {
    if let Some(note) = words::held_back(records) {
        output.note(note);
    }
}

/// Asks the leaders of topics, which have full names. If that fails, the command reports its own error.
pub(crate) async fn note_of(
    client: &Client,
    topics: &[String],
    partition: Option<u32>,
    output: Output,
) {
    if topics.is_empty() {
        return; // it would select all topics
    }
    let logs = client.describe(topics).await.unwrap_or_default();
    let read = logs.iter().filter(|log| partition.is_none_or(|only| only == log.partition));
    note(read.map(|log| log.held_back).sum(), output);
}
