//! Column family `offsets`: maps the offsets of batches to entries of the log.
//!
//! Key: group u64 ‖ last offset of the batch u64. Value: index u64 ‖ append time u64 (ms since the
//! epoch) ‖ largest record timestamp i64. Rows of earlier versions lack the timestamp.

use super::{key16, u64_at};

/// The key of a batch by its last offset.
pub fn key(group: u64, last_offset: u64) -> [u8; 16] {
    key16(group, last_offset)
}

/// The value of a batch.
pub fn value(index: u64, append_time_ms: u64, max_timestamp_ms: i64) -> [u8; 24] {
    let mut value = [0; 24];
    value[..16].copy_from_slice(&key16(index, append_time_ms));
    value[16..].copy_from_slice(&max_timestamp_ms.to_be_bytes());
    value
}

/// Decodes the largest record timestamp of a value, if it has one.
pub fn max_timestamp_ms(value: &[u8]) -> Option<i64> {
    u64_at(value, 16).map(u64::cast_signed)
}

/// Decodes a value into index and append time.
pub fn decode(value: &[u8]) -> Option<(u64, u64)> {
    Some((u64_at(value, 0)?, u64_at(value, 8)?))
}

/// A row of the index: position of a batch in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetRow {
    /// Raft group.
    pub group: u64,
    /// Offset of the batch's last record.
    pub last_offset: u64,
    /// Index of its entry.
    pub index: u64,
    /// Time at which the leader appended the batch, in ms since the epoch.
    pub append_time_ms: u64,
}

impl OffsetRow {
    /// Decodes a row; `None` if it is malformed.
    pub fn decode(key: &[u8], value: &[u8]) -> Option<Self> {
        let (index, append_time_ms) =
            decode(value).filter(|_| matches!((key.len(), value.len()), (16, 16 | 24)))?;
        Some(Self { group: u64_at(key, 0)?, last_offset: u64_at(key, 8)?, index, append_time_ms })
    }
}
