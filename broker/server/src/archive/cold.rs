//! The buckets from which this broker reads cold records. It finds them in the metadata, so it
//! reads them even without an archive in its settings.

use super::bucket::{self, Credentials};
use super::host::report_failure;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::watch;
use weir_archive::{Archive, ArchiveError, ColdLog, ColdReader};
use weir_core::archive::segments::Extent;
use weir_core::archive::uploads::ArchivedBatch;
use weir_core::machine::metadata::index::Metadata;
use weir_engine::Engine;
use weir_engine::cold::{ColdRecords, ColdStore, Selects};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::metrics::Metrics;

struct Buckets {
    reader: ColdReader,
    /// by URL
    opened: Mutex<HashMap<String, Archive>>,
    metadata: watch::Receiver<Arc<Metadata>>,
    metrics: Arc<Metrics>,
}

/// Lets the readers of an engine read cold records.
pub(super) fn connect(engine: &Engine) {
    let spawn = Arc::new(|request| drop(tokio::spawn(request)));
    engine.view.set_cold_store(Box::new(Buckets {
        reader: ColdReader::new(engine.budget.cold_reads.limit() as u64, spawn),
        opened: Mutex::default(),
        metadata: engine.view.metadata.subscribe(),
        metrics: engine.metrics.clone(),
    }));
}

impl Buckets {
    fn archive_of(&self, records: &ColdRecords) -> Result<Archive, Error> {
        let metadata = self.metadata.borrow().clone();
        let unknown = || Error::new(ErrorKind::NotRead, "the archive is not known here yet; retry");
        let url = &metadata.claim_to(records.segments.archive()).ok_or_else(unknown)?.url;

        let mut opened = self.opened.lock();
        if let Some(archive) = opened.get(url) {
            return Ok(archive.clone());
        }
        let archive = bucket::open_lazily(url, Credentials::Own, self.metrics.clone());
        opened.insert(url.clone(), archive.clone());
        Ok(archive)
    }

    /// Only the log has the bucket's own words, which may name its address and its account.
    fn refusal(&self, error: ArchiveError) -> Error {
        report_failure(&self.metrics, "read cold records", &error);
        if error.is_damage() {
            return Error::new(ErrorKind::DamagedData, format!("in the archive, {error}"));
        }
        Error::new(
            ErrorKind::NotRead,
            "the records are in the archive, which cannot be read; retry",
        )
    }
}

fn log_of<'a>(archive: &'a Archive, records: &'a ColdRecords) -> ColdLog<'a> {
    let ColdRecords { group, segments, from } = records;
    ColdLog { archive, group: *group, segments: segments.segments(), from: *from }
}

impl ColdStore for Buckets {
    fn read(
        &self,
        records: ColdRecords,
        bytes_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ArchivedBatch>, Error>> {
        Box::pin(async move {
            let archive = self.archive_of(&records)?;
            let read = self.reader.read(log_of(&archive, &records), bytes_max).await;
            read.map_err(|error| self.refusal(error))
        })
    }

    fn find_block<'a>(
        &'a self,
        records: ColdRecords,
        selects: Selects<'a>,
    ) -> BoxFuture<'a, Result<Option<Extent>, Error>> {
        Box::pin(async move {
            let archive = self.archive_of(&records)?;
            let found = self.reader.find_block(log_of(&archive, &records), selects).await;
            found.map_err(|error| self.refusal(error))
        })
    }

    fn offset_at(
        &self,
        records: ColdRecords,
        time_ms: u64,
    ) -> BoxFuture<'_, Result<Option<u64>, Error>> {
        Box::pin(async move {
            let archive = self.archive_of(&records)?;
            let found = self.reader.offset_at(log_of(&archive, &records), time_ms).await;
            found.map_err(|error| self.refusal(error))
        })
    }
}
