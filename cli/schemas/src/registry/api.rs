//! The calls of a schema registry. All of them only read.

use crate::text;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use reqwest::{Certificate, Client, StatusCode, Url, redirect};
use serde::Deserialize;
use std::path::Path;
use std::time::Duration;

/// Time for one call. It leaves the console time to show a page without the schema.
const TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// A schema as the registry stores it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Stored {
    /// Absent in the response for an id.
    pub(super) id: Option<u32>,
    pub(super) schema: String,
    /// Absent for Avro.
    pub(super) schema_type: Option<String>,
    pub(super) references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
pub(super) struct Reference {
    /// The imported file in Protobuf, and the type in Avro.
    pub(super) name: String,
    pub(super) subject: String,
    pub(super) version: i64,
}

pub(super) struct Api {
    client: Client,
    url: Url,
    /// `USER:PASSWORD`, or a bearer token.
    credentials: Option<String>,
}

impl Api {
    pub(super) fn new(url: &str, credentials: Option<&Path>, ca: Option<&Path>) -> Result<Self> {
        let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.context("use a URL such as http://registry:8081")?;
        let credentials = credentials
            .map(|path| read_credentials(path).with_context(|| path.display().to_string()))
            .transpose()?;

        // fails after the first time
        let _ = rustls::crypto::ring::default_provider().install_default();
        let mut client = Client::builder().timeout(TIMEOUT).redirect(redirect::Policy::none());
        if let Some(path) = ca {
            client = client.tls_certs_only(read_ca(path).context(path.display().to_string())?);
        } else if url.scheme() == "http" {
            client = client.tls_certs_only([]); // the system need not have certificates
        }
        Ok(Self { client: client.build()?, url, credentials })
    }

    pub(super) async fn by_id(&self, id: u32) -> Result<Stored> {
        self.get(self.url(&["schemas", "ids", &id.to_string()])).await
    }

    pub(super) async fn latest(&self, subject: &str) -> Result<Stored> {
        self.get(self.url(&["subjects", subject, "versions", "latest"])).await
    }

    pub(super) async fn referenced(&self, reference: &Reference) -> Result<Stored> {
        let version = reference.version.to_string();
        let mut url = self.url(&["subjects", &reference.subject, "versions", &version]);
        // messages outlive the soft deletion of their schemas
        url.query_pairs_mut().append_pair("deleted", "true");
        self.get(url).await.with_context(|| format!("its reference {}", reference.name))
    }

    fn url(&self, segments: &[&str]) -> Url {
        let mut url = self.url.clone();
        url.path_segments_mut().expect("HTTP has paths").pop_if_empty().extend(segments);
        url
    }

    async fn get(&self, url: Url) -> Result<Stored> {
        let mut request = self.client.get(url);
        if let Some(credentials) = &self.credentials {
            request = match credentials.split_once(':') {
                Some((user, password)) => request.basic_auth(user, Some(password)),
                None => request.bearer_auth(credentials),
            };
        }

        let mut response = request.send().await.map_err(unreachable)?;
        check_status(response.status())?;

        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(unreachable)? {
            body.extend_from_slice(&chunk);
            ensure!(body.len() <= RESPONSE_BYTES_MAX, "the registry's response is too large");
        }
        serde_json::from_slice(&body).context("the registry's response is not a schema")
    }
}

/// Omits the URL, which may have a password that the console's visitors must not see.
fn unreachable(error: reqwest::Error) -> anyhow::Error {
    anyhow!(error.without_url()).context("the registry is unreachable")
}

fn check_status(status: StatusCode) -> Result<()> {
    match status {
        StatusCode::OK => Ok(()),
        StatusCode::NOT_FOUND => bail!("the registry does not have it"),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            bail!("the registry answers {status}; check --schema-registry-credentials-file")
        }
        _ => bail!("the registry answers {status}"),
    }
}

fn read_credentials(path: &Path) -> Result<String> {
    let text = text::read(path)?;
    ensure!(text.trim().lines().count() == 1, "write one line with USER:PASSWORD or a token");
    Ok(text.trim().to_owned())
}

fn read_ca(path: &Path) -> Result<Vec<Certificate>> {
    let certificates = Certificate::from_pem_bundle(text::read(path)?.as_bytes())?;
    ensure!(!certificates.is_empty(), "it has no certificate in PEM");
    Ok(certificates)
}
