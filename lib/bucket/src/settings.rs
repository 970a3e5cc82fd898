//! Reads the variables of the clouds' tools. They are checked here, because `object_store` panics on
//! a value that does not fit into a URL or a header. No error shows a value that may be secret.

pub(crate) mod azure;
pub(crate) mod gcs;
pub(crate) mod s3;

use anyhow::{Context as _, ensure};
use object_store::{ClientOptions, RetryConfig};
use std::collections::BTreeMap;
use std::ffi::OsString;

pub(crate) struct Variables(BTreeMap<String, OsString>);

impl Variables {
    pub(crate) fn new(
        variables: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>,
    ) -> Self {
        let named = variables
            .into_iter()
            .filter_map(|(name, value)| Some((name.into().into_string().ok()?, value.into())));
        Self(named.collect())
    }

    /// An empty variable counts as unset, as in AWS's SDKs.
    fn text(&self, name: &str) -> anyhow::Result<Option<&str>> {
        let Some(value) = self.0.get(name).filter(|value| !value.is_empty()) else {
            return Ok(None);
        };
        value.to_str().map(Some).with_context(|| format!("{name} is not UTF-8; set it again"))
    }

    fn line(&self, name: &str) -> anyhow::Result<Option<&str>> {
        let value = self.text(name)?;
        ensure!(
            !value.is_some_and(|value| value.contains(char::is_control)),
            "{name} has a line break or another control character; remove it"
        );
        Ok(value)
    }
}

/// Each attempt has a timeout that depends on its size.
fn client_options() -> ClientOptions {
    ClientOptions::new().with_timeout_disabled()
}

fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..Default::default() }
}

/// The library parses an endpoint as both types, which accept different texts.
fn is_endpoint(text: &str) -> bool {
    let has_scheme = text.starts_with("http://") || text.starts_with("https://");
    let is_url = reqwest::Url::parse(text).is_ok_and(|url| url.fragment().is_none());
    has_scheme && is_url && text.parse::<http::Uri>().is_ok()
}

/// Returns an endpoint to which the library can append a slash and a path.
fn base_url<'a>(name: &str, value: &'a str) -> anyhow::Result<&'a str> {
    ensure!(
        is_endpoint(value) && !value.contains('?'),
        "{name} must be a URL without a query, such as https://storage.example.com"
    );
    Ok(value.trim_end_matches('/'))
}
