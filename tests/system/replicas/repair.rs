//! Damaged entries, which are repaired with the copies of other replicas.

use super::{files, numbered, payloads, read, readable, synced_by_all};
use crate::cluster::{in_sync, launch, run, start, weir};
use std::path::{Path, PathBuf};
use std::process::Command;
use weir_client::Client;
use weir_client::producer::{Options, Producer};
use weir_harness::{Builder, Cluster, eventually, programs};

const COUNT: u64 = 20;
/// Size of a record that goes to a payload file.
const LARGE: usize = 32 << 10;
/// Size of a record that goes to a blob file, together with its term and its checksum.
const SMALL: usize = 2 << 10;

/// Three stopped brokers that have each record in a batch of its own. After a kill, they need these
/// records for their start.
async fn stopped(bytes: usize, stop: fn(Cluster) -> Builder) -> Builder {
    let (cluster, client) = start(3).await;
    let producer = Producer::open(&client, "t", Options::default()).await.unwrap();
    for at in 0..COUNT {
        producer.send(numbered(at, bytes)).await.unwrap().await.unwrap();
        synced_by_all(&client).await;
    }

    // A start moves the write-ahead log into blob files.
    let (cluster, client) = launch(stop(cluster));
    in_sync(&client, "t", 3).await;
    stop(cluster)
}

fn folder(down: &Builder, broker: u64) -> PathBuf {
    down.data.path().join(format!("weir-{broker}"))
}

/// Changes one byte of a record.
pub(crate) fn damage(down: &Builder, broker: u64, record: u64) {
    let beginning = format!("{record} ....");
    let found = payloads(&folder(down, broker).join("db")).into_iter().find_map(|file| {
        let bytes = std::fs::read(&file).unwrap();
        let at = bytes.windows(beginning.len()).position(|w| w == beginning.as_bytes())?;
        Some((file, bytes, at))
    });

    let (file, mut bytes, at) = found.expect("a file has the record");
    bytes[at + 100] ^= 1;
    std::fs::write(file, bytes).unwrap();
}

pub(crate) fn request_scrub(data: &Path) -> bool {
    let section = weir_harness::manual::section("operations/repair.md", "Damaged data");
    let line = section.command("weir-broker scrub").replace("DATA", data.to_str().unwrap());
    let mut broker = Command::new(programs().join("weir-broker"));
    broker.env("WEIR_NAME", "weir-0"); // as in the container of a broker
    broker.args(line.split(' ').skip(1)).status().unwrap().success()
}

async fn repaired(cluster: &Cluster, broker: usize, entries: u64) {
    cluster.ready(broker).await;
    eventually("the entries are repaired", async || {
        let series = "weir_damaged_replicas_total{consequence=\"repaired\"}";
        let count = cluster.metric(broker, series).await;
        if count >= entries as f64 { Ok(()) } else { Err(count) }
    })
    .await;
}

async fn term(client: &Client) -> u64 {
    eventually("the leader answers", async || {
        let partitions = client.describe(&["t".to_owned()]).await.unwrap_or_default();
        partitions.first().map(|partition| partition.term)
    })
    .await
}

async fn each_replica_has_the_only_copy_of_a_record(bytes: usize, stop: fn(Cluster) -> Builder) {
    let down = stopped(bytes, stop).await;
    for broker in 0..3 {
        (0..3).filter(|kept| *kept != broker).for_each(|kept| damage(&down, broker, 3 * kept + 1));
        assert!(request_scrub(&folder(&down, broker)));
    }
    assert!(!request_scrub(down.data.path()), "no broker reads a request there");

    let (cluster, client) = launch(down);
    for broker in 0..3 {
        repaired(&cluster, broker, 2).await;
        let copied = cluster.metric(broker, "weir_repaired_bytes_total").await;
        assert!(copied < 3.0 * bytes as f64, "two entries took {copied} bytes");
    }
    readable(&client, "t", COUNT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scrub_repairs_payloads_that_only_one_replica_can_read() {
    each_replica_has_the_only_copy_of_a_record(LARGE, Cluster::stop).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_all_cannot_start_repair_each_others_blobs() {
    each_replica_has_the_only_copy_of_a_record(SMALL, Cluster::kill_all).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_repairs_the_entries_of_missing_and_short_files() {
    for (bytes, extension) in [(LARGE, "payload"), (SMALL, "blob")] {
        let down = stopped(bytes, Cluster::stop).await;
        let of = |broker| files(&folder(&down, broker).join("db"), extension);
        of(0).iter().for_each(|file| std::fs::remove_file(file).unwrap());
        of(1).iter().for_each(|file| std::fs::write(file, "").unwrap());

        let (cluster, client) = launch(down);
        repaired(&cluster, 0, COUNT).await;
        repaired(&cluster, 1, COUNT).await;
        readable(&client, "t", COUNT).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_without_a_good_copy_is_reported_and_costs_no_other() {
    let down = stopped(LARGE, Cluster::stop).await;
    (0..3).for_each(|broker| damage(&down, broker, 5));
    let (cluster, client) = launch(down);
    in_sync(&client, "t", 3).await;

    let error = read(&client, "t").await.unwrap_err().to_string();
    assert!(error.contains("the next batch begins at offset 6"), "{error}");
    eventually("the health names the damage", async || {
        let (code, out, _) = run(&cluster, &["cluster", "health", "-o", "json"], "");
        if code != 0 && out.contains("RecordsDamaged") { Ok(()) } else { Err(out) }
    })
    .await;

    let trim = |offset| ["topic", "trim", "t", "--partition", "0", "--before", offset, "--yes"];
    weir(&cluster, &trim("6"));
    assert_eq!(read(&client, "t").await.unwrap().len() as u64, COUNT - 6);

    weir(&cluster, &trim("20"));
    eventually("the damage is removed", async || run(&cluster, &["cluster", "health"], "").0 == 0)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_delivers_the_messages_before_a_batch_without_a_good_copy() {
    let down = stopped(LARGE, Cluster::stop).await;
    (0..3).for_each(|broker| damage(&down, broker, 10));
    let (cluster, client) = launch(down);
    in_sync(&client, "t", 3).await;
    weir(&cluster, &["subscription", "create", "all", "--topic=t"]);
    weir(&cluster, &["subscription", "seek", "all", "--to=earliest"]);

    let first_term = term(&client).await;
    let (_, out, error) =
        run(&cluster, &["consume", "--subscription=all", "--until-end", "-o", "raw"], "");
    let number = |line: &str| line.split_once(' ').unwrap().0.parse::<u64>().unwrap();
    let mut delivered = Vec::from_iter(out.lines().map(number));

    // Leadership moves after a start, and a new leader delivers unacknowledged messages again.
    if term(&client).await > first_term {
        delivered.sort_unstable();
        delivered.dedup();
    }
    assert_eq!(delivered, Vec::from_iter(0..10), "{error}");
    assert!(error.contains("the next batch begins at offset 11"), "{error}");
}
