//! What a broker that is not the leader knows about a topic, and checks before it forwards
//! messages or stages them for a transaction.

use crate::engine::{batch_bytes_max, check_topic_id, no_key, no_partition};
use crate::error::Error;
use weir_core::machine::metadata::state::Topic;
use weir_records::Record;

/// The properties of a topic by which messages are divided into batches.
#[derive(Clone, Copy, Debug)]
pub struct TopicRoute {
    /// Id of the topic.
    pub id: u64,
    /// Number of its partitions.
    pub partitions: u32,
    /// Largest accepted batch, in bytes.
    pub batch_bytes_max: usize,
    needs_keys: bool,
}

impl TopicRoute {
    pub(crate) fn of(topic: &Topic) -> Self {
        Self {
            id: topic.id,
            partitions: topic.groups.len() as u32,
            batch_bytes_max: batch_bytes_max(&topic.spec) as usize,
            needs_keys: topic.spec.compaction().is_some(),
        }
    }

    /// Refuses records without a key if the topic is compacted, as its leaders do.
    pub fn check_keys(&self, topic: &str, records: &[Record]) -> Result<(), Error> {
        let keyless = records.iter().position(|record| self.needs_keys && record.key.is_none());
        keyless.map_or(Ok(()), |at| Err(no_key(topic, at)))
    }

    /// Checks the id that a request expects, unless it is 0, and the partition that it names.
    pub fn check(&self, topic: &str, id: u64, partition: Option<u32>) -> Result<(), Error> {
        check_topic_id(topic, self.id, id)?;
        let missing = partition.filter(|partition| *partition >= self.partitions);
        missing
            .map_or(Ok(()), |missing| Err(no_partition(topic, self.partitions as usize, missing)))
    }
}
