//! Stores in a cluster that the other brokers cannot replace at once.

use super::export;
use super::site::Site;
use crate::cluster::replaced_stores;
use crate::replicas::{files, halve, synced_by_all};
use std::fs;
use weir_harness::manual::{runbook, section};

/// Three brokers, and the one that has the only replica of the topic `single`.
async fn with_an_only_replica() -> (Site, usize) {
    let mut site = Site::running(3).await;
    site.weir("topic create single --replicas 1");
    site.weir("publish single only");
    let holder = site.leader("single").await;
    site.restart_in(0).await;
    (site, holder)
}

/// Publishes the record `last`, kills brokers, and cuts off their write-ahead logs.
async fn cut_logs(site: &mut Site, brokers: &[usize]) {
    site.weir("publish t last");
    synced_by_all(&site.client).await;
    for at in brokers {
        site.kill(*at);
        halve(&files(&site.volume(*at).join("db"), "log").pop().unwrap());
    }
}

/// Starts a broker whose log is cut. Returns the shell command that adds the flag of its error.
pub(super) fn refuses_to_start(site: &mut Site, at: usize) -> String {
    site.spawn(at, "");
    assert_ne!(site.exit_code(at), 0);
    let error = site.log(at);
    assert!(error.contains("acknowledged records are lost"), "{error}");

    let write = error.split(' ').skip_while(|word| *word != "--accept-loss").nth(1).unwrap();
    let page = runbook("A broker refuses to start: acknowledged records are lost");
    format!(r#"set -- "$@" {}"#, page.command("--accept-loss").replace("WRITE", write))
}

async fn is_rebuilt(site: &Site, at: usize) {
    site.prometheus.shows("weir_damaged_replicas_total{consequence='store_rebuilt'} > 0").await;
    site.is_healthy().await;
    assert_eq!(replaced_stores(&site.volume(at)).len(), 1);
}

/// Drill: A broker refuses to start: acknowledged records are lost
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_cut_log_is_rebuilt_once_the_other_brokers_run() {
    let mut site = Site::running(3).await;
    cut_logs(&mut site, &[2]).await;
    site.stop(0..2);
    refuses_to_start(&mut site, 2);

    site.start(0..2).await;
    site.start([2]).await;
    is_rebuilt(&site, 2).await;
    site.has_records("t", &["kept", "last"]).await;
}

/// Drill: A broker refuses to start: acknowledged records are lost
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_cut_log_is_rebuilt_once_its_only_replica_is_exported_and_deleted() {
    let (mut site, holder) = with_an_only_replica().await;
    cut_logs(&mut site, &[holder]).await;
    refuses_to_start(&mut site, holder);

    export(&[site.volume(holder)], &site.file("rescued"));
    site.weir("topic delete single --yes");
    site.prints("cluster status", " 0 without leader").await;
    site.start([holder]).await;
    is_rebuilt(&site, holder).await;

    site.weir("restore rescued --topic single");
    site.has_records("single", &["only"]).await;
    site.has_records("t", &["kept", "last"]).await;
}

/// Drill: A broker refuses to start: acknowledged records are lost
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_cluster_with_cut_logs_on_most_brokers_accepts_both_losses_at_one_start() {
    let mut site = Site::running(3).await;
    site.restart_in(0).await;
    cut_logs(&mut site, &[0, 1]).await;
    site.stop([2]);
    let flags = [refuses_to_start(&mut site, 0), refuses_to_start(&mut site, 1), String::new()];

    let accept =
        section("operations/rescue.md", "Accepting the loss").block("WEIR_ACCEPT_DATA_LOSS");
    for (at, flag) in flags.iter().enumerate() {
        site.spawn(at, &format!("{accept}{flag}"));
    }
    site.is_healthy().await;
    site.weir("publish t again");
    site.has_records("t", &["kept", "last", "again"]).await;
}

/// Drill: WeirReplicaDamaged
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_damaged_store_is_rebuilt_once_its_only_replica_has_copies() {
    let (mut site, holder) = with_an_only_replica().await;
    site.stop([holder]);
    // A broker leaves this note when it finds a damaged table.
    fs::write(site.volume(holder).join("db/DAMAGED"), "a table\n").unwrap();
    site.start([holder]).await;
    site.prometheus.shows("weir_store_damaged == 1").await;
    site.fires(&["WeirReplicaDamaged"]).await;
    site.prints("cluster health -o json", "StoreDamaged").await;

    site.weir(
        &runbook("WeirReplicaDamaged").command("weir topic alter").replace("TOPIC", "single"),
    );
    is_rebuilt(&site, holder).await;
    site.is_quiet(&["WeirReplicaDamaged"]).await;
    site.has_records("single", &["only"]).await;
}
