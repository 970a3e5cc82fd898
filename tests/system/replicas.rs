//! Replicas that are repaired or rebuilt: after damage, after the removal of a broker, and with the
//! largest batches. The tests run three real processes.

pub(crate) mod repair;

use crate::cluster;
use crate::cluster::{
    change, empty, in_sync, launch, make_topic, make_topic_of, metadata_shows, next, publish_all,
    refreshed, replaced_stores, start, start_with_partitions,
};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use weir_client::consumer::{From, read_partition};
use weir_client::producer::{Options, Producer};
use weir_client::{Client, Error, Record};
use weir_harness::{Builder, Cluster, PATIENCE, eventually, requests};
use weir_proto::v1;

fn numbered(at: u64, bytes: usize) -> Record {
    let mut value = format!("{at} ").into_bytes();
    value.resize(bytes, b'.');
    Record { value: Some(value.into()), ..Default::default() }
}

/// Publishes `count` values of `bytes` each, and waits for their acknowledgements.
async fn publish(client: &Client, topic: &str, count: u64, bytes: usize) {
    publish_all(client, topic, (0..count).map(|at| numbered(at, bytes))).await.unwrap();
}

/// Publishes values of 1 KiB in rounds so small that they are in the write-ahead log.
async fn publish_singly(client: &Client, topic: &str, count: u64) {
    let producer = Producer::open(client, topic, Options::default()).await.unwrap();
    for at in 0..count {
        producer.send(numbered(at, 1 << 10)).await.unwrap().await.unwrap();
    }
}

/// Reads a topic of one partition. Returns the number of occurrences of each value, or the first
/// error.
async fn read(client: &Client, topic: &str) -> Result<HashMap<u64, u32>, Error> {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(16);
    tokio::spawn(read_partition(client.clone(), topic.to_owned(), 0, From::Earliest, true, sender));
    let mut out = HashMap::new();
    while let Some(messages) = receiver.recv().await {
        for message in messages? {
            let value = message.record.value.unwrap();
            let end = value.iter().position(|b| *b == b' ').unwrap();
            *out.entry(std::str::from_utf8(&value[..end]).unwrap().parse().unwrap())
                .or_insert(0) += 1;
        }
    }
    Ok(out)
}

/// Waits until a topic has each of `count` values once.
async fn readable(client: &Client, topic: &str, count: u64) {
    eventually("all records are readable", async || match read(client, topic).await {
        Ok(seen) if seen == (0..count).map(|at| (at, 1)).collect() => Ok(()),
        other => Err(other.map(|seen| (seen.len(), seen.values().sum::<u32>()))),
    })
    .await;
}

/// Waits until all replicas of `t` have synced its whole log. A publish waits only for a majority,
/// and damage to unsynced data is a torn tail, which needs no rebuild.
pub(crate) async fn synced_by_all(client: &Client) {
    eventually("no replica is behind", async || {
        let statuses = client.describe(&["t".to_owned()]).await.unwrap_or_default();
        let replicas = statuses.iter().flat_map(|status| &status.replicas);
        if replicas.filter(|r| r.entries_behind == 0).count() == 3 { Ok(()) } else { Err(statuses) }
    })
    .await;
}

pub(crate) fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let list = std::fs::read_dir(folder).unwrap().filter_map(|e| Some(e.ok()?.path()));
    let mut list: Vec<PathBuf> =
        list.filter(|p| p.extension().is_some_and(|e| e == extension)).collect();
    list.sort();
    list
}

/// Returns the files with payloads: those of large rounds, and RocksDB's with those of small ones.
fn payloads(folder: &Path) -> Vec<PathBuf> {
    [files(folder, "payload"), files(folder, "blob")].concat()
}

/// Flips one bit in the middle of a file.
fn flip(file: &Path) {
    let mut bytes = std::fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 4;
    std::fs::write(file, bytes).unwrap();
}

/// Cuts off the second half of a file.
pub(crate) fn halve(file: &Path) {
    let whole = std::fs::read(file).unwrap();
    std::fs::write(file, &whole[..whole.len() / 2]).unwrap();
}

/// Kills a broker, and changes its folder before it is started again.
async fn killed(cluster: &Cluster, name: &str, meanwhile: impl Fn(&Path) -> bool) {
    let folder = cluster.data.path().join(name).join("db");
    // the write-ahead log is written to table and blob files at each start
    eventually("the folder has the required files", async || {
        let before = cluster.process(name);
        let is_changed = cluster.kill_and(name, || meanwhile(&folder));
        if !is_changed {
            cluster.started_again(name, before).await;
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        is_changed
    })
    .await;
}

/// The partitions in which no broker of this name votes, as their leaders see it: other brokers
/// hear of it later. What is not caught up does not vote. An error where a leader says nothing.
async fn without_vote_of(client: &Client, name: &str) -> Result<Vec<String>, Error> {
    let metadata = refreshed(client).await.metadata.clone();
    // the earlier broker, whose disk was lost, may still be listed as a voter
    let id = metadata.brokers.iter().filter(|b| b.name == name).map(|b| b.id).max();
    let statuses = client.describe(&[]).await?;
    let votes = |p: &v1::Partition| {
        let status = statuses.iter().filter(|s| s.group == p.group).max_by_key(|s| s.term);
        status.into_iter().flat_map(|s| &s.replicas).any(|r| r.voter && Some(r.broker) == id)
    };
    let partitions = metadata.topics.iter().flat_map(|t| t.partitions.iter().map(|p| (&t.name, p)));
    let silent = partitions.clone().find(|(_, p)| statuses.iter().all(|s| s.group != p.group));
    if let Some((topic, partition)) = silent {
        let last = format!("the leader of {topic}/{} does not report", partition.partition);
        return Err(Error::Deadline { after: PATIENCE, last });
    }
    Ok(partitions
        .filter(|(_, p)| !votes(p))
        .map(|(topic, p)| format!("{topic}/{}", p.partition))
        .collect())
}

/// Kubernetes counts ready pods. A broker with missing data must not be ready, or the next node is
/// drained too early.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_lost_its_disk_is_ready_only_once_all_its_replicas_have_caught_up() {
    let (cluster, client) = start_with_partitions(3, 3).await;
    publish(&client, "t", 2_000, 50 << 10).await;
    in_sync(&client, "t", 3).await;
    let before = cluster.process("weir-2");
    cluster.kill_and("weir-2", || {
        std::fs::remove_dir_all(cluster.data.path().join("weir-2/db")).unwrap()
    });
    cluster.started_again("weir-2", before).await;
    let (end, mut said) = (Instant::now() + PATIENCE, std::collections::BTreeSet::new());
    loop {
        assert!(Instant::now() < end, "not ready: {said:?}");
        let answer = cluster.get(2, "/readyz").await.unwrap_or_default();
        if answer.contains("200 OK") {
            break;
        }
        said.extend(answer.lines().last().map(str::to_owned));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let lacks = eventually("all report", async || without_vote_of(&client, "weir-2").await).await;
    assert!(lacks.is_empty(), "ready, and not a voter of {lacks:?}; before: {said:?}");
    in_sync(&client, "t", 3).await;
    assert!(said.iter().any(|s| s.contains("have not caught up")), "{said:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_newest_payloads_were_cut_off_is_repaired() {
    let (cluster, client) = start(3).await;
    publish(&client, "t", 50, 32 << 10).await;
    synced_by_all(&client).await;
    killed(&cluster, "weir-1", |db| files(db, "payload").last().inspect(|f| halve(f)).is_some())
        .await;
    eventually("the damage is reported", async || {
        let metrics = cluster.get(1, "/metrics").await.unwrap_or_default();
        let damaged = |line: &str| line.starts_with("weir_damaged_replicas_total{");
        metrics.lines().any(|line| damaged(line) && !line.ends_with(" 0"))
    })
    .await;
    in_sync(&client, "t", 3).await;
    cluster.kill("weir-0");
    readable(&client, "t", 50).await;
}

/// Waits until a broker with another id has replaced the second one, with all its replicas.
async fn replaced(client: &Client) {
    metadata_shows(client, "a new broker under the old name", |known| {
        known.metadata.brokers.len() == 3 && known.metadata.brokers.iter().all(|b| b.id != 2)
    })
    .await;
    in_sync(client, "t", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_store_is_replaced_and_rebuilt_from_the_other_brokers() {
    let (cluster, client) = start(3).await;
    publish_singly(&client, "t", 200).await;
    synced_by_all(&client).await;
    killed(&cluster, "weir-1", |db| {
        // in the middle of synced data, so it is not a torn tail
        let logs = files(db, "log");
        let log = logs.iter().find(|l| std::fs::metadata(l).is_ok_and(|m| m.len() > 100_000));
        log.inspect(|log| flip(log)).is_some()
    })
    .await;
    replaced(&client).await;
    assert_eq!(replaced_stores(&cluster.data.path().join("weir-1")).len(), 1);
    cluster.kill("weir-0"); // the rebuilt broker and one other are a majority
    readable(&client, "t", 200).await;
}

/// Waits until the second broker is [`replaced`] and all records are readable. Returns the folder
/// of its earlier store.
async fn rebuilt(cluster: &Cluster, client: &Client, count: u64) -> PathBuf {
    replaced(client).await;
    let cluster_now = refreshed(client).await;
    let new = cluster_now.metadata.brokers.iter().find(|b| b.name == "weir-1").unwrap();
    assert!(
        new.rebuilt_because.starts_with("its store was damaged: "),
        "the metadata does not contain the reason: {new:?}"
    );
    let metrics = cluster.metrics(1).await;
    assert!(
        metrics.contains("weir_damaged_replicas_total{consequence=\"store_rebuilt\"} 1"),
        "{metrics}"
    );
    let mut stores = replaced_stores(&cluster.data.path().join("weir-1"));
    assert_eq!(stores.len(), 1, "the store was not rebuilt exactly once");
    readable(client, "t", count).await;
    stores.remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_any_table_leads_to_one_rebuild() {
    let (cluster, client) = start(3).await;
    publish(&client, "t", 200, 1 << 10).await;
    // The largest tables are those of the state and of the log. The damage may be found at the
    // start, in an election or by a compaction.
    killed(&cluster, "weir-1", |db| {
        let mut tables = files(db, "sst");
        tables.sort_by_key(|t| std::fs::metadata(t).map_or(0, |m| m.len()));
        tables.iter().rev().take(2).for_each(|t| flip(t));
        tables.len() > 1
    })
    .await;
    // the start may find the damage; otherwise reading all records does
    let damaged = rebuilt(&cluster, &client, 200).await;
    assert_eq!(verify(&damaged)["remedy"], "rebuild");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_manifest_leads_to_one_rebuild() {
    let (cluster, client) = start(3).await;
    publish(&client, "t", 200, 1 << 10).await;
    killed(&cluster, "weir-1", |db| {
        let all = std::fs::read_dir(db).unwrap().filter_map(|e| Some(e.ok()?.path()));
        let manifest = all
            .into_iter()
            .find(|p| p.file_name().unwrap().to_str().unwrap().starts_with("MANIFEST"));
        manifest.is_some_and(|manifest| std::fs::remove_file(manifest).is_ok())
    })
    .await;
    rebuilt(&cluster, &client, 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_write_ahead_log_leads_to_one_rebuild() {
    let (cluster, client) = start(3).await;
    publish_singly(&client, "t", 200).await;
    synced_by_all(&client).await;
    killed(&cluster, "weir-1", |db| {
        let logs = files(db, "log");
        let large = logs.iter().find(|l| std::fs::metadata(l).is_ok_and(|m| m.len() > 100_000));
        large.inspect(|log| halve(log)).is_some()
    })
    .await;
    rebuilt(&cluster, &client, 200).await;
}

/// Returns the report of `weir-broker verify` on a data folder, or on a renamed store.
fn verify(folder: &Path) -> serde_json::Value {
    let mut broker = std::process::Command::new(weir_harness::programs().join("weir-broker"));
    let output = broker.args(["verify", "-o", "json"]).arg(folder).output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

/// Returns a single killed broker whose records are in payload files.
async fn alone_with_files() -> Builder {
    let (cluster, client) = start(1).await;
    publish(&client, "t", 700, 32 << 10).await;
    let (cluster, client) = launch(cluster.kill_all());
    make_topic(&client, "t", 1, 1).await;
    make_topic(&client, "u", 1, 1).await;
    publish(&client, "u", 10, 100).await;
    cluster.kill_all()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_broker_serves_what_it_can_read_and_all_once_files_are_restored() {
    let mut down = alone_with_files().await;
    let (db, away) = (down.data.path().join("db"), down.data.path().join("away"));
    std::fs::create_dir(&away).unwrap();
    let moved = |from: &Path, to: &Path| {
        for file in payloads(from) {
            std::fs::rename(&file, to.join(file.file_name().unwrap())).unwrap();
        }
    };
    moved(&db, &away);
    assert_eq!(verify(db.parent().unwrap())["remedy"], "restore");
    for _ in 0..2 {
        let (cluster, client) = launch(down);
        readable(&client, "u", 10).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        down = cluster.kill_all();
    }
    moved(&away, &db);
    assert_eq!(verify(db.parent().unwrap())["remedy"], "none");
    let (_cluster, client) = launch(down);
    readable(&client, "t", 700).await;
    publish(&client, "t", 1, 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_broker_with_a_damaged_state_names_the_remedy() {
    let down = alone_with_files().await;
    let tables = files(&down.data.path().join("db"), "sst");
    tables.iter().for_each(|table| flip(table));
    assert!(!tables.is_empty(), "no table was damaged");
    let (_, text) = down.refused();
    assert!(text.contains("restore the damaged file"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_broker_without_its_log_does_not_start_until_the_loss_is_accepted() {
    let (cluster, client) = start(1).await;
    publish_singly(&client, "t", 100).await;
    let down = cluster.kill_all();
    let log = files(&down.data.path().join("db"), "log").pop().unwrap();
    halve(&log);
    let (_, text) = down.refused();
    assert!(text.contains("acknowledged records are lost"), "{text}");
    let write = text.split("--accept-loss ").nth(1).expect("the flag is named");
    let write: String = write.chars().take_while(char::is_ascii_digit).collect();
    down.clone().env("WEIR_ACCEPT_LOSS", "1").refused(); // another loss
    let (_cluster, client) = launch(down.env("WEIR_ACCEPT_LOSS", write));
    let left = eventually("the rest is read", async || read(&client, "t").await).await.len();
    assert!(left < 100, "{left}");
    publish(&client, "t", 1, 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_and_removed_broker_can_join_again_under_its_name() {
    let (_cluster, client) = empty(3);
    make_topic(&client, "t", 2, 1).await;
    publish(&client, "t", 100, 100).await;
    let drain = async |id, cancel| {
        let drained = change(&client, async |mut admin| {
            admin.drain_broker(v1::DrainBrokerRequest { id, cancel }).await
        });
        drained.await.map_err(|e| e.to_string())
    };
    make_topic(&client, "three", 1, 3).await;
    let refusal = drain(3, false).await.unwrap_err();
    assert!(
        refusal
            .contains("topic default/three wants 3 replicas, and 2 active brokers would be left"),
        "{refusal}"
    );
    make_topic(&client, "three", 1, 1).await;
    drain(3, false).await.unwrap();
    let spec = v1::TopicSpec { partitions: 1, replicas: 3, ..Default::default() };
    let request = requests::topic("three", spec);
    let refusal = client.admin().await.unwrap().apply_topic(request).await.unwrap_err();
    assert!(refusal.message().contains("3 replicas need 3 brokers, 2 are active"), "{refusal}");
    metadata_shows(&client, "drained and removed", |known| {
        known.metadata.brokers.iter().all(|b| b.id != 3)
    })
    .await;
    eventually("the broker may join again", async || {
        let request = v1::AddBrokerRequest { name: "weir-2".into() };
        Ok::<_, Error>(client.admin().await?.add_broker(request).await?)
    })
    .await;
    metadata_shows(&client, "the broker joins again", |known| {
        known.metadata.brokers.iter().any(|b| b.name == "weir-2" && b.id > 3 && b.phase == "active")
    })
    .await;
    make_topic(&client, "u", 1, 3).await;
    publish(&client, "u", 100, 100).await;
    in_sync(&client, "u", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_of_the_largest_size_are_published_replicated_rebuilt_and_read() {
    let (cluster, client) = start(3).await;
    let spec = v1::TopicSpec {
        partitions: 1,
        replicas: 3,
        message_bytes_max: Some(32 << 20),
        ..Default::default()
    };
    make_topic_of(&client, "t", spec).await;
    let largest = (32 << 20) - 1_000; // without the headers of the batch and of the record
    let options = Options { deadline: PATIENCE, ..Default::default() };
    let producer = Producer::open(&client, "t", options).await.unwrap();
    for at in 0..4 {
        let mut value = format!("{at} ").into_bytes();
        value.resize(largest, b'.');
        let sent = producer
            .send(Record { value: Some(value.into()), ..Default::default() })
            .await
            .unwrap();
        sent.await.unwrap();
    }
    // a replica without data receives a checkpoint and all batches
    cluster.kill_and("weir-1", || {
        std::fs::remove_dir_all(cluster.data.path().join("weir-1")).unwrap()
    });
    metadata_shows(&client, "a new broker", |known| {
        known.metadata.brokers.iter().any(|b| b.id > 3)
    })
    .await;
    in_sync(&client, "t", 3).await;
    cluster.kill("weir-0");
    readable(&client, "t", 4).await;
    let mut value = b"9 ".to_vec();
    value.resize(33 << 20, b'.');
    let sent =
        producer.send(Record { value: Some(value.into()), ..Default::default() }).await.unwrap();
    let Err(Error::Refused { reason, message, .. }) = sent.await else {
        panic!("a larger record was accepted")
    };
    assert_eq!(reason, "TOO_LARGE", "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn producers_and_subscribers_follow_a_topic_that_grows() {
    use weir_client::subscriber::Subscriber;
    let (_cluster, client) = start(1).await;
    cluster::make_subscription(&client, "s", "t", v1::SubscriptionMode::Shared).await;
    let producer = Producer::open(&client, "t", Options::default()).await.unwrap();
    let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    make_topic(&client, "t", 4, 1).await;
    let mut partitions = std::collections::BTreeSet::new();
    let end = Instant::now() + PATIENCE;
    let mut at = 0;
    while partitions.len() < 4 {
        at += 1;
        let record = Record {
            key: Some(format!("k{at}").into()),
            value: Some("x".into()),
            ..Default::default()
        };
        producer.send(record).await.unwrap().await.unwrap();
        let delivered = next(&mut subscriber).await;
        partitions.insert(delivered.message.partition);
        delivered.ack();
        assert!(Instant::now() < end, "still {partitions:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
