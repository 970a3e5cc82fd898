//! Objects in S3. Credentials, region and endpoint come from the variables that AWS's tools read.

use bytes::{Buf as _, Bytes};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::{
    GetOptions, MultipartUpload, ObjectMeta, ObjectStore as _, ObjectStoreExt as _,
};
use std::io;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, JoinSet};

/// Size of the parts of an upload. One is collected while [`UPLOADING_MAX`] are sent.
const PART_BYTES: usize = 16 << 20;
const UPLOADING_MAX: usize = 2;
/// S3's limit of the parts of an object.
const PARTS_MAX: usize = 10_000;
/// Size of the ranges in which an object is read. A failed request repeats only its range.
const RANGE_BYTES: u64 = 4 << 20;

fn open(bucket: &str, key: &str) -> anyhow::Result<(AmazonS3, Path)> {
    let _ = rustls::crypto::ring::default_provider().install_default(); // fails after the first time
    let is_plain = |name| std::env::var(name).is_ok_and(|url| url.starts_with("http://"));
    let allows_http =
        ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"].into_iter().any(is_plain);
    let store = AmazonS3Builder::from_env().with_bucket_name(bucket).with_allow_http(allows_http);
    Ok((store.build()?, Path::parse(key)?))
}

/// An object that appears once it is finished.
pub(crate) struct Upload {
    upload: Box<dyn MultipartUpload>,
    part: Vec<Bytes>,
    part_bytes: usize,
    parts: usize,
    uploading: JoinSet<object_store::Result<()>>,
}

impl Upload {
    pub(crate) async fn begin(bucket: &str, key: &str) -> anyhow::Result<Self> {
        let (store, path) = open(bucket, key)?;
        let upload = store.put_multipart(&path).await?;
        Ok(Self { upload, part: Vec::new(), part_bytes: 0, parts: 0, uploading: JoinSet::new() })
    }

    pub(crate) async fn append(&mut self, mut bytes: Bytes) -> io::Result<()> {
        // Some stores require that all parts but the last have the same size.
        while !bytes.is_empty() {
            if self.part_bytes == PART_BYTES {
                self.send_part().await?;
            }
            let piece = bytes.split_to(bytes.len().min(PART_BYTES - self.part_bytes));
            self.part_bytes += piece.len();
            self.part.push(piece);
        }
        Ok(())
    }

    async fn send_part(&mut self) -> io::Result<()> {
        if self.parts == PARTS_MAX {
            let gib = (PARTS_MAX * PART_BYTES) >> 30;
            return Err(io::Error::other(format!(
                "the backup has more than {gib} GiB; divide it with --topic, \
                 or pipe it into an upload tool"
            )));
        }
        self.wait_for(UPLOADING_MAX - 1).await?;
        self.uploading.spawn(self.upload.put_part(self.part.drain(..).collect()));
        self.parts += 1;
        self.part_bytes = 0;
        Ok(())
    }

    async fn wait_for(&mut self, uploading_max: usize) -> io::Result<()> {
        while self.uploading.len() > uploading_max {
            self.uploading.join_next().await.expect("it is not empty")??;
        }
        Ok(())
    }

    pub(crate) async fn finish(&mut self) -> io::Result<()> {
        self.send_part().await?;
        self.wait_for(0).await?;
        self.upload.complete().await?;
        Ok(())
    }

    /// Deletes the parts. If that fails, a lifecycle rule of the bucket has to.
    pub(crate) async fn abort(&mut self) {
        self.uploading.shutdown().await;
        let _ = self.upload.abort().await;
    }
}

/// One version of an object, for a thread outside of the runtime. It reads one range ahead.
pub(crate) struct Download {
    runtime: Handle,
    store: Arc<AmazonS3>,
    object: ObjectMeta,
    range: Bytes,
    next: Option<JoinHandle<object_store::Result<Bytes>>>,
    requested: u64,
}

impl Download {
    pub(crate) fn begin(runtime: &Handle, bucket: &str, key: &str) -> anyhow::Result<Self> {
        let (store, path) = open(bucket, key)?;
        let object = runtime.block_on(store.head(&path))?;
        let runtime = runtime.clone();
        let store = Arc::new(store);
        let mut this =
            Self { runtime, store, object, range: Bytes::new(), next: None, requested: 0 };
        this.request_next();
        Ok(this)
    }

    fn request_next(&mut self) {
        let range = self.requested..self.object.size.min(self.requested + RANGE_BYTES);
        self.requested = range.end;
        if range.is_empty() {
            return;
        }
        let store = self.store.clone();
        let path = self.object.location.clone();
        let if_match = self.object.e_tag.clone();
        let options = GetOptions { range: Some(range.into()), if_match, ..Default::default() };
        let get = async move { store.get_opts(&path, options).await?.bytes().await };
        self.next = Some(self.runtime.spawn(get));
    }
}

impl io::Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.range.is_empty()
            && let Some(next) = self.next.take()
        {
            self.range = self.runtime.block_on(next)??;
            self.request_next();
        }
        let bytes = buffer.len().min(self.range.len());
        self.range.copy_to_slice(&mut buffer[..bytes]);
        Ok(bytes)
    }
}
