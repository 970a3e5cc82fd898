//! Slow disks, and quotas that slow clients.

use super::load::Load;
use super::site::Site;
use crate::cluster::preferred_replicas_lead;
use weir_harness::manual::runbook;

/// Drill: WeirSyncSlow; WeirPublishSlow; WeirPublishLatencyBurnsFast; WeirPublishLatencyBurnsSlowly
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn publishes_are_fast_again_once_the_syncs_are() {
    let alerts = [
        "WeirSyncSlow",
        "WeirPublishSlow",
        "WeirPublishLatencyBurnsFast",
        "WeirPublishLatencyBurnsSlowly",
    ];
    let site = Site::running(3).await;
    let load = Load::start(&site, 100).await;
    site.machines.iter().for_each(|machine| machine.power.delay_syncs(800));
    site.fires(&alerts).await;

    site.machines.iter().for_each(|machine| machine.power.delay_syncs(0));
    load.confirms(50).await;
    site.is_quiet(&alerts).await;
    load.verify(&site).await;
}

/// Slows the disk of a leader until it gives its leadership away. Returns that broker, too.
async fn with_a_slow_disk() -> (Site, Load, usize) {
    let site = Site::running(3).await;
    let load = Load::start(&site, 100).await;
    preferred_replicas_lead(&site.client, None).await;
    // The two topics have different leaders, and the load needs the first broker.
    let slow = site.leader("t").await.max(site.leader("load").await);
    site.machines[slow].power.delay_syncs(400);

    site.fires(&["WeirDiskSlow"]).await;
    site.prometheus.shows("weir_disk_slow == 1 and weir_partitions_led == 0").await;
    (site, load, slow)
}

/// Drill: WeirDiskSlow
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_broker_leads_again_after_its_disk_has_recovered() {
    let (site, load, slow) = with_a_slow_disk().await;
    site.machines[slow].power.delay_syncs(0);
    site.is_quiet(&["WeirDiskSlow"]).await;
    site.prometheus.shows(&format!("weir_partitions_led{{pod='weir-{slow}'}} > 0")).await;
    load.verify(&site).await;
}

/// Drill: WeirDiskSlow
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_broker_whose_disk_stays_slow_is_drained() {
    let (mut site, load, slow) = with_a_slow_disk().await;
    let drain = runbook("WeirDiskSlow").command("weir cluster drain");
    let (_, _, refusal) = site.run(&drain.replace("ID", &site.id(slow).await.to_string()));
    assert!(refusal.contains("wants 3 replicas"), "a drain needs a fourth broker: {refusal}");

    site.replace(slow, &drain).await;
    site.is_quiet(&["WeirDiskSlow", "WeirPartitionUnderReplicated"]).await;
    load.verify(&site).await;
}

/// Drill: WeirClientsThrottled
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn clients_stop_waiting_with_a_higher_quota_or_less_load() {
    let alert = ["WeirClientsThrottled"];
    let site = Site::running(1).await;
    let load = Load::start(&site, 10_000).await;
    let of_callers = |rate: &str| {
        site.configure(&format!("quotas: {{default: {{publishBytesPerSecond: {rate}}}}}"))
    };
    let of_topic = |rate: &str| {
        site.weir(&format!("topic alter load --limits-publish-bytes-per-second {rate}"));
    };

    for set_quota in [&of_callers as &dyn Fn(&str), &of_topic] {
        set_quota("50Ki");
        site.fires(&alert).await;
        set_quota("10Mi");
        site.is_quiet(&alert).await;
    }
    let line = site.logs("callers wait for a quota").await;
    assert!(line.contains("CN=admin"), "{line}");

    of_topic("50Ki");
    site.fires(&alert).await;
    load.verify(&site).await;
    let _less = Load::start_on(&site, "load", 100).await;
    site.is_quiet(&alert).await;
}
