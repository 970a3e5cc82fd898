//! The flags that name the schemas of values.

use anyhow::{Context as _, Result};
use std::path::PathBuf;
use weir_admin::messages::{SchemaFile, Schemas};
use weir_client::Client;
use weir_schemas::{Codec, Registry, RegistryOptions};

#[derive(clap::Args)]
pub(crate) struct SchemaFlags {
    /// Schema of the values: a .proto file, a descriptor set or an .avsc file. FILE#TYPE selects one
    /// of its types. TOPIC=FILE limits it to a topic or a pattern, and can be repeated.
    #[arg(long, value_name = "FILE")]
    schema: Vec<String>,
    /// Folder in which the imports of .proto files are searched. Can be repeated.
    #[arg(long, value_name = "DIR")]
    proto_path: Vec<PathBuf>,
    /// Schema registry with Confluent's API, such as `http://registry:8081`.
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
    /// File with USER:PASSWORD or a bearer token for the schema registry.
    #[arg(long, value_name = "FILE", requires = "schema_registry")]
    schema_registry_credentials_file: Option<PathBuf>,
    /// File with the CA certificates of the schema registry. Default: those of the system.
    #[arg(long, value_name = "FILE", requires = "schema_registry")]
    schema_registry_ca_file: Option<PathBuf>,
}

impl SchemaFlags {
    pub(crate) fn is_empty(&self) -> bool {
        self.schema.is_empty() && self.schema_registry.is_none()
    }

    /// Reads the files, and makes no call.
    pub(crate) fn open(&self, client: &Client) -> Result<Schemas> {
        let mut files: Vec<SchemaFile> = Vec::new();
        for flag in &self.schema {
            let file = self.file(client, flag).with_context(|| format!("--schema {flag}"))?;
            anyhow::ensure!(
                files.iter().all(|other| other.topics.is_some() && other.topics != file.topics),
                "--schema {flag} would never apply, because an earlier one does; write TOPIC=FILE"
            );
            files.push(file);
        }

        Ok(Schemas::new(files, self.registry().context("--schema-registry")?))
    }

    fn file(&self, client: &Client, flag: &str) -> Result<SchemaFile> {
        let (topics, source) = match flag.split_once('=') {
            Some((topics, source)) if !flag.starts_with(['.', '/']) => (Some(topics), source),
            _ => (None, flag),
        };
        let codec = Codec::from_file(source, &self.proto_path)?;
        Ok(SchemaFile { topics: topics.map(|topics| client.full_name(topics)), codec })
    }

    fn registry(&self) -> Result<Option<Registry>> {
        let Some(url) = self.schema_registry.clone() else { return Ok(None) };
        let options = RegistryOptions {
            url,
            credentials_file: self.schema_registry_credentials_file.clone(),
            ca_file: self.schema_registry_ca_file.clone(),
            proto_paths: self.proto_path.clone(),
        };
        Registry::new(options).map(Some)
    }
}
