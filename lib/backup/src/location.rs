//! Where a backup is: a file, an object in a bucket, or a standard stream.

use crate::Pipe;
use crate::format::{Catalog, Reader, Sink};
use anyhow::Context as _;
use clap::builder::{StringValueParser, TypedValueParser, ValueParserFactory};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use weir_bucket::{Client, Download, ObjectUrl, Upload, Url, UrlError};

/// One client serves the process, so it knows for every object whether the store has ever answered.
static BUCKETS: LazyLock<Client> = LazyLock::new(|| Client::new(std::env::vars_os()));

/// The place of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// Standard input or output.
    Standard,
    File(PathBuf),
    Object(ObjectUrl),
}

impl std::str::FromStr for Location {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let remedy = "use a file, s3://BUCKET/KEY, gs://BUCKET/KEY, az://CONTAINER/KEY, \
                      or - for the standard stream";
        match text.parse() {
            Ok(Url::Object(url)) => Ok(Self::Object(url)),
            Ok(Url::File(path)) => Ok(Self::File(path)),
            Err(_) if text == "-" => Ok(Self::Standard),
            Err(_) if !text.is_empty() && !text.contains("://") => Ok(Self::File(text.into())),
            Err(UrlError::Unknown) => Err(remedy.to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Parses an argument. The default parser would print the credentials in a refused URL.
#[derive(Clone)]
pub struct LocationParser;

impl TypedValueParser for LocationParser {
    type Value = Location;

    fn parse_ref(
        &self,
        command: &clap::Command,
        argument: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<Location, clap::Error> {
        let text = StringValueParser::new().parse_ref(command, argument, value)?;
        let shown = weir_bucket::without_credentials(&text);

        let parse = move |_: &str| text.parse::<Location>();
        parse.parse_ref(command, argument, shown.as_ref())
    }
}

impl ValueParserFactory for Location {
    type Parser = LocationParser;

    fn value_parser() -> LocationParser {
        LocationParser
    }
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Standard => f.write_str("-"),
            Self::File(path) => path.display().fmt(f),
            Self::Object(url) => url.fmt(f),
        }
    }
}

/// A backup that is being read.
pub type Input = Reader<Box<dyn Read + Send>>;

impl Location {
    /// Adds a name if this is a folder, or a prefix of keys that ends with a slash.
    pub fn or_within(self, name: &str) -> Self {
        match self {
            Self::File(folder) if folder.is_dir() => Self::File(folder.join(name)),
            Self::Object(url) if url.key.is_empty() || url.key.ends_with('/') => {
                Self::Object(ObjectUrl { key: url.key + name, ..url })
            }
            other => other,
        }
    }

    /// Returns true if both are one file or object, however their paths are written.
    pub fn is_same_as(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File(one), Self::File(other)) => {
                one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|to| to == one))
            }
            (Self::Object(one), Self::Object(other)) => {
                one.cloud == other.cloud
                    && one.bucket == other.bucket
                    && one.key.trim_matches('/') == other.key.trim_matches('/')
            }
            _ => false,
        }
    }

    pub fn is_regular_file(&self) -> bool {
        matches!(self, Self::File(path) if path.is_file())
    }

    /// The context of an error while the backup is read.
    pub fn unreadable(&self) -> String {
        match self {
            Self::Standard => "cannot use the standard input".to_owned(),
            other => format!("cannot use {other}"),
        }
    }

    /// Reads the beginning of the backup, within [`on_thread`].
    pub fn open(&self, runtime: &Handle) -> anyhow::Result<(Catalog, Input)> {
        let open = || {
            let input: Box<dyn Read + Send> = match self {
                Self::Standard => Box::new(io::stdin()),
                Self::File(path) => Box::new(File::open(path)?),
                Self::Object(url) => {
                    Box::new(Download::begin(runtime, BUCKETS.bucket(url)?, &url.key)?)
                }
            };
            anyhow::Ok(Reader::open(input)?)
        };
        open().with_context(|| self.unreadable())
    }

    pub(crate) async fn create(&self) -> anyhow::Result<Output> {
        Ok(Output(match self {
            Self::Standard => {
                let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
                Target::Stream(Arc::new(file))
            }
            // a pipe or a device cannot be replaced
            Self::File(path) if path.exists() && !path.is_file() => {
                Target::Stream(Arc::new(File::options().write(true).open(path)?))
            }
            Self::File(path) if lacks_folder(path) => {
                anyhow::bail!("there is no such folder; create it first")
            }
            Self::File(path) => {
                let named =
                    tempfile::Builder::new().prefix(".weir-").tempfile_in(folder_of(path))?;
                let (file, temporary) = named.into_parts();
                Target::File { file: Arc::new(file), temporary, path: path.clone() }
            }
            Self::Object(url) => {
                Target::Object(Upload::begin(BUCKETS.bucket(url)?, &url.key).await?)
            }
        }))
    }
}

/// A path that still ends with a slash names a missing folder. Only the final rename would fail.
fn lacks_folder(file: &Path) -> bool {
    file.to_string_lossy().ends_with('/') || matches!(folder_of(file).try_exists(), Ok(false))
}

fn folder_of(file: &Path) -> &Path {
    file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Starts work that blocks on its input. Unlike a task of the runtime, its thread does not delay
/// the end of the process.
pub fn on_thread<T: Send + 'static>(
    work: impl FnOnce(&Handle) -> anyhow::Result<T> + Send + 'static,
) -> impl Future<Output = anyhow::Result<T>> + Send + 'static {
    let runtime = Handle::current();
    let (sender, result) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || sender.send(work(&runtime)).is_ok());
    async move { result.await? }
}

/// A backup that is being written. A file or an object replaces an earlier one once it is complete.
pub struct Output(Target);

enum Target {
    Stream(Arc<File>),
    File { file: Arc<File>, temporary: tempfile::TempPath, path: PathBuf },
    Object(Upload),
    Restore(Pipe),
}

impl From<Pipe> for Output {
    fn from(pipe: Pipe) -> Self {
        Self(Target::Restore(pipe))
    }
}

impl Sink for Output {
    async fn append(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        match &mut self.0 {
            Target::Stream(file) | Target::File { file, .. } => {
                let file = file.clone();
                spawn_blocking(move || (&*file).write_all(&bytes)).await?
            }
            Target::Object(upload) => upload.append(bytes.into()).await,
            Target::Restore(pipe) => pipe.append(bytes).await,
        }
    }
}

impl Output {
    pub fn upload(&mut self) -> Option<&mut Upload> {
        match &mut self.0 {
            Target::Object(upload) => Some(upload),
            _ => None,
        }
    }

    /// Makes the backup durable. `stop` ends an upload, whose requests may be retried for minutes.
    pub(crate) async fn finish(self, stop: impl Future<Output = ()>) -> io::Result<()> {
        match self.0 {
            Target::Stream(file) if file.metadata()?.is_file() => {
                spawn_blocking(move || file.sync_all()).await?
            }
            Target::Stream(_) | Target::Restore(_) => Ok(()),
            Target::File { file, temporary, path } => {
                let persist = move || {
                    file.sync_all()?;
                    temporary.persist(&path)?;
                    File::open(folder_of(&path))?.sync_all()
                };
                spawn_blocking(persist).await?
            }
            Target::Object(mut upload) => {
                let interrupted = "interrupted; the backup is complete or absent";
                let finished = tokio::select! {
                    finished = upload.finish() => finished,
                    () = stop => Err(io::Error::other(interrupted)),
                };
                if finished.is_err() {
                    upload.abort().await;
                }
                finished
            }
        }
    }

    pub(crate) async fn discard(self) {
        if let Target::Object(mut upload) = self.0 {
            upload.abort().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_missing_folder_is_refused_before_anything_is_written() {
        let parent = tempfile::tempdir().unwrap();
        for (scheme, name) in [("", ""), ("file://", ""), ("", "a.backup")] {
            let text = format!("{scheme}{}/missing/{name}", parent.path().display());
            let location = text.parse::<Location>().unwrap().or_within("weir.backup");

            let error = location.create().await.err().unwrap();
            assert!(error.to_string().contains("no such folder"), "{error}");
        }
    }

    #[test]
    fn a_refused_argument_is_shown_without_its_credentials() {
        for (url, remedy) in [
            ("az://c/k?sig=secret", "AZURE_STORAGE_SAS_TOKEN"),
            ("https://a.example/c/k?sig=secret", "az://CONTAINER/KEY"),
            ("s3://id:secret/secret@b/k", "s3://BUCKET/KEY"),
        ] {
            let argument = clap::Arg::new("backup").value_parser(clap::value_parser!(Location));
            let parsed =
                clap::Command::new("weir").arg(argument).try_get_matches_from(["weir", url]);

            let error = parsed.unwrap_err().to_string();
            assert!(error.contains(remedy) && !error.contains("secret"), "{error}");
        }
    }
}
