//! Partitions that lack a leader or a replica.

use super::{alert, arguments, has_records, secure, weir};
use crate::cluster::{administrator, in_sync, run};
use weir_harness::manual::runbook;
use weir_harness::{Signal, eventually};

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
