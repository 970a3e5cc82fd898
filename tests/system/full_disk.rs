//! Brokers on small file systems that become full. Mounting them needs root.

use crate::backup::publish_mib;
use crate::cluster::writer::{Writer, check};
use crate::cluster::{
    in_sync, launch, leader, make_subscription, make_topic, publish_all, read_all, run, weir,
};
use crate::faults::{another_leads, publish};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use weir_client::{Client, Error, proto as v1};
use weir_harness::{Cluster, PATIENCE, SmallDisk, eventually, program, requests};
use weir_proto::v1::publisher_client::PublisherClient;
use weir_records as records;

/// Starts three brokers, each on a small file system.
fn on_small_disks() -> (Cluster, Client, [SmallDisk; 3]) {
    let down = Cluster::builder().brokers(3);
    let small = ["weir-0", "weir-1", "weir-2"]
        .map(|name| SmallDisk::mount(down.data.path().join(name), 800));
    let (cluster, client) = launch(down);
    (cluster, client, small)
}

/// Fills a broker's disk with a file. The file takes the space that is free at the beginning, and
/// not the space that the broker frees meanwhile.
fn fill(cluster: &Cluster, name: &str) -> PathBuf {
    let ballast = cluster.data.path().join(name).join("ballast");
    let file = std::fs::File::create(&ballast).unwrap();
    let disk = rustix::fs::statvfs(&ballast).unwrap();
    let mut left = disk.f_bavail * disk.f_frsize;
    // the broker writes, too, so less space may be left by now
    while rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, left).is_err() {
        left -= left / 64;
    }
    ballast
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_moves_off_a_full_disk_until_space_is_free_again() {
    let (cluster, client, small) = on_small_disks();
    let writer = Writer::start(&client, "t", 3).await;
    writer.surge().await;
    let (id, name) = leader(&client, "t").await;
    writer.surge_for(Duration::from_secs(2));
    let ballast = fill(&cluster, &name);
    let took = another_leads(&client, "t", id).await;
    writer.take_gap();
    tokio::time::sleep(Duration::from_secs(4)).await;
    println!(
        "a full disk: another led after {took:?}; longest gap in a key's acks since {:?}",
        writer.take_gap()
    );
    writer.wait_for_acks(1).await; // two of three disks have free space
    std::fs::remove_file(ballast).unwrap();
    let (seen, _) = writer.finish().await;
    in_sync(&client, "t", 3).await;
    check(&client, "t", 3, &seen).await;
    let down = cluster.kill_all();
    drop(small);
    drop(down);
}

#[tokio::test(flavor = "multi_thread")]
async fn publishers_are_refused_while_a_majority_of_the_disks_is_full() {
    let (cluster, client, small) = on_small_disks();
    make_topic(&client, "t", 1, 3).await;
    make_topic(&client, "asked", 1, 3).await;
    // A low rate, so that a broker that ends in the middle of a write can open its store again
    // within its reserve.
    let writer = Writer::start_on(&client, "t").await;
    make_subscription(&client, "reader", "asked", v1::SubscriptionMode::Exclusive).await;
    for _ in 0..3 {
        publish(&client, "asked", PATIENCE).await.unwrap();
    }
    let ballast = ["weir-1", "weir-2"].map(|name| fill(&cluster, name));
    let begun = Instant::now();
    eventually("publishers are refused because disks are full", async || {
        match publish(&client, "asked", Duration::from_secs(3)).await {
            Err(Error::Refused { code: tonic::Code::ResourceExhausted, reason, .. })
                if reason == "DISK_FULL" =>
            {
                Ok(())
            }
            other => Err(other),
        }
    })
    .await;
    println!("two of three disks are full: publishers were refused after {:?}", begun.elapsed());
    eventually("the health names both disks", async || {
        let (code, out, _) = run(&cluster, &["cluster", "health", "-o", "json"], "");
        if code != 0 && out.matches("DiskFull").count() == 2 { Ok(()) } else { Err(out) }
    })
    .await;
    // SmallDisk writes still succeed: retention could free no space without acknowledgements.
    eventually("acknowledgements are kept", async || {
        let seen = client.describe(&["asked".to_owned()]).await.map_err(|e| e.to_string())?;
        let position = seen.iter().flat_map(|p| &p.subscriptions).map(|s| s.position).max();
        // A second consumer takes further messages if it starts before the first one's
        // acknowledgements are stored.
        if position >= Some(3) {
            return Ok(());
        }
        // Acknowledgements wait, too, while their reserve is used up. A consumer that leaves
        // meanwhile returns its messages to the next one, which waits if there are none.
        let consume = ["5", program(), "--server", &cluster.servers, "consume", "--subscription"];
        let next = Command::new("timeout").args(consume).args(["reader", "--max", "3"]).output();
        Err(format!("{position:?}, {next:?}"))
    })
    .await;
    assert!(
        publish(&client, "asked", Duration::from_secs(3)).await.is_err(),
        "a record was accepted before there was free space"
    );
    ballast.iter().for_each(|b| std::fs::remove_file(b).unwrap());
    eventually("publishing succeeds again", async || {
        publish(&client, "asked", Duration::from_secs(3)).await
    })
    .await;
    let (seen, _) = writer.finish().await;
    in_sync(&client, "t", 3).await;
    check(&client, "t", 1, &seen).await;
    let down = cluster.kill_all();
    drop(small);
    drop(down);
}

/// Size of the smallest disk that a broker accepts, in MiB.
const DISK_MIB_MIN: u32 = 512;

/// Publishes batches of one record as fast as they are accepted, until `stop` is set or the
/// connection is lost. Returns the number of acknowledged batches.
async fn flood(servers: String, topic: &'static str, bytes: usize, stop: Arc<AtomicBool>) -> u64 {
    let channel = Client::new(&servers).unwrap().channel(&servers).unwrap();
    let value: Vec<u8> = (0..bytes).map(|_| fastrand::u8(..)).collect();
    let record = records::Record { value: Some(value.into()), ..Default::default() };
    let batch = records::encode(&[record], records::Compression::None, None).unwrap();
    let (to, batches) = tokio::sync::mpsc::channel(64);
    let sender = tokio::spawn(async move {
        for id in 1.. {
            let batch = requests::batch(id, topic, batch.clone());
            if stop.load(Ordering::Relaxed) || to.send(batch).await.is_err() {
                return;
            }
        }
    });
    let mut publisher = PublisherClient::new(channel);
    let mut count = 0;
    let batches = tokio_stream::wrappers::ReceiverStream::new(batches);
    let mut acks = publisher.publish_stream(batches).await.unwrap().into_inner();
    while let Ok(Some(ack)) = acks.message().await {
        match ack.outcome.unwrap() {
            v1::publish_ack::Outcome::BaseOffset(_) => count += 1,
            v1::publish_ack::Outcome::Error(error) => {
                assert!(["DISK_FULL", "OVERLOADED"].contains(&&*error.reason), "{error:?}");
            }
        }
    }
    sender.abort();
    count
}

async fn await_refusal(client: &Client) {
    eventually("publishers are refused because the disk is full", async || {
        match publish(client, "t", Duration::from_secs(3)).await {
            Err(Error::Refused { reason, .. }) if reason == "DISK_FULL" => Ok(()),
            other => Err(other),
        }
    })
    .await;
}

/// Publishers that never pause.
struct Flood {
    stop: Arc<AtomicBool>,
    publishers: Vec<tokio::task::JoinHandle<u64>>,
}

impl Flood {
    /// Publishes until the disk is full and for three more seconds, and checks that the broker
    /// still runs.
    async fn fill(cluster: &Cluster, client: &Client, bytes: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let publishers = (0..4)
            .map(|_| tokio::spawn(flood(cluster.servers.clone(), "t", bytes, stop.clone())))
            .collect();
        await_refusal(client).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert!(cluster.serve().runs(), "the broker ended because its disk was full");
        Self { stop, publishers }
    }

    async fn acknowledged(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        let mut sum = 0;
        for publisher in self.publishers {
            sum += publisher.await.unwrap();
        }
        sum
    }
}

/// Fills the smallest disk, part of which is taken by a file, with messages of this size. Kills the
/// broker meanwhile, and fills the disk again.
async fn fill_with_messages(bytes: usize, taken_mib: u64) {
    let down = Cluster::builder();
    let small = SmallDisk::mount(down.data.path().to_owned(), DISK_MIB_MIN);
    small.take(taken_mib);
    let (cluster, client) = launch(down);
    make_topic(&client, "t", 1, 1).await;
    let flood = Flood::fill(&cluster, &client, bytes).await;
    let down = cluster.kill_all();
    let mut acknowledged = flood.acknowledged().await;
    let (cluster, client) = launch(down);
    client.connect(PATIENCE).await.unwrap();
    acknowledged += Flood::fill(&cluster, &client, bytes).await.acknowledged().await;
    let stored = read_all(&client, "t", 1).await.len() as u64;
    println!(
        "{} MiB of a disk took {stored} messages of {bytes} bytes until it was full",
        u64::from(DISK_MIB_MIN) - taken_mib
    );
    assert!(stored >= acknowledged && acknowledged > 0, "{acknowledged} of {stored}");
    weir(&cluster, &["topic", "delete", "t"]);
    make_topic(&client, "t", 1, 1).await;
    eventually("records are accepted once data was deleted", async || {
        publish(&client, "t", Duration::from_secs(3)).await
    })
    .await;
    let down = cluster.kill_all();
    drop(small);
    drop(down);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_survives_the_smallest_disk_full_of_large_messages_and_starts_again() {
    fill_with_messages(200_000, 256).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_survives_the_smallest_disk_full_of_small_messages_and_starts_again() {
    fill_with_messages(800, 256).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_does_not_fit_says_so_and_frees_the_disk() {
    let (source, client) = launch(Cluster::builder());
    make_topic(&client, "t", 1, 1).await;
    publish_mib(&source, 96);
    let backup = source.data.path().join("backup").display().to_string();
    weir(&source, &["backup", &backup]);

    let down = Cluster::builder();
    let small = SmallDisk::mount(down.data.path().to_owned(), DISK_MIB_MIN);
    let (cluster, client) = launch(down);
    make_topic(&client, "live", 1, 1).await;
    small.leave(128);

    let (code, _, error) = run(&cluster, &["restore", &backup], "");
    assert!(code == 1 && error.contains("do not fit on the brokers' disks"), "{code}: {error}");
    eventually("the other topic accepts records", async || {
        publish(&client, "live", Duration::from_secs(3)).await
    })
    .await;

    let down = cluster.kill_all();
    drop(small);
    drop(down);
}

/// Fills the smallest disk with two topics in turn, and deletes one. `options` are those of
/// `weir topic create`.
async fn delete_half_of_a_full_disk(options: &[&str], bytes: usize, taken_mib: u64) {
    let down = Cluster::builder();
    let small = SmallDisk::mount(down.data.path().to_owned(), DISK_MIB_MIN);
    small.take(taken_mib);
    let (cluster, client) = launch(down);
    for topic in ["t", "deleted"] {
        weir(&cluster, &[&["topic", "create", topic, "--partitions", "1"], options].concat());
    }

    let stop = Arc::new(AtomicBool::new(false));
    let start = |topic| tokio::spawn(flood(cluster.servers.clone(), topic, bytes, stop.clone()));
    let publishers = vec![start("t"), start("deleted")];
    await_refusal(&client).await;
    stop.store(true, Ordering::Relaxed);
    let acknowledged = futures::future::try_join_all(publishers).await.unwrap();
    let [kept, deleted] = acknowledged[..] else { unreachable!() };

    let full = small.used_bytes();
    weir(&cluster, &["topic", "delete", "deleted"]);
    eventually("most of the deleted bytes are free", async || {
        let freed = full.saturating_sub(small.used_bytes());
        if freed > deleted * bytes as u64 / 4 * 3 { Ok(()) } else { Err((freed, deleted)) }
    })
    .await;
    eventually("records are accepted again", async || {
        publish(&client, "t", Duration::from_secs(3)).await
    })
    .await;

    assert!(cluster.serve().runs() && read_all(&client, "t", 1).await.len() as u64 > kept);
    let down = cluster.kill_all();
    drop(small);
    drop(down);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_one_of_two_topics_frees_a_disk_that_is_full_of_payload_files() {
    delete_half_of_a_full_disk(&[], 200_000, 128).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_one_of_two_topics_frees_a_disk_that_is_full_of_blob_files() {
    delete_half_of_a_full_disk(&["--durability", "quorumMemory"], 7_000, 128).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_one_of_two_topics_frees_a_disk_that_is_full_of_tables() {
    delete_half_of_a_full_disk(&[], 800, 192).await;
}

/// A follower takes batches for longer than a leader, so its disk gets fullest.
#[tokio::test(flavor = "multi_thread")]
async fn compaction_frees_the_disk_of_a_follower_that_its_topic_has_filled() {
    let (cluster, client, small) = on_small_disks();
    small[2].take(620);
    make_topic(&client, "t", 1, 3).await;
    // A quarter of each batch remains, so compaction writes more than the disk has space for.
    let value = bytes::Bytes::from_iter((0..50_000).map(|_| fastrand::u8(..)));
    let record = |at: u32| records::Record {
        key: Some(if at.is_multiple_of(4) { at } else { 1 }.to_string().into()),
        value: Some(value.clone()),
        ..Default::default()
    };
    publish_all(&client, "t", (0..3_200).map(record)).await.unwrap();
    eventually("the follower's disk is full", async || small[2].used_bytes() > 740 << 20).await;

    weir(
        &cluster,
        &["topic", "alter", "t", "--cleanup-policy", "compact", "--cleanup-max-lag", "2s"],
    );
    in_sync(&client, "t", 3).await;
    eventually("the follower has compacted", async || small[2].used_bytes() < 700 << 20).await;
    let down = cluster.kill_all();
    drop(small);
    drop(down);
}

#[test]
fn a_disk_that_is_too_small_is_refused_with_its_path() {
    let folder = tempfile::tempdir().unwrap();
    let small = SmallDisk::mount(folder.path().to_owned(), DISK_MIB_MIN - 1);
    let at = folder.path().to_str().unwrap();
    for brokers in [1, 3] {
        let serve = Cluster::builder().data(at).brokers(brokers).env("RUST_BACKTRACE", "0");
        let (code, why) = serve.refused();
        assert_eq!(code, 1, "{why}");
        assert!(
            [at, "has 511 MiB", "at least 512 MiB"].iter().all(|part| why.contains(part)),
            "{why}"
        );
        assert_eq!(
            why.matches("at least").count(),
            1,
            "the error is not reported exactly once: {why}"
        );
    }
    drop(small);
}
