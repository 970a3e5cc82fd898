//! Writes a backup, whose size is not known in advance, as an object in parts.

use crate::bucket::{Bucket, path_of};
use crate::failure::Failure;
use crate::retry;
use crate::url::Cloud;
use bytes::Bytes;
use object_store::multipart::PartId;
use object_store::path::Path;
use object_store::{MultipartId, PutPayload};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::task::JoinSet;

/// Smallest size of the parts of an upload. One is collected while [`UPLOADING_MAX`] are sent.
const PART_BYTES_MIN: usize = 16 << 20;
/// With parts of this size, an object stays below 5 TiB, which is the limit of many stores.
const PART_BYTES_MAX: usize = 512 << 20;
const UPLOADING_MAX: usize = 2;
/// The limit of the parts of an object in S3 and GCS. Azure's is higher.
const PARTS_MAX: usize = 10_000;
pub const OBJECT_BYTES_MAX: u64 = (PARTS_MAX * PART_BYTES_MAX) as u64;
/// Time for one attempt to complete an upload. S3 may need minutes to join the parts.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Time for which a failed or interrupted backup tries to delete its parts.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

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
    bucket: Bucket,
    path: Path,
    id: MultipartId,
    part: Vec<Bytes>,
    part_bytes: usize,
    full_part_bytes: usize,
    uploading: JoinSet<Result<(usize, PartId), Failure>>,
    /// by their numbers
    uploaded: BTreeMap<usize, PartId>,
}

impl Upload {
    /// Fails if the bucket is missing or may not be written.
    pub async fn begin(bucket: Bucket, key: &str) -> anyhow::Result<Self> {
        let path = path_of(key)?;
        let create = || async {
            let id = bucket.uploads.create_multipart(&path).await?;
            // Azure has no request that begins an upload, so a block of one byte tests the address
            // and the rights. The block is never committed, and an existing blob stays as it is.
            if bucket.retries.cloud == Some(Cloud::Azure) {
                bucket.uploads.put_part(&path, &id, 0, PutPayload::from_static(&[0])).await?;
            }
            Ok(id)
        };
        let id = bucket.retries.repeat(retry::timeout_for(0), create).await?;

        Ok(Self {
            bucket,
            path,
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

        let bucket = self.bucket.clone();
        let path = self.path.clone();
        let id = self.id.clone();
        let payload = PutPayload::from_iter(self.part.drain(..));
        let timeout = retry::timeout_for(std::mem::take(&mut self.part_bytes) as u64);
        self.uploading.spawn(async move {
            let put = || bucket.uploads.put_part(&path, &id, number, payload.clone());
            Ok((number, bucket.retries.repeat(timeout, put).await?))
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

        let Bucket { uploads, retries, .. } = &self.bucket;
        let parts = Vec::from_iter(self.uploaded.values().cloned());
        let complete = || uploads.complete_multipart(&self.path, &self.id, parts.clone());
        retries.repeat(COMPLETION_TIMEOUT, complete).await.map(drop).map_err(io::Error::other)
    }

    /// Deletes the parts. If that fails, a lifecycle rule of the bucket has to. Azure has no such
    /// request, and deletes the parts after a week.
    pub async fn abort(&mut self) {
        self.uploading.shutdown().await;
        let abort = self.bucket.uploads.abort_multipart(&self.path, &self.id);
        let _ = tokio::time::timeout(ABORT_TIMEOUT, abort).await;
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
