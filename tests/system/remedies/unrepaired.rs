//! Damage that the brokers cannot repair in place.

use super::damage::{RECORDS, publish_payloads, request_scrub};
use super::site::Site;
use super::{alert, export, folders, has_records, secure, started, weir};
use crate::cluster::{administrator, good, in_sync, run};
use crate::replicas::repair::damage;
use std::io::Write as _;
use std::path::PathBuf;
use weir_harness::manual::runbook;
use weir_harness::{Cluster, eventually};

/// A cluster in which no replica can read the second of three records, and the first broker's payload
/// file from before that damage.
async fn without_a_good_copy() -> (Cluster, PathBuf, Vec<u8>) {
    let cluster = secure().await;
    weir(&cluster, "subscription create s --topic t");
    for record in 0..3 {
        good(&cluster, &["publish", "t"], format!("{record} {}", ".".repeat(20_000)));
    }
    let down = started(cluster.stop()).await.stop();
    let file = down.data.path().join("weir-0/db/000001.payload");
    let copy = std::fs::read(&file).unwrap();
    (0..3).for_each(|broker| damage(&down, broker, 1));

    let cluster = started(down).await;
    alert(&cluster, "weir_unrepaired_entries", true).await;
    (cluster, file, copy)
}

/// Drill: WeirRecordsUnrepaired
#[tokio::test(flavor = "multi_thread")]
async fn one_restored_file_repairs_all_replicas() {
    let (cluster, file, copy) = without_a_good_copy().await;
    cluster.kill_and("weir-0", || std::fs::write(file, copy).unwrap());
    has_records(&cluster, "t", &["0", "1", "2"]).await;
    alert(&cluster, "weir_unrepaired_entries", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trim_moves_a_subscription_past_a_lost_batch() {
    let (cluster, ..) = without_a_good_copy().await;
    let (_, _, error) = run(&cluster, &["consume", "t", "--until-end"], "");
    let (_, offset) = error.trim().rsplit_once("the next batch begins at offset ").expect(&error);

    let trim = runbook("WeirRecordsUnrepaired").command("weir topic trim");
    let trim = trim.replace("TOPIC", "t").replace('N', "0").replace("OFFSET", offset);
    weir(&cluster, &format!("{trim} --skip-backlogs --yes"));
    assert!(weir(&cluster, "consume --subscription s --max 1 -o raw").starts_with("2 "));
}

/// Drill: WeirRecordsUnrepaired
#[tokio::test(flavor = "multi_thread")]
async fn an_export_keeps_the_records_around_a_lost_batch() {
    let (cluster, ..) = without_a_good_copy().await;
    let down = cluster.stop();
    let backup = down.data.path().join("rescued");
    export(&folders(down.data.path()), &backup);

    let cluster = started(down).await;
    weir(&cluster, "topic delete t --yes");
    let restore = runbook("WeirRecordsUnrepaired").command("weir restore").replace("TOPIC", "t");
    weir(&cluster, &restore.replace("FILE", backup.to_str().unwrap()));
    has_records(&cluster, "t", &["0", "2"]).await;
    alert(&cluster, "weir_unrepaired_entries", false).await;
}

/// Drill: BrokerRebuilt
#[tokio::test(flavor = "multi_thread")]
async fn the_earlier_store_of_a_rebuilt_broker_can_be_read() {
    let cluster = secure().await;
    weir(&cluster, "publish t kept");
    let cluster = started(cluster.stop()).await;
    let [_, folder, _] = folders(cluster.data.path());
    cluster.kill_and("weir-1", || std::fs::write(folder.join("db/DAMAGED"), "a table\n").unwrap());
    let earlier = folder.join("db.renamed-1");
    eventually("the store is renamed", async || earlier.exists()).await;

    let backup = cluster.data.path().join("rescued");
    export(&[earlier], &backup);
    cluster.ready(1).await;
    in_sync(&administrator(&cluster), "t", 3).await;
    let restore = runbook("BrokerRebuilt")
        .command("weir restore")
        .replace("TOPIC", "t")
        .replace("COPY", "copy");
    weir(&cluster, &restore.replace("FILE", backup.to_str().unwrap()));
    has_records(&cluster, "copy", &["kept"]).await;
}

const UNREPAIRED: &[&str] = &["WeirRecordsUnrepaired"];

/// Damages the record `1` of a lone stopped broker, and starts it.
async fn start_damaged(site: &mut Site) {
    super::damage::damage(site, 0);
    request_scrub(site, 0);
    site.start([0]).await;
    site.fires(UNREPAIRED).await;
}

/// Drill: WeirRecordsUnrepaired
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_shorter_copy_restores_the_file_that_the_log_names() {
    let mut site = Site::running(1).await;
    publish_payloads(&site).await;
    let file = site.volume(0).join("db/000001.payload");
    let copy = std::fs::read(&file).unwrap();
    publish_payloads(&site).await;
    site.stop([0]);
    start_damaged(&mut site).await;
    site.logs("000001.payload").await;

    site.stop([0]);
    std::fs::File::options().write(true).open(file).unwrap().write_all(&copy).unwrap();
    site.start([0]).await;
    site.has_records("t", &[RECORDS, &RECORDS[1..]].concat()).await;
    site.is_quiet(UNREPAIRED).await;
}

/// Drill: WeirRecordsUnrepaired
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_reader_continues_after_a_lost_batch_and_a_trim_ends_the_alert() {
    let mut site = Site::running(1).await;
    publish_payloads(&site).await;
    site.stop([0]);
    start_damaged(&mut site).await;
    site.weir("publish t later");
    site.prints("consume t --until-end", "the next batch begins at offset 3").await;
    assert_eq!(site.weir("consume t --from 3 --until-end --format %o"), "3\n4\n");

    let trim = runbook(UNREPAIRED[0]).command("weir topic trim");
    site.weir(&trim.replace("TOPIC", "t").replace('N', "0").replace("OFFSET", "4 --yes"));
    site.is_quiet(UNREPAIRED).await;
    site.has_records("t", &["later"]).await;
}

/// Drill: WeirRecordsUnrepaired
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_partition_that_cannot_be_opened_is_restored_from_an_export() {
    let mut site = Site::running(1).await;
    publish_payloads(&site).await;
    site.kill(0);
    start_damaged(&mut site).await;
    site.prometheus.shows("weir_damaged_replicas_total{consequence='not_opened'} > 0").await;

    site.stop([0]);
    export(&[site.volume(0)], &site.file("rescued"));
    site.start([0]).await;
    site.weir("topic delete t --yes");
    let restore = runbook(UNREPAIRED[0]).command("weir restore");
    site.weir(&restore.replace("FILE", "rescued").replace("TOPIC", "t"));
    site.is_quiet(UNREPAIRED).await;
    site.has_records("t", &["kept", "0", "2"]).await;
}
