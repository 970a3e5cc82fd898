//! Archives that the brokers cannot use.

use super::site::{CLUSTER, Site};
use anyhow::{Result, ensure};
use serde_json::json;
use std::collections::BTreeMap;
use weir_e2e::HOST;
use weir_harness::s3::S3;

/// Drill: BucketUnreachable; ArchiveInUse
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn an_archive_is_current_once_it_has_the_right_address_and_its_own_prefix() -> Result<()> {
    let s3 = S3::start(HOST).with_bucket("archives");
    let variables = BTreeMap::from_iter(s3.variables());
    let archive = |prefix: &str| {
        let url = format!("s3://archives/{prefix}");
        json!({"archive": {"url": url, "secretName": "bucket", "interval": "1s"}})
    };

    // The store does not speak TLS.
    let wrong_address = variables["AWS_ENDPOINT_URL"].replace("http:", "https:");
    let mut wrong = variables.clone();
    wrong.insert("AWS_ENDPOINT_URL", &wrong_address);
    let site = Site::empty("archive").await?;
    site.apply("Secret/bucket", json!({"stringData": wrong})).await?;
    site.create_cluster(archive("first")).await?;
    site.shows(CLUSTER, "BucketUnreachable").await?;
    site.fill().await?;

    site.apply("Secret/bucket", json!({"stringData": variables})).await?;
    site.shows(CLUSTER, "Current").await?;
    let status = &site.get(CLUSTER).await?["status"];
    ensure!(status["archive"]["newestExact"]["time"].is_string(), "{status}");

    let other = site.neighbour("archive-other").await?;
    other.apply("Secret/bucket", json!({"stringData": variables})).await?;
    other.create_cluster(archive("first")).await?;
    other.shows(CLUSTER, "ArchiveInUse").await?;
    other.change(CLUSTER, archive("second")).await?;
    other.holds(CLUSTER, "Archiving").await?;
    site.has_messages().await
}
