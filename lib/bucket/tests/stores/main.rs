//! The client with stores on loopback. Every request has an explicit endpoint and credentials, so no
//! test asks a cloud or the machine's metadata service.

mod credentials;
mod failures;
mod folders;
mod objects;

use std::io::Read as _;
use tokio::runtime::Handle;
use tokio::task::block_in_place;
use weir_bucket::{Bucket, Client, Download, Failure, FailureKind, Upload, Url};
use weir_harness::azurite::{self, Azurite};
use weir_harness::gcs::{self, Gcs};
use weir_harness::mock_http::{MockHttp, header, response};

fn open(url: &str, variables: &[(&str, &str)]) -> anyhow::Result<Bucket> {
    let Url::Object(url) = url.parse()? else { panic!("{url} is a file") };
    Client::new(variables.iter().copied()).bucket(&url)
}

fn bucket_at(url: &str, endpoint: &str) -> Bucket {
    open(url, &variables_for(endpoint)).unwrap()
}

/// Returns the settings of every cloud, with the credentials that the harness's stores accept.
fn variables_for(endpoint: &str) -> [(&str, &str); 8] {
    [
        ("AWS_ENDPOINT_URL", endpoint),
        ("AWS_ACCESS_KEY_ID", "weir"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        ("GOOGLE_BASE_URL", endpoint),
        ("GOOGLE_BEARER_TOKEN", gcs::TOKEN),
        ("AZURE_STORAGE_ENDPOINT", endpoint),
        ("AZURE_STORAGE_ACCOUNT", azurite::ACCOUNT),
        ("AZURE_STORAGE_KEY", azurite::KEY),
    ]
}

async fn write(bucket: &Bucket, key: &str, bytes: &[u8]) -> anyhow::Result<()> {
    let mut upload = Upload::begin(bucket.clone(), key).await?;
    upload.append(bytes.to_vec().into()).await?;
    Ok(upload.finish().await?)
}

fn download(bucket: &Bucket, key: &str) -> anyhow::Result<Download> {
    block_in_place(|| Download::begin(&Handle::current(), bucket.clone(), key))
}

fn read_rest(mut download: Download) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    block_in_place(|| download.read_to_end(&mut bytes))?;
    Ok(bytes)
}

fn read(bucket: &Bucket, key: &str) -> anyhow::Result<Vec<u8>> {
    read_rest(download(bucket, key)?)
}

/// Expects the first request to fail, with one line that has no credentials. All keys and tokens
/// of these tests contain `secret`.
#[track_caller]
fn assert_fails<T>(outcome: anyhow::Result<T>, kind: FailureKind, words: &str) {
    let error = outcome.err().expect("it fails");
    let text = format!("{error:#}");
    println!("{text}");

    assert_eq!(error.downcast_ref::<Failure>().map(|failure| failure.kind), Some(kind));
    assert!(text.contains(words), "{words}");
    assert!(["secret", "sig=", "\n"].iter().all(|hidden| !text.contains(hidden)));
}
