//! Damage that the brokers cannot repair in place.

use super::{alert, export, folders, has_records, secure, started, weir};
use crate::cluster::{administrator, good, in_sync, run};
use crate::replicas::repair::damage;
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
