//! The settings of Google Cloud Storage.

use super::{Variables, base_url, client_options, is_endpoint, no_retries};
use crate::failure::{Failure, causes};
use anyhow::{anyhow, ensure};
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder};

const ENDPOINT: &str = "GOOGLE_BASE_URL";
const TOKEN: &str = "GOOGLE_BEARER_TOKEN";
const KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
const KEY_FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
/// The library reads these from the process itself, and uses even an empty value.
const METADATA_HOSTS: [&str; 3] = ["GCE_METADATA_HOST", "GCE_METADATA_ROOT", "GCE_METADATA_IP"];

pub(crate) fn open(variables: &Variables, bucket: &str) -> anyhow::Result<GoogleCloudStorage> {
    let mut builder = GoogleCloudStorageBuilder::new().with_bucket_name(bucket);
    let mut client = client_options();
    if let Some(endpoint) = variables.line(ENDPOINT)? {
        builder = builder.with_base_url(base_url(ENDPOINT, endpoint)?);
        client = client.with_allow_http(endpoint.starts_with("http://"));
    }
    builder = builder.with_client_options(client).with_retry(no_retries());

    let (builder, source) = if let Some(token) = variables.line(TOKEN)? {
        (builder.with_bearer_token(token), TOKEN)
    } else if let Some(key) = variables.text(KEY)? {
        (builder.with_service_account_key(key), KEY)
    } else if let Some(path) = variables.line(KEY_FILE)? {
        (builder.with_application_credentials(path), KEY_FILE)
    } else {
        check_metadata_hosts(variables)?;
        (builder, "gcloud's application default credentials")
    };
    builder.build().map_err(|error| unusable(source, error))
}

fn check_metadata_hosts(variables: &Variables) -> anyhow::Result<()> {
    for name in METADATA_HOSTS.into_iter().filter(|name| variables.0.contains_key(*name)) {
        let host = variables.line(name)?.unwrap_or_default();
        ensure!(
            !host.contains('/') && is_endpoint(&format!("http://{host}")),
            "{name} must be HOST or HOST:PORT"
        );
    }
    Ok(())
}

/// The parsers of JSON and PEM quote their input, so their errors are not shown.
fn unusable(source: &str, error: object_store::Error) -> anyhow::Error {
    if causes(&error).any(|cause| cause.is::<reqwest::Error>()) {
        return Failure::from(error).into();
    }

    match causes(&error).find_map(|cause| cause.downcast_ref::<std::io::Error>()) {
        Some(cause) => anyhow!("cannot read the file of {source}: {cause}"),
        None => anyhow!(
            "cannot use {source}: the key is damaged or of an unsupported type; \
             use the JSON key of a service account"
        ),
    }
}
