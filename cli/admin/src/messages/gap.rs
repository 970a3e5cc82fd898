//! What a reader returns: messages, and the offsets that it has left out.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use weir_client::consumer::Message;

/// A result of reading.
#[derive(Clone, Debug)]
pub enum Event {
    /// A message that passes the filter.
    Message(Message),
    /// Offsets that were not read.
    Gap(Gap),
}

/// Offsets of a partition that were not read. Those that compaction has removed are no gap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// Full name of the topic.
    pub topic: Arc<str>,
    pub partition: u32,
    pub offsets: Range<u64>,
    pub cause: Cause,
}

/// Reason why offsets were not read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Messages arrived faster than the tail shows them.
    Sampled,
    /// Retention or a trim has deleted them.
    Deleted,
    /// Their batch cannot be decoded, for this reason.
    Undecodable(String),
}

impl Gap {
    /// Returns the number of offsets.
    pub fn count(&self) -> u64 {
        self.offsets.end - self.offsets.start
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, offsets, cause } = self;
        let last = offsets.end.saturating_sub(1);
        write!(f, "{topic}/{partition}: skipped offsets {} to {last}, because ", offsets.start)?;
        match cause {
            Cause::Sampled => write!(f, "messages arrive faster than they are shown"),
            Cause::Deleted => write!(f, "they are deleted"),
            Cause::Undecodable(why) => write!(f, "their records cannot be decoded ({why})"),
        }
    }
}
