//! Reads of cold records, which have left the disks for the archive. The server provides the bucket.

pub use super::cold_store::{ColdRecords, ColdStore, Selects};

use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::runtime::clock;
use crate::runtime::view::PartitionReader;
use futures::StreamExt as _;
use std::time::Duration;
use weir_core::archive::segments::Extent;
use weir_core::node::Node;
use weir_core::node::tiering::ColdStart;
use weir_core::replica::tail::LogBatch;

/// Time after which a reader is told to retry. The request continues, so a retry finds its block.
const PATIENCE: Duration = Duration::from_secs(5);
/// Time between two searches for the positions of new subscriptions.
const STARTS_INTERVAL: Duration = Duration::from_millis(250);
/// Positions that are searched at the same time.
const PARALLEL_STARTS_MAX: usize = 8;

async fn patiently<T>(request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let text = "the records are in the archive, whose bucket has not answered yet; retry";
    let outcome = tokio::time::timeout(PATIENCE, request).await;
    outcome.unwrap_or_else(|_| Err(Error::new(ErrorKind::NotRead, text)))
}

impl PartitionReader {
    /// Returns true if the first kept record from `offset` on must be read from the archive.
    pub fn is_cold(&self, offset: u64) -> bool {
        offset < self.tail.local_start() && self.tail.cold_at(offset).is_some()
    }

    /// Offset of the first kept record that is not cold.
    pub(crate) fn warm_start(&self) -> u64 {
        let start = self.tail.start_offset();
        if self.is_cold(start) { self.tail.local_start() } else { start }
    }

    fn cold_records(&self, offset: u64) -> Option<ColdRecords> {
        let (from, segments) = self.tail.cold_at(offset)?;
        Some(ColdRecords { group: self.group, segments, from })
    }

    fn cold_store(&self) -> Result<&dyn ColdStore, Error> {
        let text = "the records are in an archive, which this program does not read";
        let store = self.shared.cold.get().ok_or_else(|| Error::new(ErrorKind::NotRead, text))?;
        Ok(&**store)
    }

    /// Reads at least one batch, if the first kept record from `offset` on is cold.
    pub(crate) async fn read_cold(
        &self,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Option<Vec<LogBatch>>, Error> {
        let Some(records) = self.cold_records(offset) else { return Ok(None) };
        let batches = patiently(self.cold_store()?.read(records, bytes_max)).await?;
        Ok(Some(batches.into_iter().map(|batch| batch.seen_with(self.isolation)).collect()))
    }

    /// Waits until a read at `offset` is unlikely to wait for the bucket. A reader does so before it
    /// reserves memory, so that a slow bucket does not keep that from others.
    pub(crate) async fn preload(&self, offset: u64) -> Result<(), Error> {
        if self.is_cold(offset) {
            Box::pin(self.read_cold(offset, 0)).await?;
        }
        Ok(())
    }

    /// Returns the first selected block from `offset` on, if that offset is cold. The block may also
    /// be one that the disk has.
    pub(crate) async fn find_cold_block(
        &self,
        offset: u64,
        selects: Selects<'_>,
    ) -> Result<Option<Extent>, Error> {
        let Some(records) = self.cold_records(offset) else { return Ok(None) };
        patiently(self.cold_store()?.find_block(records, selects)).await
    }

    /// Offset of the first kept record appended at or after `time_ms`, or the stable offset.
    pub async fn offset_at(&self, time_ms: u64) -> Result<u64, Error> {
        loop {
            let end = self.tail.stable_offset();
            let local_start = self.tail.local_start();

            // The bucket is asked only if the record may be cold.
            let may_have = |at: Extent| at.start < local_start && at.last_time_ms >= time_ms;
            let mut found = None;
            if let Some(records) = self.cold_records(0)
                && records.segments.segments().iter().any(|segment| may_have(segment.extent))
                && Box::pin(self.append_time_ms(local_start)).await.is_none_or(|ms| ms >= time_ms)
            {
                found = Box::pin(patiently(self.cold_store()?.offset_at(records, time_ms))).await?;
            }
            if found.is_none() {
                found = self.tail.offset_at(&*self.store, self.group, time_ms)?;
                if self.is_cold(local_start) {
                    continue; // the record may have left the disk meanwhile
                }
            }

            // deleted records stay in the store until a checkpoint passes them
            let start = self.tail.start_offset();
            return Ok(found.map_or(end, |offset| offset.max(start).min(end)));
        }
    }

    /// Estimates the size of the cold records.
    pub(crate) fn cold_bytes(&self) -> u64 {
        let Some(ColdRecords { segments, from, .. }) = self.cold_records(0) else { return 0 };
        let end = self.tail.local_start();
        segments.segments().iter().map(|segment| segment.extent.bytes_within(from..end)).sum()
    }

    /// Estimates the append time of a cold record from the bounds of its segment.
    pub(crate) fn cold_time_ms(&self, offset: u64) -> Option<u64> {
        let ColdRecords { segments, from, .. } = self.cold_records(offset)?;
        let extent = segments.segments().iter().map(|at| at.extent).find(|at| at.end > from)?;

        let ms = u128::from(extent.last_time_ms.saturating_sub(extent.first_time_ms));
        let before = u128::from(from.saturating_sub(extent.start));
        Some(extent.first_time_ms + (ms * before / u128::from(extent.end - extent.start)) as u64)
    }
}

/// Finds the positions of subscriptions that begin at a time whose records are cold. Never returns.
pub async fn find_starts(engine: &Engine) {
    let mut metadata = engine.view.metadata.subscribe();
    if metadata.wait_for(|metadata| metadata.archive().is_some()).await.is_err() {
        return std::future::pending().await;
    }

    let find = |start: ColdStart| async move {
        let Some(partition) = engine.view.partition(start.group) else { return };
        // After a failure, the core names this start again.
        if let Ok(offset) = partition.offset_at(start.time_ms).await {
            let set = move |node: &mut Node| node.set_cold_start(start, offset);
            let _ = engine.driver.update_group(start.group, set).await;
        }
    };
    loop {
        clock::pause(STARTS_INTERVAL).await;
        let starts = engine.driver.update_shards(Node::cold_starts).await.unwrap_or_default();
        let starts = futures::stream::iter(starts.concat());
        starts.for_each_concurrent(PARALLEL_STARTS_MAX, find).await;
    }
}
