//! Writes and reads objects in S3.

mod failure;
mod retry;
mod settings;

pub use failure::{Failure, FailureKind};

use bytes::{Buf as _, Bytes};
use object_store::aws::AmazonS3;
use object_store::multipart::{MultipartStore as _, PartId};
use object_store::path::Path;
use object_store::{
    GetOptions, MultipartId, ObjectMeta, ObjectStore as _, ObjectStoreExt as _, PutPayload,
};
use retry::Retries;
use settings::Settings;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, JoinSet};

/// Smallest size of the parts of an upload. One is collected while [`UPLOADING_MAX`] are sent.
const PART_BYTES_MIN: usize = 16 << 20;
/// With parts of this size, an object stays below 5 TiB, which is the limit of many stores.
const PART_BYTES_MAX: usize = 512 << 20;
const UPLOADING_MAX: usize = 2;
/// S3's limit of the parts of an object.
const PARTS_MAX: usize = 10_000;
pub const OBJECT_BYTES_MAX: u64 = (PARTS_MAX * PART_BYTES_MAX) as u64;
/// Size of the ranges in which an object is read. A failed request repeats only its range.
const RANGE_BYTES: u64 = 4 << 20;
/// Time for one attempt to complete an upload. S3 may need minutes to join the parts.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Time for which a failed or interrupted backup tries to delete its parts.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

struct Object {
    store: AmazonS3,
    path: Path,
    retries: Retries,
}

impl Object {
    fn open(bucket: &str, key: &str) -> anyhow::Result<Arc<Self>> {
        let _ = rustls::crypto::ring::default_provider().install_default(); // fails after the first time
        let Settings { builder, attempts_max } = Settings::of(std::env::vars_os())?;
        let store = builder.with_bucket_name(bucket).build().map_err(Failure::from)?;
        let path = Path::parse(key)?;
        Ok(Arc::new(Self { store, path, retries: Retries { attempts_max } }))
    }
}

/// Returns a size of parts that leaves room for logs that grow by half while they are copied.
fn part_bytes_for(expected_bytes: u64) -> anyhow::Result<usize> {
    let needed = expected_bytes.div_ceil(PARTS_MAX as u64) as usize;
    anyhow::ensure!(
        needed <= PART_BYTES_MAX,
        "the topics have {} GiB, and an object takes {}; divide the backup with --topic",
        expected_bytes >> 30,
        OBJECT_BYTES_MAX >> 30
    );
    Ok((needed + needed / 2).clamp(PART_BYTES_MIN, PART_BYTES_MAX))
}

/// An object that appears once it is finished.
pub struct Upload {
    object: Arc<Object>,
    id: MultipartId,
    part: Vec<Bytes>,
    part_bytes: usize,
    full_part_bytes: usize,
    uploading: JoinSet<Result<(usize, PartId), Failure>>,
    /// by their numbers
    uploaded: BTreeMap<usize, PartId>,
}

impl Upload {
    pub async fn begin(bucket: &str, key: &str) -> anyhow::Result<Self> {
        let object = Object::open(bucket, key)?;
        let create = || object.store.create_multipart(&object.path);
        let id = object.retries.repeat(retry::timeout_for(0), create).await?;

        Ok(Self {
            object,
            id,
            part: Vec::new(),
            part_bytes: 0,
            full_part_bytes: PART_BYTES_MIN,
            uploading: JoinSet::new(),
            uploaded: BTreeMap::new(),
        })
    }

    /// Chooses the size of the parts. It must precede [`Self::append`].
    pub fn expect_bytes(&mut self, bytes: u64) -> anyhow::Result<()> {
        self.full_part_bytes = part_bytes_for(bytes)?;
        Ok(())
    }

    pub async fn append(&mut self, mut bytes: Bytes) -> io::Result<()> {
        // Some stores require that all parts but the last have the same size.
        while !bytes.is_empty() {
            if self.part_bytes == self.full_part_bytes {
                self.send_part().await?;
            }
            let piece = bytes.split_to(bytes.len().min(self.full_part_bytes - self.part_bytes));
            self.part_bytes += piece.len();
            self.part.push(piece);
        }
        Ok(())
    }

    async fn send_part(&mut self) -> io::Result<()> {
        let number = self.uploaded.len() + self.uploading.len();
        if number == PARTS_MAX {
            let gib = (PARTS_MAX * self.full_part_bytes) >> 30;
            return Err(io::Error::other(format!(
                "the backup has more than {gib} GiB; divide it with --topic, \
                 or pipe it into an upload tool"
            )));
        }
        self.wait_for(UPLOADING_MAX - 1).await?;

        let object = self.object.clone();
        let id = self.id.clone();
        let payload = PutPayload::from_iter(self.part.drain(..));
        let timeout = retry::timeout_for(std::mem::take(&mut self.part_bytes) as u64);
        self.uploading.spawn(async move {
            let put = || object.store.put_part(&object.path, &id, number, payload.clone());
            Ok((number, object.retries.repeat(timeout, put).await?))
        });
        Ok(())
    }

    async fn wait_for(&mut self, uploading_max: usize) -> io::Result<()> {
        while self.uploading.len() > uploading_max {
            let sent = self.uploading.join_next().await.expect("it is not empty")?;
            let (number, part) = sent.map_err(io::Error::other)?;
            self.uploaded.insert(number, part);
        }
        Ok(())
    }

    pub async fn finish(&mut self) -> io::Result<()> {
        self.send_part().await?;
        self.wait_for(0).await?;

        let Object { store, path, retries } = &*self.object;
        let parts = Vec::from_iter(self.uploaded.values().cloned());
        let complete = || store.complete_multipart(path, &self.id, parts.clone());
        retries.repeat(COMPLETION_TIMEOUT, complete).await.map(drop).map_err(io::Error::other)
    }

    /// Deletes the parts. If that fails, a lifecycle rule of the bucket has to.
    pub async fn abort(&mut self) {
        self.uploading.shutdown().await;
        let abort = self.object.store.abort_multipart(&self.object.path, &self.id);
        let _ = tokio::time::timeout(ABORT_TIMEOUT, abort).await;
    }
}

/// One version of an object, for a thread outside of the runtime. It reads one range ahead.
pub struct Download {
    runtime: Handle,
    object: Arc<Object>,
    version: ObjectMeta,
    range: Bytes,
    next: Option<JoinHandle<Result<Bytes, Failure>>>,
    requested: u64,
}

impl Download {
    pub fn begin(runtime: &Handle, bucket: &str, key: &str) -> anyhow::Result<Self> {
        let object = Object::open(bucket, key)?;
        let head = object.retries.repeat(retry::timeout_for(0), || object.store.head(&object.path));
        let version = runtime.block_on(head)?;

        let runtime = runtime.clone();
        let mut download =
            Self { runtime, object, version, range: Bytes::new(), next: None, requested: 0 };
        download.request_next();
        Ok(download)
    }

    fn request_next(&mut self) {
        let range = self.requested..self.version.size.min(self.requested + RANGE_BYTES);
        self.requested = range.end;
        if range.is_empty() {
            return;
        }

        let object = self.object.clone();
        let timeout = retry::timeout_for(range.end - range.start);
        let if_match = self.version.e_tag.clone();
        let options = GetOptions { range: Some(range.into()), if_match, ..Default::default() };
        self.next = Some(self.runtime.spawn(async move {
            let get = || async {
                object.store.get_opts(&object.path, options.clone()).await?.bytes().await
            };
            object.retries.repeat(timeout, get).await
        }));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_fits_into_its_parts_or_is_refused_before_the_upload() {
        assert_eq!(part_bytes_for(100 << 30).unwrap(), PART_BYTES_MIN);
        for gib in [0, 157, 1_000, 5_000] {
            assert!((part_bytes_for(gib << 30).unwrap() * PARTS_MAX) as u64 >= gib << 30);
        }
        assert!(part_bytes_for(5_001 << 30).unwrap_err().to_string().contains("--topic"));
    }
}
