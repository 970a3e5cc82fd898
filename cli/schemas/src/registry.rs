//! The schemas of a registry, compiled with their references and cached by their ids.

mod api;

use crate::avro::Avro;
use crate::codec::{Codec, Format, split_type};
use crate::{protobuf, wire};
use anyhow::{Context as _, Result, bail, ensure};
use api::{Api, Stored};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost_reflect::FileDescriptor;
use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Number of cached schemas and failures. The oldest gives way, and failures do so first.
const CACHED_MAX: usize = 4_096;
/// Time for which a failure is remembered, so that not every message causes a call.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Limit of the direct and indirect references of a schema.
const REFERENCES_MAX: usize = 256;
/// The registry knows only the names of imported files.
const FILE_NAME: &str = "(schema)";

/// How a registry is reached.
#[derive(Clone, Default)]
pub struct RegistryOptions {
    /// It may have a path, a user and a password.
    pub url: String,
    /// File with `USER:PASSWORD` or a bearer token.
    pub credentials_file: Option<PathBuf>,
    /// File with the certificates to trust, instead of those of the system.
    pub ca_file: Option<PathBuf>,
    /// Folders with the imports for which a schema has no reference.
    pub proto_paths: Vec<PathBuf>,
}

/// A client of a schema registry with Confluent's API.
pub struct Registry {
    api: Api,
    proto_paths: Vec<PathBuf>,
    cache: Mutex<HashMap<u32, Lookup>>,
    /// The last lookup that did not reach the registry. It answers for all ids while it is current.
    outage: Mutex<Option<Lookup>>,
}

#[derive(Clone)]
enum Schema {
    Single(Format),
    /// Each value names one of the file's types.
    Protobuf(FileDescriptor),
}

#[derive(Clone)]
struct Lookup {
    schema: Result<Schema, String>,
    time: Instant,
}

impl Lookup {
    fn is_current(&self) -> bool {
        self.schema.is_ok() || self.time.elapsed() < RETRY_AFTER
    }
}

impl Registry {
    /// Reads the files of the options, and makes no call.
    pub fn new(options: RegistryOptions) -> Result<Self> {
        let credentials = options.credentials_file.as_deref();
        Ok(Self {
            api: Api::new(&options.url, credentials, options.ca_file.as_deref())?,
            proto_paths: options.proto_paths,
            cache: Mutex::default(),
            outage: Mutex::default(),
        })
    }

    /// Fetches a schema unless it is cached. [`Self::decode`] reports a failure.
    pub async fn load(&self, id: u32) {
        if self.cache.lock().get(&id).is_some_and(Lookup::is_current) {
            return;
        }

        let outage = self.outage.lock().clone().filter(Lookup::is_current);
        let lookup = match outage {
            Some(lookup) => lookup,
            None => self.look_up(id).await,
        };
        self.remember(id, lookup);
    }

    /// Returns a value in the wire format as JSON on one line, once its schema is loaded.
    pub fn decode(&self, bytes: &[u8]) -> Result<String> {
        let (id, value) = wire::split(bytes).context("it does not begin with a schema id")?;
        self.decode_with(id, value).with_context(|| format!("schema {id}"))
    }

    /// Returns the codec for the latest version of `SUBJECT` or `SUBJECT#TYPE`.
    pub fn codec<'a>(&'a self, source: &'a str) -> BoxFuture<'a, Result<Codec>> {
        let (subject, type_name) = split_type(source);
        let codec = self.latest(subject, type_name);
        async move { codec.await.with_context(|| format!("subject {subject}")) }.boxed()
    }

    fn look_up(&self, id: u32) -> BoxFuture<'_, Lookup> {
        Box::pin(async move {
            let schema = async { self.compile(&self.api.by_id(id).await?).await }.await;
            let is_outage = schema.as_ref().is_err_and(|error| error.is::<reqwest::Error>());

            let schema = schema.map_err(|error| format!("{error:#}"));
            let lookup = Lookup { schema, time: Instant::now() };
            if is_outage {
                *self.outage.lock() = Some(lookup.clone());
            }
            lookup
        })
    }

    fn remember(&self, id: u32, lookup: Lookup) {
        let mut cache = self.cache.lock();
        if cache.len() >= CACHED_MAX
            && let Some((&oldest, _)) =
                cache.iter().min_by_key(|(_, cached)| (cached.schema.is_ok(), cached.time))
        {
            cache.remove(&oldest);
        }
        cache.insert(id, lookup);
    }

    fn decode_with(&self, id: u32, mut value: &[u8]) -> Result<String> {
        let lookup = self.cache.lock().get(&id).cloned().context("it is not loaded")?;
        let format = match lookup.schema.map_err(anyhow::Error::msg)? {
            Schema::Single(format) => format,
            Schema::Protobuf(file) => {
                let indexes = wire::take_indexes(&mut value)?;
                let missing = || format!("it has no message type at the indexes {indexes:?}");
                Format::Protobuf(protobuf::at_indexes(&file, &indexes).with_context(missing)?)
            }
        };
        format.decode(value)
    }

    async fn latest(&self, subject: &str, type_name: Option<&str>) -> Result<Codec> {
        let stored = self.api.latest(subject).await?;
        let mut prefix = wire::prefix(stored.id.context("the registry's response has no id")?);

        let format = match self.compile(&stored).await? {
            Schema::Single(_) if type_name.is_some() => bail!("it is not Protobuf; omit #TYPE"),
            Schema::Single(format) => format,
            Schema::Protobuf(file) => {
                let message = protobuf::select(&[file], type_name)?;
                ensure!(
                    message.parent_file().name() == FILE_NAME,
                    "it only imports {}; use the subject that declares this type",
                    message.full_name()
                );
                wire::put_indexes(&protobuf::indexes_of(&message), &mut prefix);
                Format::Protobuf(message)
            }
        };
        Ok(Codec { format, prefix })
    }

    async fn compile(&self, stored: &Stored) -> Result<Schema> {
        match stored.schema_type.as_deref().unwrap_or("AVRO") {
            "AVRO" => {
                let references = self.references(stored, &mut HashSet::new()).await?;
                // one schema may be referenced under the names of several of its types
                let mut seen = HashSet::new();
                let texts = references.iter().map(|(_, text)| text.as_str());
                let texts: Vec<&str> = texts.filter(|text| seen.insert(*text)).collect();
                let avro = Avro::parse(&stored.schema, &texts, None)?;
                let format =
                    if avro.is_bytes() { Format::Bytes } else { Format::Avro(Arc::new(avro)) };
                Ok(Schema::Single(format))
            }
            "PROTOBUF" => {
                let references = self.references(stored, &mut HashSet::new()).await?;
                let mut sources = HashMap::from_iter(references);
                sources.insert(FILE_NAME.to_owned(), stored.schema.clone());
                protobuf::compile(FILE_NAME, sources, self.proto_paths.clone())
                    .map(Schema::Protobuf)
            }
            "JSON" => Ok(Schema::Single(Format::Json)),
            other => bail!("its type {other} is not supported"),
        }
    }

    /// Returns the names and texts of all references, each after those that it needs.
    fn references<'a>(
        &'a self,
        stored: &'a Stored,
        seen: &'a mut HashSet<String>,
    ) -> BoxFuture<'a, Result<Vec<(String, String)>>> {
        Box::pin(async move {
            let mut all = Vec::new();
            for reference in stored.references.iter().flatten() {
                if !seen.insert(reference.name.clone()) {
                    continue;
                }
                ensure!(seen.len() <= REFERENCES_MAX, "it has over {REFERENCES_MAX} references");

                let referenced = self.api.referenced(reference).await?;
                all.extend(self.references(&referenced, seen).await?);
                all.push((reference.name.clone(), referenced.schema));
            }
            Ok(all)
        })
    }
}
