//! Limits of a subscription's backlog, and the record of a subscription that has expired.

/// Limits of the backlog of a subscription in each partition.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct BacklogQuota {
    /// Unacknowledged messages; 0 for no limit.
    #[prost(uint64, tag = "1")]
    pub messages: u64,
    /// Bytes of log from the oldest unacknowledged message on; 0 for no limit.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// Whether a full backlog refuses publishes, instead of losing its oldest messages.
    #[prost(bool, tag = "3")]
    pub refuse_publish: bool,
}

impl BacklogQuota {
    /// Returns true if a backlog has nine tenths of a limit. One that refuses whole batches may
    /// never reach the limit itself.
    pub fn is_nearly_reached(&self, messages: u64, bytes: u64) -> bool {
        let is_near = |value, max: u64| max > 0 && value >= max - max / 10;
        is_near(messages, self.messages) || is_near(bytes, self.bytes)
    }
}

/// A subscription that was deleted because it was not used.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Expired {
    /// Its id.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Uid of the resource that declared it.
    #[prost(string, tag = "2")]
    pub owner_uid: String,
    /// Generation of that resource. Only a later one creates the subscription again.
    #[prost(uint64, tag = "3")]
    pub generation: u64,
    /// Version of the metadata before the deletion.
    #[prost(uint64, tag = "4")]
    pub version: u64,
}
