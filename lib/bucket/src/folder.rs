//! A folder of small immutable objects, in a bucket or in the file system.

use crate::bucket::Client;
use crate::failure::{Failure, FailureKind};
use crate::retry::{Retries, transfer_time};
use crate::upload::OBJECT_BYTES_MAX;
use crate::url::Url;
use anyhow::Context as _;
use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    GetOptions, GetResultPayload, ObjectStore, ObjectStoreExt as _, PutMode, PutPayload,
};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Largest transfer that has to fit into the time for a response.
const SMALL_BYTES_MAX: u64 = 64 << 10;

/// The objects below one URL. Clones share connections. Keys are relative, such as "points/17".
#[derive(Clone)]
pub struct Folder {
    objects: Arc<dyn ObjectStore>,
    root: Path,
    retries: Retries,
}

impl Client {
    /// Checks the URL and the settings of its cloud. It makes no request, and creates nothing.
    pub fn folder(&self, url: &Url) -> anyhow::Result<Folder> {
        let unusable = || format!("cannot use {url} as a folder");
        match url {
            Url::Object(url) => {
                let root = Path::parse(&url.key).ok().with_context(|| {
                    format!("{}; remove empty parts, dots and control characters", unusable())
                })?;
                let bucket = self.bucket(url)?;
                Ok(Folder { objects: bucket.objects, root, retries: bucket.retries })
            }
            Url::File(path) => {
                let path = PathBuf::from_iter(path.components());
                let root = Path::from_absolute_path(path).with_context(unusable)?;
                // Empty directories stay. The library's cleanup would fail a concurrent creation
                // that has just made its directory, and would not stop at the folder's root.
                let files = LocalFileSystem::new().with_fsync(true);
                Ok(Folder { objects: Arc::new(files), root, retries: Retries::for_files() })
            }
        }
    }
}

impl Folder {
    /// Limits the time for which a request is repeated, and for which it waits for a response. A
    /// large transfer also has the time that its size needs.
    pub fn with_patience(mut self, patience: Duration) -> Self {
        self.retries.patience = Some(patience);
        self
    }

    /// Creates an object unless the key is taken. Returns true if the object now has exactly these
    /// bytes, whoever wrote them, and false if it has others.
    pub async fn create(&self, key: &str, parts: Vec<Bytes>) -> Result<bool, Failure> {
        let path = self.object_path(key)?;
        let payload = PutPayload::from_iter(parts);

        let create = |timeout| self.create_once(&path, &payload, timeout);
        self.retries.repeat_steps(create).await.map_err(|failure| self.locate(failure, &path))
    }

    /// Reads an object or a range of it, or returns `None` if the object is missing. A range is cut
    /// at the object's end, so it may have no bytes.
    pub async fn get(
        &self,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<Option<Bytes>, Failure> {
        let path = self.object_path(key)?;
        // Stores refuse an empty range, and an end that overflows their integers.
        let range = range.map(|range| range.start..range.end.min(OBJECT_BYTES_MAX));
        let is_empty = range.as_ref().is_some_and(Range::is_empty);
        let range = if is_empty { Some(0..1) } else { range };

        let get = |timeout| self.get_once(&path, range.clone(), timeout);
        let found = unless_missing(self.retries.repeat_steps(get).await);
        let found = found.map_err(|failure| self.locate(failure, &path))?;
        Ok(found.map(|bytes| if is_empty { Bytes::new() } else { bytes }))
    }

    /// Returns the keys and sizes of all objects below the folder `prefix`, sorted by key. The keys
    /// begin with the prefix, so they suit [`Self::get`].
    pub async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, Failure> {
        self.list_from(prefix, None).await
    }

    /// As [`Self::list`]. The store may leave out the keys up to `after`.
    pub async fn list_from(
        &self,
        prefix: &str,
        after: Option<&str>,
    ) -> Result<Vec<(String, u64)>, Failure> {
        let path = self.path(prefix)?;
        let after = after.map(|key| self.object_path(key)).transpose()?;
        let objects = || match &after {
            Some(after) => self.objects.list_with_offset(Some(&path), after),
            None => self.objects.list(Some(&path)),
        };
        let list = |timeout| self.collect(objects(), timeout);
        let objects = self.retries.repeat_steps(list).await;
        let objects = objects.map_err(|failure| self.locate(failure, &path))?;

        let mut listed = Vec::new();
        // The clouds' consoles mark a folder with an empty object of the folder's name.
        for object in objects.iter().filter(|object| object.location != path) {
            if let Some(parts) = object.location.prefix_match(&self.root) {
                listed.push((Path::from_iter(parts).into(), object.size));
            }
        }
        listed.sort_unstable();
        Ok(listed)
    }

    /// Deletes an object. A missing object is no failure.
    pub async fn delete(&self, key: &str) -> Result<(), Failure> {
        let path = self.object_path(key)?;

        let delete = |timeout| self.retries.attempt(timeout, self.objects.delete(&path));
        let deleted = unless_missing(self.retries.repeat_steps(delete).await);
        deleted.map(drop).map_err(|failure| self.locate(failure, &path))
    }

    async fn create_once(
        &self,
        path: &Path,
        payload: &PutPayload,
        timeout: Duration,
    ) -> Result<bool, Failure> {
        let bytes = payload.content_length() as u64;
        // Only a small request tells a silent address from a slow link. Any answer will do.
        if bytes > SMALL_BYTES_MAX && !self.retries.has_answered() {
            let probe = self.retries.attempt(timeout, self.objects.head(path)).await;
            if !self.retries.has_answered() {
                probe?;
            }
        }

        let put = async {
            match self.objects.put_opts(path, payload.clone(), PutMode::Create.into()).await {
                Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                outcome => outcome.map(|_| true),
            }
        };
        if self.retries.attempt(with_transfer(timeout, bytes), put).await? {
            return Ok(true);
        }

        if self.is_local() {
            self.retries.attempt(timeout, sync_existing_file(path)).await?;
        }
        // The conflict may be with an earlier attempt, or with a write that has failed since.
        match unless_missing(self.get_once(path, None, timeout).await)? {
            Some(existing) => Ok(is_equal(&existing, payload)),
            None => Err(Failure::new(
                FailureKind::Transient,
                format!("the store reports a conflict for {path}, but has no such object"),
            )),
        }
    }

    async fn get_once(
        &self,
        path: &Path,
        range: Option<Range<u64>>,
        timeout: Duration,
    ) -> Result<Bytes, Failure> {
        let options = GetOptions::new().with_range(range.clone());
        let response = self.retries.attempt(timeout, self.objects.get_opts(path, options)).await;
        let response = match (response, range) {
            // Stores differ in how they refuse a range behind the end, so the size decides.
            (Err(failure), Some(range)) if failure.kind == FailureKind::Permanent => {
                let object = self.retries.attempt(timeout, self.objects.head(path)).await?;
                return if object.size <= range.start { Ok(Bytes::new()) } else { Err(failure) };
            }
            (response, _) => response?,
        };

        match response.payload {
            GetResultPayload::Stream(body) => {
                Ok(self.collect(body, timeout).await?.concat().into())
            }
            GetResultPayload::File(..) => {
                let timeout = with_transfer(timeout, response.range.end - response.range.start);
                self.retries.attempt(timeout, response.bytes()).await
            }
        }
    }

    /// `timeout` limits the wait for the first item. A stream that makes progress has no limit.
    async fn collect<T>(
        &self,
        mut stream: BoxStream<'static, object_store::Result<T>>,
        mut timeout: Duration,
    ) -> Result<Vec<T>, Failure> {
        let mut items = Vec::new();
        while let Some(item) = self.retries.attempt(timeout, stream.try_next()).await? {
            items.push(item);
            timeout = self.retries.response_timeout(Duration::ZERO);
        }
        Ok(items)
    }

    fn path(&self, key: &str) -> Result<Path, Failure> {
        let relative = Path::parse(key).map_err(|_| invalid_key(key))?;
        Ok(self.root.parts().chain(relative.parts()).collect())
    }

    /// Without a key, a request would address the folder or the bucket itself.
    fn object_path(&self, key: &str) -> Result<Path, Failure> {
        let path = self.path(key)?;
        if path == self.root { Err(invalid_key(key)) } else { Ok(path) }
    }

    fn is_local(&self) -> bool {
        self.retries.cloud.is_none()
    }

    /// Adds the path, which the errors of the file system lack.
    fn locate(&self, mut failure: Failure, path: &Path) -> Failure {
        if self.is_local() {
            failure.text = format!("cannot use /{path}: {}", failure.text);
        }
        failure
    }
}

/// Makes the name of a file durable, which its writer may not have done yet.
async fn sync_existing_file(path: &Path) -> object_store::Result<()> {
    let file = LocalFileSystem::new().path_to_filesystem(path)?;
    let sync = move || {
        // The library would read a directory as a missing object.
        if file.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        std::fs::File::open(file.parent().unwrap_or(&file))?.sync_all()
    };

    tokio::task::spawn_blocking(sync).await?.map_err(|error| object_store::Error::Generic {
        store: crate::failure::FILE_STORE,
        source: error.into(),
    })
}

fn with_transfer(timeout: Duration, bytes: u64) -> Duration {
    if bytes > SMALL_BYTES_MAX { timeout + transfer_time(bytes) } else { timeout }
}

fn unless_missing<T>(outcome: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match outcome {
        Err(failure) if failure.kind == FailureKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}

fn is_equal(existing: &[u8], payload: &PutPayload) -> bool {
    let rest = payload.iter().try_fold(existing, |rest, part| rest.strip_prefix(&part[..]));
    rest.is_some_and(<[u8]>::is_empty)
}

fn invalid_key(key: &str) -> Failure {
    let text = format!("{key:?} is not a valid key; use a relative path such as points/17");
    Failure::new(FailureKind::Permanent, text)
}
