//! Each consequence of damage, and the scrub.

use super::site::Site;
use serde_json::json;
use std::fs;
use weir_harness::Cluster;

pub(super) const RECORDS: &[&str] = &["kept", "0", "1", "2"];

/// Adds three records to `t` that are large enough for a payload file.
pub(super) async fn publish_payloads(site: &Site) {
    for record in 0..3 {
        fs::write(site.file("value"), format!("{record} {}", ".".repeat(20_000))).unwrap();
        site.weir("publish t --file value");
    }
    if site.size() > 1 {
        crate::replicas::synced_by_all(&site.client).await;
    }
}

/// Changes a byte of the record `1`.
pub(super) fn damage(site: &Site, at: u64) {
    crate::replicas::repair::damage(&Cluster::builder().data(site.data.path()), at, 1);
}

pub(super) fn request_scrub(site: &Site, at: usize) {
    assert!(crate::replicas::repair::request_scrub(&site.volume(at)));
}

/// Three stopped brokers whose start does not need their payloads.
async fn stopped_with_payloads() -> Site {
    let mut site = Site::running(3).await;
    publish_payloads(&site).await;
    site.restart_in(0).await;
    site.stop(0..3);
    site
}

async fn reports(site: &Site, consequence: &str) {
    let series = format!("weir_damaged_replicas_total{{consequence='{consequence}'}} > 0");
    site.prometheus.shows(&series).await;
    site.fires(&["WeirReplicaDamaged"]).await;
}

async fn is_whole(site: &Site, records: &[&str]) {
    site.is_healthy().await;
    site.is_quiet(&["WeirReplicaDamaged", "WeirRecordsUnrepaired"]).await;
    site.has_records("t", records).await;
}

/// Drill: Damaged data; WeirReplicaDamaged
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_requested_scrub_repairs_a_suspect_disk_that_is_then_replaced() {
    let mut site = stopped_with_payloads().await;
    site.start(0..3).await;
    site.prometheus.shows("weir_scrubbed_bytes_total{pod='weir-2'} > 60000").await;
    damage(&site, 2);

    request_scrub(&site, 2);
    site.logs("the scrub has read all logs").await;
    reports(&site, "repaired").await;

    site.replace(2, "cluster drain ID").await;
    is_whole(&site, RECORDS).await;
}

/// Drill: WeirReplicaDamaged
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_replica_for_which_no_copy_fits_is_rebuilt() {
    let mut site = Site::running(3).await;
    publish_payloads(&site).await;
    site.kill(2);
    damage(&site, 2);
    // Replicas end the parts of their logs at different entries, so the cut must span two parts.
    for _ in 0..2 {
        site.weir("bench produce --topic t --records 200 --size 100000");
    }
    site.weir("topic trim t --before latest --yes");
    site.prometheus.shows("count(weir_retention_deleted_bytes_total > 60000) == 2").await;
    site.weir("publish t later");

    site.start([2]).await;
    reports(&site, "quarantined").await;
    is_whole(&site, &["later"]).await;
}

/// Drill: WeirReplicaDamaged; WeirRecordsUnrepaired
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn damage_is_repaired_once_the_broker_with_the_good_copy_returns() {
    let mut site = stopped_with_payloads().await;
    for at in 0..2 {
        damage(&site, at as u64);
        request_scrub(&site, at);
    }
    site.start(0..2).await;
    reports(&site, "kept_in_service").await;
    site.fires(&["WeirRecordsUnrepaired"]).await;
    site.prints("cluster health -o json", "RecordsDamaged").await;

    site.start([2]).await;
    is_whole(&site, RECORDS).await;
}

/// Drill: WeirReplicaDamaged
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_restart_opens_a_replica_that_could_not_be_read() {
    let mut site = Site::running(3).await;
    publish_payloads(&site).await;
    site.kill(2);
    site.machines[2].power.fail_reads(true);
    site.spawn(2, "");
    reports(&site, "not_opened").await;

    site.machines[2].power.fail_reads(false);
    site.stop([2]);
    site.start([2]).await;
    is_whole(&site, RECORDS).await;
}

/// Drill: WeirReplicaDamaged
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_leader_whose_reads_keep_failing_is_drained() {
    let mut site = stopped_with_payloads().await;
    site.start(0..3).await;
    crate::cluster::preferred_replicas_lead(&site.client, Some("t")).await;
    let leader = site.leader("t").await;
    site.stop([leader]);
    site.machines[leader].power.fail_reads(true);
    site.start([leader]).await;
    crate::cluster::preferred_replicas_lead(&site.client, Some("t")).await;
    let reader = weir_harness::Spawned::new(&mut site.command("consume t --until-end --format %o"));
    reports(&site, "read_failed").await;
    drop(reader);

    site.replace(leader, "cluster drain ID").await;
    is_whole(&site, RECORDS).await;
}

/// Drill: WeirScrubOverdue
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn an_overdue_scrub_completes_once_reads_succeed() {
    let mut site = stopped_with_payloads().await;
    // The scrub counts running time, which no clock can skip. This pass has been stuck for six days.
    let days = |days: u64| json!({"secs": days * 86_400 + 1, "nanos": 0});
    let progress = json!({"group": 0, "is_complete": false, "is_urgent": false,
        "pass_age": days(6), "age": days(7)});
    fs::write(site.volume(2).join("scrub"), progress.to_string()).unwrap();
    site.machines[2].power.fail_reads(true);
    site.start(0..3).await;
    site.fires(&["WeirScrubOverdue"]).await;
    site.logs("a read failed").await;

    site.machines[2].power.fail_reads(false);
    site.is_quiet(&["WeirScrubOverdue"]).await;
    site.has_records("t", RECORDS).await;
}

/// Drill: BrokerRebuilt; WeirReplicaDamaged
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn the_earlier_store_of_a_rebuilt_broker_is_deleted() {
    let mut site = Site::running(3).await;
    let id = site.id(2).await;
    site.kill(2);
    let store = site.volume(2).join("db");
    let manifest = fs::read_to_string(store.join("CURRENT")).unwrap();
    fs::remove_file(store.join(manifest.trim())).unwrap();
    site.start([2]).await;
    reports(&site, "store_rebuilt").await;
    site.prometheus.shows("weir_earlier_stores_bytes > 0").await;
    is_whole(&site, &["kept"]).await;
    assert_ne!(site.id(2).await, id);

    fs::remove_dir_all(&crate::cluster::replaced_stores(&site.volume(2))[0]).unwrap();
    site.prometheus.shows("weir_earlier_stores_bytes{pod='weir-2'} == 0").await;
    site.kill(0);
    site.has_records("t", &["kept"]).await;
}
