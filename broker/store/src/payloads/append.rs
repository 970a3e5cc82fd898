//! Appends payloads to a file, and syncs it.

use super::Payloads;
use crate::keys::payloads::{Place, Reference};
use crate::open_files::{appenders_max, files_limit};
use parking_lot::{Mutex, MutexGuard};
use std::fs::File;
use std::io::{self, IoSlice, Write as _};
use std::sync::atomic::{AtomicUsize, Ordering};

/// A payload to write.
pub(crate) struct Payload<'a> {
    pub(crate) group: u64,
    pub(crate) index: u64,
    pub(crate) data: &'a [u8],
    pub(crate) checksum: u32,
}

struct Current {
    number: u64,
    file: File,
    bytes: u64,
}

/// Writes one file after the other. It never continues a file that it has not created, or one with
/// a failed write, so only the end of a file can be torn.
#[derive(Default)]
pub(crate) struct Appender(Option<Current>);

impl Appender {
    /// Writes and syncs payloads. Their records count as live.
    pub(crate) fn append(
        &mut self,
        to: &Payloads,
        payloads: &[Payload<'_>],
    ) -> io::Result<Vec<Reference>> {
        let mut current = match self.0.take() {
            Some(current) if current.bytes < to.file_bytes => current,
            _ => create(to)?,
        };
        let start = current.bytes;
        let mut references = Vec::with_capacity(payloads.len());
        for &Payload { group, index, data, checksum } in payloads {
            let length = u32::try_from(data.len()).map_err(io::Error::other)?;
            let place = Place { file: current.number, position: current.bytes, length, checksum };
            current.bytes += place.record_bytes();
            references.push(Reference { group, index, place });
        }
        let headers = Vec::from_iter(references.iter().map(Reference::header));
        let records = headers.iter().zip(payloads);
        let parts = records.flat_map(|(header, payload)| [&header[..], payload.data]);
        write_all(&mut current.file, &mut Vec::from_iter(parts.map(IoSlice::new)))?;
        current.file.sync_data()?;
        to.appended_bytes.fetch_add(current.bytes - start, Ordering::Relaxed);
        let mut usage = to.usage.lock();
        usage.add_bytes(current.number, current.bytes - start);
        usage.add_live(current.number, current.bytes - start);
        self.0 = Some(current);
        Ok(references)
    }

    /// Appends no more to a file.
    pub(crate) fn seal(&mut self, file: u64) {
        self.0.take_if(|current| current.number == file);
    }
}

/// The appenders of the threads that write rounds.
pub(crate) struct Appenders {
    all: Vec<Mutex<Appender>>,
    /// Spreads the writers that find no idle appender.
    waits: AtomicUsize,
}

impl Default for Appenders {
    fn default() -> Self {
        let all = (0..appenders_max(files_limit())).map(|_| Mutex::default()).collect();
        Self { all, waits: AtomicUsize::new(0) }
    }
}

impl Appenders {
    /// Takes the first idle appender, so that only writers which overlap begin further files.
    pub(crate) fn take(&self) -> MutexGuard<'_, Appender> {
        self.all.iter().find_map(Mutex::try_lock).unwrap_or_else(|| {
            self.all[self.waits.fetch_add(1, Ordering::Relaxed) % self.all.len()].lock()
        })
    }

    /// Appends no more to the files that are due. Each is judged after its present writer is done.
    pub(crate) fn seal(&self, is_due: impl Fn(u64) -> bool) {
        for appender in &self.all {
            appender.lock().0.take_if(|current| is_due(current.number));
        }
    }
}

/// Creates the next file, with a name that survives a power loss.
fn create(to: &Payloads) -> io::Result<Current> {
    let number = to.next_file.fetch_add(1, Ordering::Relaxed);
    let file = File::create_new(to.path(number))?;
    to.usage.lock().add_bytes(number, 0); // so that it is deleted if its first write fails
    File::open(&to.folder)?.sync_all()?;
    Ok(Current { number, file, bytes: 0 })
}

fn write_all(file: &mut File, mut parts: &mut [IoSlice<'_>]) -> io::Result<()> {
    while !parts.is_empty() {
        match file.write_vectored(parts) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => IoSlice::advance_slices(&mut parts, written),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
