//! Reads a whole object in ranges.

use crate::bucket::{Bucket, path_of};
use crate::failure::Failure;
use bytes::{Buf as _, Bytes};
use object_store::ObjectMeta;
use std::io;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// Size of the ranges in which an object is read. A failed request repeats only its range.
const RANGE_BYTES: u64 = 4 << 20;

/// One version of an object, for a thread outside of the runtime. It reads one range ahead.
pub struct Download {
    runtime: Handle,
    bucket: Bucket,
    version: ObjectMeta,
    range: Bytes,
    next: Option<JoinHandle<Result<Bytes, Failure>>>,
    requested: u64,
}

impl Download {
    pub fn begin(runtime: &Handle, bucket: Bucket, key: &str) -> anyhow::Result<Self> {
        let version = runtime.block_on(bucket.head(&path_of(key)?))?;

        let runtime = runtime.clone();
        let mut download =
            Self { runtime, bucket, version, range: Bytes::new(), next: None, requested: 0 };
        download.request_next();
        Ok(download)
    }

    fn request_next(&mut self) {
        let range = self.requested..self.version.size.min(self.requested + RANGE_BYTES);
        self.requested = range.end;
        if range.is_empty() {
            return;
        }

        let bucket = self.bucket.clone();
        let version = self.version.clone();
        let read = async move { bucket.read_range(&version, range).await };
        self.next = Some(self.runtime.spawn(read));
    }
}

impl io::Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.range.is_empty()
            && let Some(next) = self.next.take()
        {
            self.range = self.runtime.block_on(next)?.map_err(io::Error::other)?;
            self.request_next();
        }
        let bytes = buffer.len().min(self.range.len());
        self.range.copy_to_slice(&mut buffer[..bytes]);
        Ok(bytes)
    }
}

impl Drop for Download {
    /// Ends the request that reads ahead, which could otherwise be retried for minutes.
    fn drop(&mut self) {
        if let Some(next) = &self.next {
            next.abort();
        }
    }
}
