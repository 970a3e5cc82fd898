//! Decoding of batches for subscriptions that need single records. Decompressed records can be many
//! times larger than their batch, and larger again as values in memory. The memory is reserved from
//! one pool of the broker before a batch is decompressed. Long work runs on separate threads, a
//! few at a time, so that no subscription blocks the threads that all tasks share.
//!
//! Memory and work are estimated from the size of a batch, never from the number of records that it
//! declares.

use super::budget::Budget;
use super::pool::{Pool, Reservation};
use crate::runtime::blocking::finish_blocking;
use bytes::Bytes;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weir_records::{self as records, Record, Undecodable};

/// Default of [`Unpacker::inline_work_max`]. A step takes about 1 ns.
const INLINE_WORK_MAX: usize = 1_000_000;
/// Steps to compress or decompress a byte.
const BYTE_WORK: usize = 2;
/// Steps to decode a record or a header.
const RECORD_WORK: usize = 50;
/// Bytes of a batch that are read for its checksum in one step.
const CHECKSUM_BYTES: usize = 8;
/// Decoded records with more memory than this, in bytes, are freed on a separate thread.
const INLINE_FREED_MAX: usize = 1 << 20;
/// Memory of a header beside its value, in bytes.
const HEADER_BYTES: usize = 96;
/// Expected headers per record. A batch with more is decoded again with memory for the largest
/// possible number.
const HEADERS_A_RECORD: usize = 4;

/// Decodes batches within a memory budget.
#[derive(Clone)]
pub struct Unpacker {
    memory: Pool,
    checked: Pool,
    /// permits for long work
    turns: Arc<Semaphore>,
    /// work that can take more steps than this runs on a separate thread
    inline_work_max: usize,
}

/// Memory and work needed to decode a batch.
#[derive(Clone, Copy, Debug)]
pub struct Need {
    memory: usize,
    /// limits of headers and of decompressed bytes
    headers: u64,
    bytes: usize,
    /// steps of about 1 ns
    work: usize,
}

/// A record in a log.
#[derive(Clone, Debug)]
pub struct LogRecord {
    /// Offset in the partition.
    pub offset: u64,
    /// Time at which the leader appended it, in ms since the epoch.
    pub append_time_ms: u64,
    /// The record.
    pub record: Record,
}

/// The records of a batch and the memory they hold.
pub struct Unpacked {
    /// The records, or the decoding error.
    pub records: Result<Vec<Record>, String>,
    /// offset delta of each record of a compacted batch
    deltas: Option<Vec<u32>>,
    reservation: Reservation,
}

impl Unpacked {
    /// Distance of the offset of the record at `index` from the base offset.
    pub fn delta(&self, index: usize) -> Option<u64> {
        match &self.deltas {
            None => Some(index as u64),
            Some(deltas) => deltas.get(index).copied().map(u64::from),
        }
    }

    /// Index of the record with an offset delta. If compaction has removed it, the error is the
    /// index of the next record.
    pub fn index(&self, delta: u64) -> Result<usize, usize> {
        match &self.deltas {
            None => Ok(delta as usize),
            Some(deltas) => deltas.binary_search_by_key(&delta, |delta| u64::from(*delta)),
        }
    }

    /// Reserved bytes.
    pub fn bytes(&self) -> usize {
        self.reservation.amount()
    }

    /// Frees the records on this thread, so that their memory can be reserved again at once.
    pub fn free(mut self) {
        self.records = Ok(Vec::new());
        self.reservation.shrink_to(0);
    }
}

impl Drop for Unpacked {
    fn drop(&mut self) {
        if self.bytes() > INLINE_FREED_MAX
            && let Ok(runtime) = Handle::try_current()
        {
            let records = std::mem::replace(&mut self.records, Ok(Vec::new()));
            let reservation = self.reservation.split_off();
            // the memory is free before its reservation is
            runtime.spawn_blocking(move || drop((records, reservation)));
        }
    }
}

/// Decodes the records of a batch, and their offset deltas if it is compacted.
fn decode(batch: &Bytes, need: Need) -> Result<(Vec<Record>, Option<Vec<u32>>), Undecodable> {
    if !records::is_compacted(batch) {
        return Ok((records::decode_within(batch, need.bytes, need.headers)?, None));
    }
    let mut deltas = Vec::new();
    let records = records::decode_within_as(batch, need.bytes, need.headers, |delta, record| {
        deltas.push(delta as u32);
        record
    })?;
    Ok((records, Some(deltas)))
}

impl Need {
    /// Returns true if the reservation covers this need.
    pub fn fits(&self, reservation: &Reservation) -> bool {
        reservation.covers(self.memory)
    }
}

impl Unpacker {
    /// Creates the unpacker of a broker.
    pub fn new(budget: &Budget) -> Self {
        let turns = std::thread::available_parallelism().map_or(1, |n| (n.get() / 4).max(1));
        Self {
            memory: budget.decoded.clone(),
            checked: budget.checked.clone(),
            turns: Arc::new(Semaphore::new(turns)),
            inline_work_max: INLINE_WORK_MAX,
        }
    }

    /// Runs all work on separate threads, as on a slow machine.
    #[cfg(test)]
    pub(crate) fn slow() -> Self {
        Self { inline_work_max: 0, ..Self::new(&Budget::default()) }
    }

    /// Estimates memory and work for a batch with a usual number of headers.
    pub fn need(batch: &Bytes) -> Need {
        Self::need_with(batch, |records| records * HEADERS_A_RECORD + 1_000)
    }

    /// Estimates memory and work for a batch with any number of headers.
    fn need_max(batch: &Bytes) -> Need {
        Self::need_with(batch, |_| records::HEADERS_MAX as usize)
    }

    fn need_with(batch: &Bytes, headers_max: impl FnOnce(usize) -> usize) -> Need {
        let most = records::decoded_max(batch);
        let headers_max = headers_max(most.records);
        let (bytes, headers) = (most.decompression_bytes, most.headers.min(headers_max));
        let memory = bytes + most.records * size_of::<Record>() + headers * HEADER_BYTES;
        let work = batch.len() / CHECKSUM_BYTES
            + bytes * BYTE_WORK
            + (most.records + headers) * RECORD_WORK;
        Need { memory, headers: headers_max as u64, bytes, work }
    }

    /// Reserves memory if it is free now.
    pub fn try_reserve(&self, need: Need) -> Option<Reservation> {
        self.memory.try_take(need.memory)
    }

    /// Waits for memory. The caller must not hold any, otherwise two callers could block each
    /// other.
    pub async fn reserve(&self, need: Need) -> Reservation {
        self.memory.take(need.memory).await
    }

    /// Returns true if less is free than one batch may need, or if somebody waits.
    pub fn is_scarce(&self) -> bool {
        self.memory.free() < records::READ_BYTES_MAX || self.memory.is_wanted()
    }

    /// Decodes a batch within reserved memory. Returns the larger need of a batch with unusually
    /// many headers as the error.
    pub async fn unpack(
        &self,
        batch: &Bytes,
        need: Need,
        reservation: Reservation,
    ) -> Result<Unpacked, Need> {
        let decode = {
            let batch = batch.clone();
            move || decode(&batch, need)
        };
        let decoded = self.run(need.work, decode).await;
        match decoded {
            Ok((records, deltas)) => Ok(Unpacked { records: Ok(records), deltas, reservation }),
            Err(Undecodable::Headers) if need.headers < records::HEADERS_MAX => {
                Err(Self::need_max(batch))
            }
            Err(error) => {
                Ok(Unpacked { records: Err(error.to_string()), deltas: None, reservation })
            }
        }
    }

    /// Waits for memory, and decodes a batch. The caller must not hold any.
    pub async fn decode(&self, batch: &Bytes) -> Unpacked {
        let mut need = Self::need(batch);
        loop {
            match self.unpack(batch, need, self.reserve(need).await).await {
                Ok(unpacked) => return unpacked,
                Err(larger) => need = larger,
            }
        }
    }

    /// Runs work that decodes a batch; on a separate thread if that can take long.
    pub async fn run_decoding<T: Send + 'static>(
        &self,
        batch: &Bytes,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        self.run(Self::need_max(batch).work, work).await
    }

    /// Checks the records of a published batch. A long check waits for memory and runs on a
    /// separate thread. A short one needs less than 0.5 MiB, and a thread runs one at a time.
    pub async fn check(&self, batch: &Bytes) -> Result<records::Checked, String> {
        let bytes = records::decompression_bytes_max(batch);
        // passing over records takes a fraction of the time of decompressing them
        if bytes.max(batch.len() / 8) * BYTE_WORK <= self.inline_work_max {
            return records::check_records(batch);
        }
        let batch = batch.clone();
        self.in_memory_of_checks(bytes, move || records::check_records(&batch)).await
    }

    /// Compresses the records of a batch again.
    pub(crate) async fn repack(&self, batch: &Bytes) -> Result<Bytes, records::NotRepacked> {
        let bytes = 2 * records::repacked_bytes_max(batch);
        let batch = batch.clone();
        self.in_memory_of_checks(bytes, move || records::repack(&batch)).await
    }

    /// Returns true if the records of `sent` repeat those of `stored`.
    pub(crate) async fn is_repetition(
        &self,
        sent: Bytes,
        stored: Bytes,
        headers: records::HeaderRule,
    ) -> bool {
        let bytes = [&sent, &stored].into_iter().map(records::decompression_bytes_max).sum();
        let compare = move || records::is_repetition(&sent, &stored, headers);
        self.in_memory_of_checks(bytes, compare).await
    }

    /// Runs long work on a separate thread, once it has `bytes` of the memory for checks.
    async fn in_memory_of_checks<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let memory = if bytes > 0 { Some(self.checked.take(bytes).await) } else { None };
        // the work keeps the memory, because it continues if its caller is cancelled
        let work = move || {
            let _memory = memory;
            work()
        };
        self.at_length(work).await
    }

    /// Runs work that encodes or decompresses `bytes`; on a separate thread if that can take long.
    pub async fn run_encoding<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        self.run(bytes.saturating_mul(BYTE_WORK), work).await
    }

    async fn run<T: Send + 'static>(
        &self,
        steps: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if steps > self.inline_work_max { self.at_length(work).await } else { work() }
    }

    /// Runs long work on a separate thread once a permit is free.
    pub async fn at_length<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let turn = self.turn().await;
        // the work keeps the permit, because it continues if its caller is cancelled
        let work = move || {
            let _turn = turn;
            work()
        };
        finish_blocking(work).await
    }

    /// Waits for a permit for long work.
    pub async fn turn(&self) -> OwnedSemaphorePermit {
        self.turns.clone().acquire_owned().await.expect("never closed")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::time::Duration;
    use weir_records::{Compression, encode, of_encoded};

    fn with_headers(count: usize) -> Record {
        Record { headers: vec![(String::new(), None); count], ..Default::default() }
    }

    #[test]
    fn records_that_a_batch_only_declares_need_no_memory() {
        use Compression::*;
        for codec in [None, Gzip, Snappy, Lz4, Zstd] {
            let batch = of_encoded(b"x", codec, 1_000_000).unwrap();
            assert!(Unpacker::need(&batch).memory <= 1024, "{codec:?}");
            assert!(Unpacker::need_max(&batch).memory <= 1024, "{codec:?}");
        }
    }

    #[tokio::test]
    async fn a_batch_that_takes_long_to_decode_waits_for_its_turn() {
        let unpacker = Unpacker::new(&Budget::default());
        let turns = unpacker.turns.available_permits() as u32;
        let _others = unpacker.turns.clone().acquire_many_owned(turns).await.unwrap();
        for (records, waits) in [
            (vec![with_headers(3); 100], false),
            (vec![Record::default(); 100_000], true),
            (vec![with_headers(100_000)], true),
        ] {
            let batch = encode(&records, Compression::None, None).unwrap();
            let need = Unpacker::need_max(&batch);
            let permit = unpacker.reserve(need).await;
            let unpacked = unpacker.unpack(&batch, need, permit).now_or_never();
            assert_eq!(unpacked.is_none(), waits, "{} records", records.len());
        }
    }

    #[tokio::test]
    async fn long_checks_share_a_bounded_memory_for_which_no_other_check_waits() {
        let unpacker =
            Unpacker { turns: Arc::new(Semaphore::new(64)), ..Unpacker::new(&Budget::default()) };
        let batch = |bytes, codec| {
            let record = Record { value: Some(vec![0; bytes].into()), ..Default::default() };
            encode(&[record], codec, None).unwrap()
        };
        let passes = async |batch: &Bytes| {
            let checked = tokio::time::timeout(Duration::from_secs(60), unpacker.check(batch));
            checked.await.expect("it has its memory").unwrap();
        };
        let _subscriptions = unpacker.memory.try_take(usize::MAX).unwrap();
        let large = batch(2 << 20, Compression::Zstd);
        passes(&large).await;
        let all_but_1_mib = unpacker.checked.limit() - (1 << 20);
        let others = unpacker.checked.try_take(all_but_1_mib).expect("it was returned");
        let mut waiting = Box::pin(unpacker.check(&large));
        assert!((&mut waiting).now_or_never().is_none());
        assert!(unpacker.checked.is_wanted(), "it waits for the second MiB");
        passes(&batch(100 << 10, Compression::Zstd)).await;
        passes(&batch(8 << 20, Compression::None)).await;
        drop(others);
        waiting.await.unwrap();
    }

    #[tokio::test]
    async fn the_memory_of_a_large_batch_is_free_after_its_use() {
        let unpacker = Unpacker::new(&Budget::default());
        let batch = encode(&[with_headers(100_000)], Compression::None, None).unwrap();
        let need = Unpacker::need_max(&batch);
        let unpack = async || {
            let permit = unpacker.reserve(need).await;
            unpacker.unpack(&batch, need, permit).await.unwrap()
        };
        let unpacked = unpack().await;
        assert!(unpacked.bytes() > INLINE_FREED_MAX);
        unpacked.free();
        assert_eq!(unpacker.memory.free(), unpacker.memory.limit());
        drop(unpack().await);
        let all = unpacker.memory.take(usize::MAX);
        tokio::time::timeout(Duration::from_secs(60), all).await.expect("it is free");
    }
}
