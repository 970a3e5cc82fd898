//! Recovery of a broker that was stopped while the others received records at full load: the time
//! until it is in sync again under that load, and the disk space that all brokers use meanwhile.
//! `make away` runs this test. It takes minutes and up to 15 GB.

use crate::cluster::{in_sync, launch, make_topic_of};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use weir_client::{Client, proto as v1};
use weir_harness::{Cluster, MEMORY_LIMIT, Spawned, disk_bytes, setting};

/// Size limit of each partition, in bytes.
const KEPT: u64 = 512 << 20;
const PARTITIONS: u32 = 3;
/// Limit for the data folders of all brokers together, in bytes.
const DISK_BYTES_MAX: u64 = 15_000_000_000;
/// Limit for the time until all replicas are in sync again. A replica that got only what the disk
/// leaves would never catch up.
const IN_SYNC_WITHIN: Duration = Duration::from_secs(600);
const GONE: &str = "weir-2";

/// Returns whether all replicas are in sync, the disk usage in bytes, and a description of both.
async fn look(cluster: &Cluster, client: &Client) -> (bool, u64, String) {
    let statuses = client.describe(&["load".to_owned()]).await.unwrap_or_else(|error| {
        println!("no status: {error}");
        Vec::new()
    });
    let in_sync =
        |p: &v1::PartitionStatus| p.replicas.iter().filter(|r| r.in_sync && r.voter).count();
    let behind =
        |p: &v1::PartitionStatus| p.replicas.iter().map(|r| r.bytes_behind).max().unwrap_or(0);
    let mib = |bytes: u64| bytes >> 20;
    let partition = |p: &v1::PartitionStatus| {
        let (in_sync, behind, kept) = (in_sync(p), mib(behind(p)), mib(p.log_bytes));
        format!(
            "{in_sync} in sync, {behind} of {kept} MiB behind, slowed {}%, at {}",
            p.slowed_percent, p.high_watermark
        )
    };
    let disks = ["weir-0", "weir-1", GONE].map(|name| disk_bytes(&cluster.data.path().join(name)));
    let all: u64 = disks.iter().sum();
    assert!(all < DISK_BYTES_MAX, "{disks:?} bytes are on disk");
    let text: Vec<String> = statuses.iter().map(partition).collect();
    let done = statuses.len() == PARTITIONS as usize && statuses.iter().all(|p| in_sync(p) == 3);
    (done, all, format!("disks {:?} MiB; {}", disks.map(mib), text.join("; ")))
}

async fn end(client: &Client) -> u64 {
    client.describe(&["load".to_owned()]).await.unwrap().iter().map(|p| p.high_watermark).sum()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes, a processor and gigabytes: make away"]
async fn a_broker_that_was_stopped_under_full_load_is_in_sync_again_while_the_load_continues() {
    let away = Duration::from_secs(setting("AWAY", 90));
    let (cluster, client) = launch(Cluster::builder().brokers(3).arg("--no-restart"));
    let spec = v1::TopicSpec {
        partitions: PARTITIONS,
        replicas: 3,
        retention_bytes: Some(KEPT),
        ..Default::default()
    };
    make_topic_of(&client, "load", spec).await;
    in_sync(&client, "load", 3).await;
    let mut load = cluster.weir();
    load.args(["bench", "produce", "--topic", "load", "--size", "1024", "--records", "1000000000"]);
    let _load = Spawned::new(load.stdout(Stdio::null()).stderr(Stdio::null()));
    tokio::time::sleep(Duration::from_secs(20)).await;
    // its command line, with which it is started again
    let line = cluster.process(GONE).unwrap().arguments();
    cluster.kill(GONE);
    let (begun, before) = (Instant::now(), end(&client).await);
    let mut most = 0;
    while begun.elapsed() < away {
        tokio::time::sleep(Duration::from_secs(5)).await;
        let (_, disk, seen) = look(&cluster, &client).await;
        most = most.max(disk);
        println!("{:>4} s away: {seen}", begun.elapsed().as_secs());
    }
    let published = end(&client).await;
    let rate = published.saturating_sub(before) as f64 / begun.elapsed().as_secs_f64();
    // a broker exits when the pipe at its standard input is closed
    let mut back = Command::new(&line[0]);
    back.args(&line[1..]).env("WEIR_MEMORY_LIMIT", MEMORY_LIMIT.to_string());
    let _back = Spawned::new(back.stdin(Stdio::piped()));
    let begun = Instant::now();
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let (done, disk, seen) = look(&cluster, &client).await;
        most = most.max(disk);
        println!("{:>4} s back: {seen}", begun.elapsed().as_secs());
        if done {
            break;
        }
        assert!(begun.elapsed() < IN_SYNC_WITHIN, "not in sync");
    }
    let took = begun.elapsed();
    let then = end(&client).await.saturating_sub(published) as f64 / took.as_secs_f64();
    println!(
        "away for {away:?} at {rate:.0} records/s; in sync {took:.1?} after its start, \
         at {then:.0} records/s; {} MiB on three disks at most, of {} MiB that are to be kept",
        most >> 20,
        u64::from(PARTITIONS) * 3 * (KEPT >> 20),
    );
}
