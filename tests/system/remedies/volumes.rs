//! Volumes that have lost acknowledged writes.

use super::export;
use super::site::Site;
use super::stores::refuses_to_start;
use crate::cluster::replaced_stores;
use crate::faults::copy_folder;
use crate::replicas::{files, halve, synced_by_all};
use std::fs;
use weir_harness::manual::section;

const ROLLED_BACK: &[&str] = &["WeirVolumesRolledBack"];
const ALL: &[&str] = &["kept", "a", "b", "c"];

/// Exchanges the store of a stopped broker with its copy.
fn swap(site: &Site, at: usize) {
    let store = site.volume(at).join("db");
    let copy = site.file(&format!("copy-{at}"));
    let aside = site.file("aside");
    for (from, to) in [(&store, &aside), (&copy, &store), (&aside, &copy)] {
        fs::rename(from, to).unwrap();
    }
}

/// Three stopped brokers with [`ALL`] records, and copies of one instant that have only the first.
async fn stopped_with_copies() -> Site {
    let mut site = Site::running(3).await;
    site.weir("subscription create s --topic t");
    site.stop(0..3);
    for at in 0..3 {
        for name in ["copy", "snapshot"] {
            copy_folder(&site.volume(at).join("db"), &site.file(&format!("{name}-{at}")));
        }
    }

    site.start(0..3).await;
    for value in &ALL[1..] {
        site.weir(&format!("publish t {value}"));
    }
    synced_by_all(&site.client).await;
    site.stop(0..3);
    site
}

/// Starts two of three brokers with their copies.
async fn with_a_rolled_back_majority() -> Site {
    let mut site = stopped_with_copies().await;
    (0..2).for_each(|at| swap(&site, at));
    (0..3).rev().for_each(|at| site.spawn(at, ""));
    site.fires(ROLLED_BACK).await;
    site.prometheus.shows("count(weir_rolled_back_volumes == 2) == 3").await;
    site
}

async fn continues_with(site: &Site, records: &[&str]) {
    site.is_healthy().await;
    site.is_quiet(ROLLED_BACK).await;
    site.weir("publish t again");
    site.has_records("t", &[records, &["again"]].concat()).await;
}

/// Drill: WeirVolumesRolledBack
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn one_rolled_back_broker_is_rebuilt_and_keeps_its_old_data() {
    let mut site = stopped_with_copies().await;
    swap(&site, 0);
    // Without the third broker, the alert lasts until it is scraped.
    (0..2).for_each(|at| site.spawn(at, ""));
    site.fires(ROLLED_BACK).await;

    site.start([2]).await;
    continues_with(&site, ALL).await;
    assert_eq!(replaced_stores(&site.volume(0)).len(), 1);
}

/// Drill: WeirVolumesRolledBack
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_rolled_back_majority_gets_its_newest_volumes_again() {
    let mut site = with_a_rolled_back_majority().await;
    site.stop(0..2);
    (0..2).for_each(|at| swap(&site, at));
    site.start(0..2).await;
    continues_with(&site, ALL).await;
}

/// Drill: WeirVolumesRolledBack
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn all_volumes_are_restored_from_one_instant() {
    let mut site = with_a_rolled_back_majority().await;
    site.stop(0..3);
    for at in 0..3 {
        fs::remove_dir_all(site.volume(at).join("db")).unwrap();
        copy_folder(&site.file(&format!("snapshot-{at}")), &site.volume(at).join("db"));
    }
    site.start(0..3).await;
    continues_with(&site, &["kept"]).await;
}

/// Drill: WeirVolumesRolledBack
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn an_accepted_loss_continues_from_the_newest_volume() {
    let mut site = with_a_rolled_back_majority().await;
    site.stop(0..3);
    let accept =
        section("operations/rescue.md", "Accepting the loss").block("WEIR_ACCEPT_DATA_LOSS");
    (0..3).for_each(|at| site.spawn(at, &accept));
    continues_with(&site, ALL).await;
}

/// Drill: WeirCommittedLogLost
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn records_that_the_leader_lacks_are_exported_and_published_again() {
    let mut site = stopped_with_copies().await;
    // Nobody notices the older volumes while the third broker is away.
    (0..2).for_each(|at| swap(&site, at));
    site.start(0..2).await;
    site.stop(0..2);
    site.start(0..2).await;
    site.weir("publish t other");
    site.spawn(2, "");
    site.fires(&["WeirCommittedLogLost"]).await;
    site.logs("acknowledged records are missing").await;
    site.has_records("t", &["kept", "other"]).await;

    site.stop([2]);
    let mut rescue = Site::stopped(1);
    export(&[site.volume(2)], &rescue.file("rescued"));
    rescue.start([0]).await;
    rescue.weir("restore rescued --replicas 1");
    rescue.has_records("t", ALL).await;

    site.weir("subscription seek s --to 1");
    for value in rescue.weir("consume t --from 1 --until-end -o raw").lines() {
        site.weir(&format!("publish t {value}"));
    }
    assert_eq!(site.weir("consume --subscription s --max 4 -o raw"), "other\na\nb\nc\n");

    fs::rename(site.volume(2), site.file("other-copy")).unwrap();
    site.start([2]).await;
    site.is_quiet(&["WeirCommittedLogLost"]).await;
    continues_with(&site, &["kept", "other", "a", "b", "c"]).await;
}

/// Cuts off the write-ahead log of a lone broker. Returns the result of [`refuses_to_start`], too.
async fn refusing_to_start() -> (Site, String) {
    let mut site = Site::running(1).await;
    site.restart_in(0).await;
    fs::write(site.file("value"), format!("last {}", ".".repeat(4_000))).unwrap();
    site.weir("publish t --file value");
    site.kill(0);

    let store = site.volume(0).join("db");
    copy_folder(&store, &site.file("copy"));
    halve(&files(&store, "log").pop().unwrap());
    let add_flag = refuses_to_start(&mut site, 0);
    (site, add_flag)
}

/// Drill: A broker refuses to start: acknowledged records are lost
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_lone_broker_loses_nothing_with_its_restored_log() {
    let (mut site, _) = refusing_to_start().await;
    for log in files(&site.file("copy"), "log") {
        fs::copy(&log, site.volume(0).join("db").join(log.file_name().unwrap())).unwrap();
    }
    site.start([0]).await;
    continues_with(&site, &["kept", "last"]).await;
}

/// Drill: A broker refuses to start: acknowledged records are lost
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_lone_broker_starts_once_with_the_flag_that_its_error_names() {
    let (mut site, add_flag) = refusing_to_start().await;
    site.spawn(0, &add_flag);
    site.has_records("t", &["kept"]).await;

    site.restart_in(0).await;
    continues_with(&site, &["kept"]).await;
}
