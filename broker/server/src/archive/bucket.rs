//! The archive's objects in a real bucket or folder.

use crate::data_dir;
use anyhow::Context as _;
use bytes::Bytes;
use futures::future::BoxFuture;
use std::ffi::OsString;
use std::fmt::Display;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use weir_archive::{Archive, Objects};
use weir_bucket::{Client, Folder, Url, without_credentials};
use weir_engine::metrics::Metrics;
use weir_settings_file::SOURCE_PREFIX;

/// Time for which a request is repeated, and for which it waits for a response.
const PATIENCE: Duration = Duration::from_secs(20);
/// Time for a request beside its transfer. The client's own error, which names the cause, is first.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Slowest transfer that succeeds. The client alone would wait for most of an hour for a segment.
const BYTES_PER_SECOND_MIN: u64 = 200 << 10;
/// A response of unknown size has the time for this many bytes.
const RESPONSE_BYTES_MAX: u64 = 128 << 20;

/// The variables of the process with which a bucket is opened.
#[derive(Clone, Copy)]
pub(super) enum Credentials {
    Own,
    /// Those with [`SOURCE_PREFIX`], if there are any.
    OfSource,
}

impl Credentials {
    fn variables(self) -> Vec<(OsString, OsString)> {
        let unprefixed = |(name, value): (OsString, OsString)| {
            Some((name.to_str()?.strip_prefix(SOURCE_PREFIX)?.into(), value))
        };
        let of_source = Vec::from_iter(std::env::vars_os().filter_map(unprefixed));
        match self {
            Self::OfSource if !of_source.is_empty() => of_source,
            _ => std::env::vars_os().collect(),
        }
    }
}

struct BucketObjects<C> {
    url: String,
    credentials: Credentials,
    folder: OnceLock<Folder>,
    count: C,
}

/// Opens the archive at a URL, with the credentials in the process's variables. It makes no request.
pub fn open(url: &str) -> anyhow::Result<Archive> {
    let credentials = Credentials::Own;
    let folder = open_folder(url, credentials)?.into();
    let count = |_: &'static str, _: bool| {};
    Ok(Archive::new(Arc::new(BucketObjects { url: url.to_owned(), credentials, folder, count })))
}

/// Returns a URL as it is, and the `file://` URL of a path.
pub fn url_of(url_or_path: &str) -> std::io::Result<String> {
    if url_or_path.contains("://") {
        return Ok(url_or_path.to_owned());
    }
    if ["s3:", "gs:", "az:", "file:"].iter().any(|scheme| url_or_path.starts_with(scheme)) {
        let text = "a URL has :// after its scheme, and such a folder needs ./ before its name";
        return Err(std::io::Error::new(std::io::ErrorKind::InvalidInput, text));
    }
    Ok(Url::File(std::path::absolute(url_or_path)?).to_string())
}

/// As [`open`], but each request fails while the URL or the credentials are unusable, and is counted.
pub(super) fn open_lazily(url: &str, credentials: Credentials, metrics: Arc<Metrics>) -> Archive {
    let count =
        move |operation: &'static str, is_ok| metrics.archive.count_request(operation, is_ok);
    Archive::new(Arc::new(BucketObjects {
        url: url.to_owned(),
        credentials,
        folder: OnceLock::new(),
        count,
    }))
}

fn open_folder(url: &str, credentials: Credentials) -> anyhow::Result<Folder> {
    let parsed: Url =
        url.parse().with_context(|| format!("cannot use {}", without_credentials(url)))?;
    Ok(Client::new(credentials.variables()).folder(&parsed)?.with_patience(PATIENCE))
}

impl<C: Fn(&'static str, bool)> BucketObjects<C> {
    fn folder(&self) -> Result<&Folder, String> {
        if let Some(folder) = self.folder.get() {
            return Ok(folder);
        }
        let opened =
            open_folder(&self.url, self.credentials).map_err(|error| format!("{error:#}"))?;
        Ok(self.folder.get_or_init(|| opened))
    }

    /// Creates the directory of a `file://` URL as that of data: the archive has secrets.
    async fn create_directory(&self) -> anyhow::Result<()> {
        let Ok(Url::File(path)) = self.url.parse() else { return Ok(()) };
        let create = move || match path.symlink_metadata() {
            Ok(_) => Ok(()),
            Err(_) => {
                data_dir::create(&path).with_context(|| format!("cannot use {}", path.display()))
            }
        };
        tokio::task::spawn_blocking(create).await?
    }

    async fn request<'a, T, E: Display, R: Future<Output = Result<T, E>>>(
        &'a self,
        operation: &'static str,
        key: &str,
        bytes: u64,
        request: impl FnOnce(&'a Folder) -> R,
    ) -> Result<T, String> {
        let folder = self.folder().inspect_err(|_| (self.count)(operation, false))?;

        let limit = REQUEST_TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
        let outcome = match tokio::time::timeout(limit, request(folder)).await {
            Ok(outcome) => outcome.map_err(|failure| format!("{failure:#}")),
            Err(_) => Err(format!(
                "the request to {operation} {key} has not ended within {} s; check the store and \
                 the network",
                limit.as_secs()
            )),
        };

        (self.count)(operation, outcome.is_ok());
        outcome
    }
}

impl<C: Fn(&'static str, bool) + Send + Sync> Objects for BucketObjects<C> {
    fn create<'a>(
        &'a self,
        key: &'a str,
        parts: Vec<Bytes>,
    ) -> BoxFuture<'a, Result<bool, String>> {
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        Box::pin(self.request("create", key, bytes, move |folder| async move {
            self.create_directory().await?;
            anyhow::Ok(folder.create(key, parts).await?)
        }))
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, Result<Option<Bytes>, String>> {
        let wanted = range.as_ref().map_or(u64::MAX, |range| range.end.saturating_sub(range.start));
        let bytes = wanted.min(RESPONSE_BYTES_MAX);
        Box::pin(self.request("get", key, bytes, move |folder| folder.get(key, range)))
    }

    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, String>> {
        Box::pin(
            self.request("list", prefix, RESPONSE_BYTES_MAX, move |folder| folder.list(prefix)),
        )
    }

    fn list_after<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> BoxFuture<'a, Result<Vec<(String, u64)>, String>> {
        Box::pin(self.request("list", prefix, RESPONSE_BYTES_MAX, move |folder| {
            folder.list_from(prefix, Some(after))
        }))
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(self.request("delete", key, 0, move |folder| folder.delete(key)))
    }
}
