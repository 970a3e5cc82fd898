//! The cleanup policy of a topic, and the source of its timestamps.

use crate::wire::{Invalid, millis};
use crate::{DURATION_PATTERN, DURATION_SET_PATTERN, VALUE_CHARS_MAX};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_proto::{limits, v1};

/// CEL rule of a topic's spec.
pub(crate) const RETENTION_RULE: &str = "!has(self.retention) || !has(self.cleanup) || \
    !has(self.cleanup.policy) || self.cleanup.policy != 'compact' || \
    !(has(self.retention.time) || has(self.retention.bytes))";
/// Message for a spec that violates [`RETENTION_RULE`].
pub(crate) const RETENTION_MESSAGE: &str =
    "a topic with the policy compact has no retention; omit it, or use compactAndDelete";

/// The mechanism that removes the records of a topic, and the settings of compaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Cleanup {
    /// `delete` (the default): retention removes the oldest records. `compact`: the last record of
    /// each key is kept, and records need a key. `compactAndDelete`: both remove records.
    #[serde(default)]
    pub policy: CleanupPolicy,
    /// Age below which a record is not compacted, such as `1h`. Default: `0s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_PATTERN))]
    pub min_lag: Option<String>,
    /// Age of a record at which compaction begins regardless of `dirtyPercent`. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_SET_PATTERN))]
    pub max_lag: Option<String>,
    /// Time for which a tombstone is kept after the records that it deletes are removed. A reader
    /// that takes longer from the start of a partition to its end may miss a deletion. Default:
    /// `1d`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_PATTERN))]
    pub delete_retention: Option<String>,
    /// Percentage of uncompacted bytes at which a partition is compacted again. Default: 50.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = limits::DIRTY.min, max = limits::DIRTY.max))]
    pub dirty_percent: Option<u32>,
}

/// The mechanism that removes the records of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum CleanupPolicy {
    /// Retention removes the oldest records.
    #[default]
    Delete,
    /// Compaction keeps the last record of each key.
    Compact,
    /// Both remove records.
    CompactAndDelete,
}

/// Source of the timestamps of records. The default is `createTime`, their publisher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum TimestampType {
    /// The publisher sets them.
    CreateTime,
    /// The leader replaces them by the time at which it appends the records.
    LogAppendTime,
}

impl Cleanup {
    pub(crate) fn to_wire(&self) -> Result<v1::Cleanup, Invalid> {
        let policy = match self.policy {
            CleanupPolicy::Delete => v1::CleanupPolicy::Delete,
            CleanupPolicy::Compact => v1::CleanupPolicy::Compact,
            CleanupPolicy::CompactAndDelete => v1::CleanupPolicy::CompactAndDelete,
        };
        Ok(v1::Cleanup {
            policy: policy.into(),
            min_lag_ms: millis(limits::MIN_LAG, &self.min_lag)?,
            max_lag_ms: millis(limits::MAX_LAG, &self.max_lag)?,
            delete_retention_ms: millis(limits::DELETE_RETENTION, &self.delete_retention)?,
            dirty_percent: self.dirty_percent,
        })
    }
}
