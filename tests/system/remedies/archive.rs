//! An archive whose points are old, inexact or damaged.

use super::site::Site;
use crate::cluster::make_topic;
use std::fs;
use std::path::Path;
use weir_harness::manual::runbook;

const CURRENT: &str = ": Current, newest point";

/// Lets the brokers archive to a new folder, and returns its URL.
async fn archive_to(site: &Site, folder: &str) -> String {
    fs::create_dir(site.file(folder)).unwrap();
    let url = format!("file://{}", site.file(folder).display());
    site.configure(&format!("archive: {{url: '{url}', interval: 1s}}\n"));
    site.prints("cluster status", &format!("{url}{CURRENT}")).await;
    url
}

fn damage_all(folder: &Path) {
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            damage_all(&path);
        } else {
            fs::write(path, "damaged").unwrap();
        }
    }
}

/// Drill: WeirArchivePointTooOld
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn points_continue_once_the_bucket_is_back() {
    let alert = "WeirArchivePointTooOld";
    let mut site = Site::running(1).await;
    archive_to(&site, "bucket").await;
    site.stop([0]);
    fs::rename(site.file("bucket"), site.file("away")).unwrap();
    fs::write(site.file("bucket"), "").unwrap();
    site.start([0]).await;

    let status = runbook(alert).command("weir cluster status");
    site.prometheus.shows(r#"weir_archive_point_age_seconds{exact="false"} > 3"#).await;
    site.prints(&status, "BucketUnreachable").await;
    site.weir("publish t later");

    fs::remove_file(site.file("bucket")).unwrap();
    fs::rename(site.file("away"), site.file("bucket")).unwrap();
    site.prints(&status, CURRENT).await;
    site.is_quiet(&[alert]).await;
}

/// Drill: WeirArchiveExactPointTooOld
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn points_are_exact_again_once_each_partition_has_a_leader() {
    let alert = "WeirArchiveExactPointTooOld";
    let mut site = Site::running(3).await;
    make_topic(&site.client, "fragile", 1, 1).await;
    site.weir("publish fragile kept");
    let url = archive_to(&site, "bucket").await;
    let command = |words| runbook(alert).command(words).replace("URL", &url);

    let leader = site.leader("fragile").await;
    site.kill(leader);
    site.prints("cluster status", ": Inexact").await;
    site.prometheus.shows(r#"weir_archive_point_age_seconds{exact="true"} > 3"#).await;
    site.prints(&command("weir archive describe"), "fragile").await;

    site.start([leader]).await;
    site.prints("cluster status", CURRENT).await;
    site.weir(&command("weir archive points"));
    site.is_quiet(&[alert]).await;
}

/// Drill: WeirArchiveDamaged
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_new_prefix_replaces_a_damaged_archive() {
    let verify = runbook("WeirArchiveDamaged").command("weir archive verify");
    let mut site = Site::running(1).await;
    let damaged = archive_to(&site, "bucket").await;
    site.stop([0]);
    damage_all(&site.file("bucket/journals"));
    assert_ne!(site.run(&verify.replace("URL", &damaged)).0, 0, "the damage is not found");

    site.start([0]).await;
    let intact = archive_to(&site, "next").await;
    site.weir(&verify.replace("URL", &intact));
    site.weir(&format!("restore --archive {intact} --topic default/t --as default/saved"));
    site.has_records("saved", &["kept"]).await;
}
