//! What the engine needs of the archives from which it reads cold records.

use crate::error::Error;
use futures::future::BoxFuture;
use std::sync::Arc;
use weir_core::archive::segments::{Extent, SegmentList};
use weir_core::archive::uploads::ArchivedBatch;
use weir_core::ids::RaftGroupId;

/// The cold records of a partition, from an offset on.
pub struct ColdRecords {
    /// Raft group of the partition.
    pub group: RaftGroupId,
    /// The segments that have them.
    pub segments: Arc<SegmentList>,
    /// The offset, which is not before the start of the log.
    pub from: u64,
}

/// Selects extents. It must select every extent that has a selected part.
pub type Selects<'a> = &'a (dyn Fn(&Extent) -> bool + Send + Sync);

/// The archives of a cluster. Damage fails with `DamagedData`, and everything that may
/// pass with `NotRead`.
pub trait ColdStore: Send + Sync {
    /// Returns batches of the first block, up to `bytes_max` but at least one.
    fn read(
        &self,
        records: ColdRecords,
        bytes_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ArchivedBatch>, Error>>;

    /// Returns the first selected block. It may begin before the offset.
    fn find_block<'a>(
        &'a self,
        records: ColdRecords,
        selects: Selects<'a>,
    ) -> BoxFuture<'a, Result<Option<Extent>, Error>>;

    /// Returns the first offset that was appended at or after a time.
    fn offset_at(
        &self,
        records: ColdRecords,
        time_ms: u64,
    ) -> BoxFuture<'_, Result<Option<u64>, Error>>;
}
