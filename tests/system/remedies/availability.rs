//! Partitions that lack a leader or a replica, and brokers with a wrong clock.

use super::load::Load;
use super::site::Site;
use super::{alert, arguments, has_records, secure, weir};
use crate::cluster::{administrator, in_sync, preferred_replicas_lead, run};
use weir_harness::manual::runbook;
use weir_harness::{Signal, eventually};

/// Drill: WeirPartitionLeaderless
#[tokio::test(flavor = "multi_thread")]
async fn a_leaderless_partition_names_its_brokers_and_returns_with_them() {
    let cluster = secure().await;
    weir(&cluster, "publish t kept");
    in_sync(&administrator(&cluster), "t", 3).await;
    let signal = |signal| ["weir-1", "weir-2"].map(|name| cluster.signal(name, signal));
    signal(Signal::STOP);
    eventually("the alert", async || cluster.metric(0, "weir_partitions_leaderless").await > 0.0)
        .await;

    let describe =
        runbook("WeirPartitionLeaderless").command("weir topic describe").replace("TOPIC", "t");
    let (_, described, notes) = run(&cluster, &arguments(&describe), "");
    signal(Signal::CONT);
    let lists_all = |line: &str| ["1", "2", "3"].iter().all(|id| line.contains(id));
    assert!(described.lines().any(lists_all), "{described} {notes}");

    alert(&cluster, "weir_partitions_leaderless", false).await;
    has_records(&cluster, "t", &["kept"]).await;
}

pub(super) const FAILURES: &[&str] =
    &["WeirPublishFailuresBurnFast", "WeirPublishFailuresBurnSlowly"];

/// Drill: WeirPartitionUnderReplicated; WeirPartitionLeaderless; WeirBrokerCutOff
/// Drill: WeirPublishFailuresBurnFast; WeirPublishFailuresBurnSlowly
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn publishes_and_replicas_return_with_their_brokers() {
    let mut site = Site::running(3).await;
    let load = Load::start(&site, 100).await;
    site.kill(2);
    site.fires(&["WeirPartitionUnderReplicated"]).await;
    site.kill(1);
    site.fires(&["WeirPartitionLeaderless", "WeirBrokerCutOff"]).await;
    site.fires(FAILURES).await;
    site.prometheus.shows(r#"weir_rejected_total{reason=~"NOT_LEADER|NO_ANSWER"} > 0"#).await;

    site.start([1]).await;
    load.confirms(10).await;
    site.is_quiet(&["WeirPartitionLeaderless", "WeirBrokerCutOff"]).await;
    site.is_quiet(FAILURES).await;
    site.fires(&["WeirPartitionUnderReplicated"]).await;

    site.start([2]).await;
    site.is_quiet(&["WeirPartitionUnderReplicated"]).await;
    load.verify(&site).await;
}

const LAGGING: &[&str] = &["WeirReplicaDoesNotCatchUp", "WeirPartitionUnderReplicated"];

/// Publishes more than the disk of a follower can write. Returns that follower, too.
async fn with_a_lagging_follower() -> (Site, Load, usize) {
    let site = Site::running(3).await;
    let load = Load::start(&site, 900_000).await;
    let follower = (site.leader("load").await + 1) % 3;
    site.machines[follower].power.limit_writes(Some(3 << 20));

    site.fires(LAGGING).await;
    site.prometheus.shows("delta(weir_replication_lag_bytes[20s]) > 0").await;
    (site, load, follower)
}

/// Drill: WeirReplicaDoesNotCatchUp; WeirPartitionUnderReplicated
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_follower_catches_up_with_a_faster_disk() {
    let (site, load, follower) = with_a_lagging_follower().await;
    site.machines[follower].power.limit_writes(None);
    site.is_quiet(LAGGING).await;
    load.verify(&site).await;
}

/// Drill: WeirReplicaDoesNotCatchUp; WeirPartitionUnderReplicated
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_follower_catches_up_while_publishers_pause() {
    let (site, load, _) = with_a_lagging_follower().await;
    load.stop();
    site.is_quiet(LAGGING).await;
    load.verify(&site).await;
}

/// Drill: WeirClockSkew
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_broker_leads_again_after_a_restart_with_the_right_time() {
    let mut site = Site::running(3).await;
    preferred_replicas_lead(&site.client, Some("t")).await;
    let at = site.leader("t").await;
    site.stop([at]);
    site.machines[at].power.jump(60);
    site.spawn(at, "");
    site.fires(&["WeirClockSkew"]).await;
    site.prometheus.shows("weir_clock_wrong == 1 and weir_partitions_led == 0").await;
    site.weir("publish t meanwhile");

    site.machines[at].power.jump(0);
    site.stop([at]);
    site.start([at]).await;
    site.is_quiet(&["WeirClockSkew"]).await;
    preferred_replicas_lead(&site.client, Some("t")).await;
    site.has_records("t", &["kept", "meanwhile"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn records_from_the_future_are_removed_by_a_size_limit() {
    let mut site = Site::running(1).await;
    site.restart_in(3 * 86_400).await;
    site.weir("publish t ahead");
    site.restart_in(0).await;
    site.logs("dated days ahead").await;
    site.weir("bench produce --topic t --records 400 --size 100000");
    site.prometheus.shows(r#"weir_partition_log_bytes{topic="default/t"} > 40e6"#).await;

    site.weir("topic alter t --retention-bytes 1Mi");
    site.prometheus.shows(r#"weir_partition_log_bytes{topic="default/t"} < 20e6"#).await;
}

/// Drill: WeirPublishFailuresBurnFast; WeirPublishFailuresBurnSlowly
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn an_overloaded_broker_accepts_a_lower_load() {
    let site = Site::running(1).await;
    let load = Load::start(&site, 1_000_000).await;
    site.machines[0].power.limit_writes(Some(2 << 20));
    site.prometheus.shows(r#"weir_rejected_total{reason="OVERLOADED"} > 0"#).await;
    site.fires(FAILURES).await;

    load.verify(&site).await;
    let less = Load::start_on(&site, "load", 100).await;
    less.confirms(50).await;
    site.is_quiet(FAILURES).await;
}
