//! Reads the record timestamps of batches from the index of offsets.

use super::{OFFSETS, RocksStore};
use crate::keys::offsets::{self, OffsetRow};
use rocksdb::ReadOptions;
use weir_core::batch::max_timestamp_ms;
use weir_core::ids::RaftGroupId;
use weir_core::storage::{BatchTime, Store as _, StoreError};

impl RocksStore {
    pub(super) fn read_batch_times(
        &self,
        group: RaftGroupId,
        offset: u64,
        count: usize,
    ) -> Result<Vec<BatchTime>, StoreError> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_iterate_upper_bound(offsets::key(group.0, u64::MAX).to_vec());
        let mut rows = self.db.raw_iterator_cf_opt(self.family(OFFSETS), options);
        rows.seek(offsets::key(group.0, offset));
        let mut times = Vec::new();
        while let Some((key, value)) = rows.item().filter(|_| times.len() < count) {
            let malformed = || self.corrupt("a row of offsets is malformed");
            let OffsetRow { last_offset, index, .. } =
                OffsetRow::decode(key, value).ok_or_else(malformed)?;
            let max_timestamp_ms = match offsets::max_timestamp_ms(value) {
                Some(timestamp) => timestamp,
                None => max_timestamp_ms(&self.entries(group, index, index + 1, 0)?[0].data),
            };
            times.push(BatchTime { end_offset: last_offset + 1, max_timestamp_ms });
            rows.next();
        }
        rows.status().map_err(|e| self.failed(e))?;
        Ok(times)
    }
}
