//! The settings of Azure Blob Storage, under the names that `az` and Azure's SDKs use.

use super::{Variables, base_url, client_options, no_retries};
use crate::failure::Failure;
use crate::url::is_name;
use anyhow::{Context as _, bail, ensure};
use object_store::azure::{
    AzureAccessKey, AzureConfigKey as Key, MicrosoftAzure, MicrosoftAzureBuilder, split_sas,
};
use std::collections::HashMap;

const CONNECTION_STRING: &str = "AZURE_STORAGE_CONNECTION_STRING";

/// Of two variables for one setting, the later one wins.
const VARIABLES: [(&str, Key); 12] = [
    ("AZURE_STORAGE_ACCOUNT_NAME", Key::AccountName),
    ("AZURE_STORAGE_ACCOUNT", Key::AccountName),
    ("AZURE_STORAGE_ACCOUNT_KEY", Key::AccessKey),
    ("AZURE_STORAGE_KEY", Key::AccessKey),
    ("AZURE_STORAGE_SAS_TOKEN", Key::SasKey),
    ("AZURE_STORAGE_ENDPOINT", Key::Endpoint),
    ("AZURE_TENANT_ID", Key::AuthorityId),
    ("AZURE_CLIENT_ID", Key::ClientId),
    ("AZURE_CLIENT_SECRET", Key::ClientSecret),
    ("AZURE_FEDERATED_TOKEN_FILE", Key::FederatedTokenFile),
    ("AZURE_AUTHORITY_HOST", Key::AuthorityHost),
    ("IDENTITY_ENDPOINT", Key::MsiEndpoint),
];

/// The fields of a connection string.
const FIELDS: [(&str, Key); 4] = [
    ("AccountName", Key::AccountName),
    ("AccountKey", Key::AccessKey),
    ("SharedAccessSignature", Key::SasKey),
    ("BlobEndpoint", Key::Endpoint),
];

type Settings = HashMap<Key, String>;

pub(crate) fn open(variables: &Variables, container: &str) -> anyhow::Result<MicrosoftAzure> {
    let settings = settings(variables)?;
    let has = |key| settings.contains_key(&key);
    // The account's name is a part of the default endpoint, and of what a key signs.
    ensure!(
        has(Key::AccountName) || (has(Key::Endpoint) && !has(Key::AccessKey)),
        "no storage account is named; set AZURE_STORAGE_ACCOUNT"
    );

    let allows_http = settings.get(&Key::Endpoint).is_some_and(|url| url.starts_with("http://"));
    let mut builder = MicrosoftAzureBuilder::new()
        .with_client_options(client_options().with_allow_http(allows_http))
        .with_retry(no_retries())
        .with_credential_type(credential_type(&settings)?)
        .with_account("")
        .with_container_name(container);
    for (key, value) in settings {
        builder = builder.with_config(key, value);
    }
    Ok(builder.build().map_err(Failure::from)?)
}

fn settings(variables: &Variables) -> anyhow::Result<Settings> {
    if let Some(text) = variables.line(CONNECTION_STRING)? {
        return connection_string(text).with_context(|| format!("cannot use {CONNECTION_STRING}"));
    }
    variables.line("IDENTITY_HEADER")?; // the library reads it from the process itself

    let mut settings = Settings::new();
    for (name, key) in VARIABLES {
        if let Some(value) = variables.line(name)? {
            settings.insert(key, checked(key, name, value)?);
        }
    }
    Ok(settings)
}

fn connection_string(text: &str) -> anyhow::Result<Settings> {
    let field = |wanted: &str| {
        let mut fields = text.split(';').filter_map(|field| field.trim().split_once('='));
        let (_, value) = fields.find(|(name, _)| name.eq_ignore_ascii_case(wanted))?;
        Some(value).filter(|value| !value.is_empty())
    };

    let mut settings = Settings::new();
    for (name, key) in FIELDS {
        if let Some(value) = field(name) {
            settings.insert(key, checked(key, name, value)?);
        }
    }

    let has = |key| settings.contains_key(&key);
    ensure!(
        has(Key::AccessKey) || has(Key::SasKey),
        "it needs AccountKey or SharedAccessSignature"
    );
    if has(Key::AccessKey) || !has(Key::Endpoint) {
        let account = field("AccountName").context("it needs AccountName")?;
        let protocol = field("DefaultEndpointsProtocol").unwrap_or("https");
        let suffix = field("EndpointSuffix").unwrap_or("core.windows.net");
        let endpoint = format!("{protocol}://{account}.blob.{suffix}");
        settings.entry(Key::Endpoint).or_insert(checked(Key::Endpoint, "its endpoint", &endpoint)?);
    }
    Ok(settings)
}

fn checked(key: Key, name: &str, value: &str) -> anyhow::Result<String> {
    match key {
        Key::Endpoint | Key::AuthorityHost | Key::MsiEndpoint => {
            return Ok(base_url(name, value)?.to_owned());
        }
        Key::AccountName | Key::AuthorityId if !is_name(value) => {
            bail!("{name} may contain only letters, digits and -._")
        }
        Key::AccessKey if AzureAccessKey::try_new(value).is_err() => {
            bail!("{name} is not Base64; copy the account's key again")
        }
        Key::SasKey if !is_signature(value) => {
            bail!("{name} must be only the query of a signed URL, such as sv=...&sig=...")
        }
        _ => {}
    }
    Ok(value.to_owned())
}

fn is_signature(query: &str) -> bool {
    let pairs = split_sas(query).unwrap_or_default();
    pairs.iter().any(|(name, _)| name == "sig") && pairs.iter().all(|(name, _)| is_name(name))
}

/// Left to itself, the library would replace incomplete credentials with the machine's identity.
fn credential_type(settings: &Settings) -> anyhow::Result<&'static str> {
    let has = |key| settings.contains_key(&key);
    if has(Key::AccessKey) {
        return Ok("access_key");
    }
    if has(Key::SasKey) {
        return Ok("sas_token");
    }
    if !has(Key::ClientSecret) && !has(Key::FederatedTokenFile) {
        return Ok("managed_identity");
    }

    ensure!(
        has(Key::ClientId) && has(Key::AuthorityId),
        "AZURE_CLIENT_SECRET and AZURE_FEDERATED_TOKEN_FILE need AZURE_CLIENT_ID and AZURE_TENANT_ID"
    );
    Ok(if has(Key::ClientSecret) { "client_secret" } else { "workload_identity" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_string_names_its_endpoint_or_the_parts_of_it() {
        for (more, endpoint) in [
            ("", "https://a.blob.core.windows.net"),
            ("DefaultEndpointsProtocol=http; endpointsuffix=example;", "http://a.blob.example"),
            ("EndpointSuffix=example;BlobEndpoint=https://b.example/", "https://b.example"),
        ] {
            let text = format!("AccountName=a;AccountKey=YQ==;{more}");
            let settings = connection_string(&text).unwrap();
            assert_eq!(settings[&Key::Endpoint], endpoint);
            assert_eq!(settings[&Key::AccessKey], "YQ==");
        }
    }
}
