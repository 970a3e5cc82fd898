//! Reads the variables of AWS's tools. They are checked here, because `object_store` panics on a
//! value that does not fit into a URL or a header. No error shows a value that may be secret.

use anyhow::{Context as _, bail, ensure};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::{Certificate, ClientOptions, RetryConfig};
use std::collections::BTreeMap;
use std::ffi::OsString;

pub(crate) struct Settings {
    pub(crate) builder: AmazonS3Builder,
    pub(crate) attempts_max: Option<u32>,
}

impl Settings {
    /// Takes the environment. An empty variable counts as unset, as in AWS's SDKs.
    pub(crate) fn of(
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> anyhow::Result<Self> {
        let variables = variables(environment);
        let variable = |name| variables.get(name).map(|value| text(name, value)).transpose();

        // Each attempt has a timeout that depends on its size.
        let mut client = ClientOptions::new().with_timeout_disabled();
        if let Some(path) = variable("AWS_CA_BUNDLE")? {
            let authorities =
                authorities(path).with_context(|| format!("cannot use AWS_CA_BUNDLE {path}"))?;
            client = authorities.into_iter().fold(client, ClientOptions::with_root_certificate);
        }
        let no_retries = RetryConfig { max_retries: 0, ..Default::default() };
        let mut builder = AmazonS3Builder::new().with_client_options(client).with_retry(no_retries);

        // Object Lock requires a checksum. The signature of a part already needs this one.
        if sends_checksums(variable("AWS_REQUEST_CHECKSUM_CALCULATION")?)? {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }

        let mut allows_http = false;
        for (name, value) in &variables {
            let Ok(key) = name.to_ascii_lowercase().parse() else { continue };
            let value = text(name, value)?;
            check(key, name, value)?;
            allows_http |=
                matches!(key, Key::Endpoint | Key::S3Endpoint) && value.starts_with("http://");
            builder = builder.with_config(key, value);
        }

        let attempts_max = variable("AWS_MAX_ATTEMPTS")?.map(attempts).transpose()?;
        Ok(Self { builder: builder.with_allow_http(allows_http), attempts_max })
    }
}

fn variables(
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> BTreeMap<String, OsString> {
    let named = environment.into_iter().filter_map(|(name, value)| {
        let name = name.into_string().ok()?;
        (name.starts_with("AWS_") && !value.is_empty()).then_some((name, value))
    });
    named.collect()
}

fn text<'a>(name: &str, value: &'a OsString) -> anyhow::Result<&'a str> {
    value.to_str().with_context(|| format!("{name} is not UTF-8; set it again"))
}

fn authorities(path: &str) -> anyhow::Result<Vec<Certificate>> {
    let authorities = Certificate::from_pem_bundle(&std::fs::read(path)?).unwrap_or_default();
    ensure!(!authorities.is_empty(), "it has no valid certificate; name a PEM file");
    Ok(authorities)
}

fn sends_checksums(calculation: Option<&str>) -> anyhow::Result<bool> {
    match calculation.map(str::to_ascii_lowercase).as_deref() {
        None | Some("when_supported") => Ok(true),
        Some("when_required") => Ok(false),
        Some(_) => {
            bail!("AWS_REQUEST_CHECKSUM_CALCULATION must be when_supported or when_required")
        }
    }
}

fn attempts(value: &str) -> anyhow::Result<u32> {
    let attempts = value.parse().ok().filter(|attempts| *attempts > 0);
    attempts.context("AWS_MAX_ATTEMPTS must be a number of at least 1")
}

fn check(key: Key, name: &str, value: &str) -> anyhow::Result<()> {
    let is_certificate = key == Key::Client(object_store::ClientConfigKey::ProxyCaCertificate);
    ensure!(
        is_certificate || !value.contains(char::is_control),
        "{name} has a line break or another control character; remove it"
    );

    match key {
        Key::Endpoint
        | Key::S3Endpoint
        | Key::StsEndpoint
        | Key::MetadataEndpoint
        | Key::ContainerCredentialsFullUri => {
            ensure!(is_endpoint(value), "{name} must be a URL such as https://s3.example.com:9000")
        }
        Key::Region | Key::DefaultRegion => ensure!(
            value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)),
            "{name} must be a region such as eu-central-1"
        ),
        _ => {}
    }
    Ok(())
}

/// The library parses an endpoint as both types, which accept different texts.
fn is_endpoint(text: &str) -> bool {
    let has_scheme = text.starts_with("http://") || text.starts_with("https://");
    let is_url = reqwest::Url::parse(text).is_ok_and(|url| url.fragment().is_none());
    has_scheme && is_url && text.parse::<http::Uri>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use object_store::ClientConfigKey;

    fn settings(name: &str, value: &str) -> anyhow::Result<Settings> {
        Settings::of([(name.into(), value.into())])
    }

    #[test]
    fn a_wrong_value_is_refused_with_the_name_of_its_variable() {
        for (name, value) in [
            ("AWS_ACCESS_KEY_ID", "secret\n"),
            ("AWS_SECRET_ACCESS_KEY", "secret\r\n"),
            ("AWS_SESSION_TOKEN", "secret\n"),
            ("AWS_ENDPOINT_URL", "127.0.0.1:9000"),
            ("AWS_ENDPOINT_URL", "localhost:9000"),
            ("AWS_ENDPOINT_URL", "http://"),
            ("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:9000 "),
            ("AWS_ENDPOINT_URL_STS", "https://127.0.0.1:99999"),
            ("AWS_REGION", "eu central"),
            ("AWS_MAX_ATTEMPTS", "0"),
            ("AWS_REQUEST_CHECKSUM_CALCULATION", "never"),
            ("AWS_CA_BUNDLE", "missing.pem"),
            ("AWS_CA_BUNDLE", "Cargo.toml"),
        ] {
            let error = format!("{:#}", settings(name, value).err().expect(value));
            assert!(error.contains(name) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn parts_have_checksums_unless_a_variable_says_otherwise() {
        let checksum =
            |name, value| settings(name, value).unwrap().builder.get_config_value(&Key::Checksum);
        assert_eq!(checksum("AWS_CHECKSUM_ALGORITHM", "").unwrap(), "sha256");
        assert_eq!(checksum("AWS_CHECKSUM_ALGORITHM", "crc64nvme").unwrap(), "crc64nvme");
        assert_eq!(checksum("AWS_REQUEST_CHECKSUM_CALCULATION", "WHEN_REQUIRED"), None);
    }

    #[test]
    fn no_fixed_timeout_ends_a_transfer_on_a_slow_link() {
        let builder = Settings::of([]).unwrap().builder;
        for key in [ClientConfigKey::Timeout, ClientConfigKey::ReadTimeout] {
            assert_eq!(builder.get_config_value(&Key::Client(key)), None);
        }
    }
}
