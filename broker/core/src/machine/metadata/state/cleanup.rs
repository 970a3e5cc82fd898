//! The cleanup policy of a topic: whether retention removes its records, or compaction, or both.

/// Default of [`Cleanup::delete_retention_ms`].
pub const DELETE_RETENTION_MS_DEFAULT: u64 = weir_limits::DELETE_RETENTION.default;
/// Default of [`Cleanup::dirty_percent`].
pub const DIRTY_PERCENT_DEFAULT: u32 = weir_limits::DIRTY.default as u32;

/// The mechanism that removes the records of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum CleanupPolicy {
    /// Retention removes the oldest records.
    Delete = 0,
    /// Compaction keeps the last record of each key. The topic's retention is ignored.
    Compact = 1,
    /// Both remove records.
    CompactAndDelete = 2,
}

/// The cleanup policy of a topic, and the settings of its compaction.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Cleanup {
    /// See [`CleanupPolicy`].
    #[prost(enumeration = "CleanupPolicy", tag = "1")]
    pub policy: i32,
    /// Age below which a record is not removed and supersedes no other, ms; by default 0.
    #[prost(uint64, optional, tag = "2")]
    pub min_lag_ms: Option<u64>,
    /// Age of a record at which a pass begins however little is dirty, ms; by default no limit.
    #[prost(uint64, optional, tag = "3")]
    pub max_lag_ms: Option<u64>,
    /// Time for which a tombstone is kept after the records that it deletes are removed, ms.
    #[prost(uint64, optional, tag = "4")]
    pub delete_retention_ms: Option<u64>,
    /// Share of a log's bytes that must be new since the last pass before the next one begins.
    #[prost(uint32, optional, tag = "5")]
    pub dirty_percent: Option<u32>,
}
