//! What the tests of archives share: buckets, states, cold records and transactions.

use super::{backlog, make_topic_of, metadata_shows, next, number, read_all, refreshed};
use std::collections::BTreeSet;
use std::io::Write as _;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use weir_client::consumer::{self, Message};
use weir_client::producer::Producer;
use weir_client::subscriber::{Delivered, Subscriber};
use weir_client::{Client, Record};
use weir_harness::{Builder, Cluster, Spawned, eventually, eventually_is, metric};
use weir_proto::v1::transactions_client::TransactionsClient;
use weir_proto::v1::{self, ArchiveState, ArchiveStatus};

pub(crate) const SMALL_OBJECTS: &str = "WEIR_TEST_SMALL_ARCHIVE";

/// A folder behind a link, so that it can become unreachable.
pub(crate) struct Bucket(TempDir);

impl Bucket {
    pub(crate) fn create() -> Self {
        let bucket = Self(tempfile::tempdir().unwrap());
        std::fs::create_dir(bucket.0.path().join("objects")).unwrap();
        std::fs::write(bucket.0.path().join("file"), "").unwrap();
        bucket.connect();
        bucket
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.0.path().join("link")
    }

    /// Returns the folder itself, also while the bucket is disconnected.
    pub(crate) fn objects(&self) -> PathBuf {
        self.0.path().join("objects")
    }

    pub(crate) fn url(&self) -> String {
        format!("file://{}", self.path().display())
    }

    pub(crate) fn connect(&self) {
        self.link_to("objects");
    }

    /// Lets every request fail. In a missing folder, objects would seem deleted instead.
    pub(crate) fn disconnect(&self) {
        self.link_to("file");
    }

    fn link_to(&self, target: &str) {
        let next_link = self.0.path().join("next");
        std::os::unix::fs::symlink(self.0.path().join(target), &next_link).unwrap();
        std::fs::rename(next_link, self.path()).unwrap();
    }
}

/// Describes brokers with small objects. A block of ports would not suffice for five.
pub(crate) fn small(brokers: u32) -> Builder {
    let builder = Cluster::builder().brokers(brokers).env(SMALL_OBJECTS, "1");
    if brokers > 4 { builder.args(["--listen", "127.0.0.1:0"]) } else { builder }
}

pub(crate) fn archiving(brokers: u32, url: impl AsRef<Path>) -> Builder {
    small(brokers).arg("--archive").arg(url.as_ref()).arg("--archive-interval=1s")
}

pub(crate) async fn status_shows(
    client: &Client,
    what: &str,
    holds: impl Fn(&ArchiveStatus) -> bool,
) -> ArchiveStatus {
    eventually(what, async || match refreshed(client).await.metadata.archive.clone() {
        Some(status) if holds(&status) => Ok(status),
        other => Err(other),
    })
    .await
}

pub(crate) async fn has_state(client: &Client, state: ArchiveState) -> ArchiveStatus {
    status_shows(client, state.as_str_name(), |status| status.state() == state).await
}

/// Waits for an exact point that is at least `more` points after the newest known one.
pub(crate) async fn points_continue(client: &Client, more: u64) {
    let known = status_shows(client, "there is a point", |status| status.newest.is_some()).await;
    let wanted = known.newest.unwrap().number + more;
    status_shows(client, "a later point is exact", |status| {
        status.state() == ArchiveState::Current && status.newest_exact.unwrap().number >= wanted
    })
    .await;
}

pub(crate) async fn sum(cluster: &Cluster, series: &str) -> f64 {
    let mut sum = 0.0;
    for at in 0..cluster.addresses("metrics").len() {
        sum += metric(&cluster.get(at, "/metrics").await.unwrap_or_default(), series);
    }
    sum
}

/// Partition, offset and checksum of each record that readers see.
pub(crate) async fn records(client: &Client, topic: &str, partitions: u32) -> Vec<(u32, u64, u32)> {
    refreshed(client).await;
    let messages = read_all(client, topic, partitions).await.into_iter();
    let checksum = |value: Option<bytes::Bytes>| crc32c::crc32c(&value.unwrap());
    messages.map(|found| (found.partition, found.offset, checksum(found.record.value))).collect()
}

/// The files below a folder, sorted.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    let mut all =
        Vec::from_iter(paths.flat_map(|at| if at.is_dir() { files(&at) } else { vec![at] }));
    all.sort();
    all
}

/// A record whose value is a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Numbered {
    pub partition: u32,
    pub offset: u64,
    pub number: u64,
}

impl Numbered {
    pub(crate) fn of(message: &Message) -> Self {
        Self { partition: message.partition, offset: message.offset, number: number(message) }
    }
}

/// Leading zeros make the value so long that two fill a small block, and 13 a small segment.
pub(crate) fn padded(number: u64) -> String {
    format!("{number:020000}")
}

pub(crate) fn timestamp_ms(number: u64) -> i64 {
    1_700_000_000_000 + number as i64
}

/// Publishes each number as a batch of its own.
pub(crate) async fn publish_numbers(
    client: &Client,
    topic: &str,
    partition: u32,
    numbers: Range<u64>,
) -> Vec<Numbered> {
    let producer = Producer::open(client, topic, Default::default()).await.unwrap();
    let mut published = Vec::new();
    for number in numbers {
        let record = Record {
            value: Some(padded(number).into()),
            timestamp_ms: timestamp_ms(number),
            ..Default::default()
        };
        let position = producer.send_to(partition, record).await.unwrap().await.unwrap();
        published.push(Numbered { partition, offset: position.offset, number });
    }
    published
}

pub(crate) async fn read_numbers(client: &Client, topic: &str, partitions: u32) -> Vec<Numbered> {
    refreshed(client).await;
    read_all(client, topic, partitions).await.iter().map(Numbered::of).collect()
}

/// Consumes at least `count` records, and until the backlog is empty. Returns them sorted. It
/// refuses each delivery of the number `refused`.
pub(crate) async fn consume_numbers(
    client: &Client,
    subscription: &str,
    count: usize,
    refused: Option<u64>,
) -> Vec<Numbered> {
    let mut subscriber = Subscriber::open(client, subscription, Default::default()).await.unwrap();
    let mut received = BTreeSet::new();
    let mut settle = |delivered: Delivered| {
        let record = Numbered::of(&delivered.message);
        if refused == Some(record.number) {
            delivered.nack(None);
        } else {
            delivered.ack();
        }
        received.insert(record);
        received.len()
    };
    while settle(next(&mut subscriber).await) < count {}

    let known = refreshed(client).await;
    let topic = &known.subscription(subscription).unwrap().spec.as_ref().unwrap().topic;
    let topics = [topic.as_str()];
    let settle_others = async {
        loop {
            settle(next(&mut subscriber).await);
        }
    };
    let remaining = async || backlog(client, subscription, &topics).await;
    tokio::select! {
        () = eventually_is("the backlog is empty", 0, remaining) => {}
        () = settle_others => {}
    }

    subscriber.close().await;
    received.into_iter().collect()
}

/// Changes the spec of a topic or a queue.
pub(crate) async fn alter_topic(client: &Client, topic: &str, edit: fn(&mut v1::TopicSpec)) {
    let known = metadata_shows(client, "the topic exists", |known| known.topic(topic).is_some());
    let mut spec = known.await.topic(topic).unwrap().spec.unwrap();
    edit(&mut spec);
    make_topic_of(client, topic, spec).await;
}

/// Waits until all records of these topics have left their leaders' disks. Later ones stay there.
pub(crate) async fn make_cold(client: &Client, topics: &[&str]) {
    for topic in topics {
        alter_topic(client, topic, |spec| spec.local_retention_ms = Some(1_000)).await;
    }

    for topic in topics {
        let logs = logs_show(client, topic, "all records are cold", |log| {
            log.local_start_offset == log.high_watermark
        });
        assert!(logs.await.iter().any(|log| log.start_offset < log.local_start_offset));
        alter_topic(client, topic, |spec| spec.local_retention_ms = None).await;
    }
}

/// Waits until the leaders of all partitions of a topic report a condition.
pub(crate) async fn logs_show(
    client: &Client,
    topic: &str,
    what: &str,
    holds: impl Fn(&v1::PartitionStatus) -> bool,
) -> Vec<v1::PartitionStatus> {
    let partitions = refreshed(client).await.topic(topic).unwrap().partitions.len();
    let full_name = client.full_name(topic);
    eventually(what, async || {
        let mut logs = client.describe(&[topic.to_owned()]).await.unwrap_or_default();
        logs.retain(|log| log.topic == full_name);
        if logs.len() == partitions && logs.iter().all(&holds) { Ok(logs) } else { Err(logs) }
    })
    .await
}

/// Waits until the only subscription of `t` reports this stall.
pub(crate) async fn is_stalled_by(client: &Client, cause: &str) {
    eventually_is("the stall is reported", cause.to_owned(), async || {
        let logs = client.describe(&["default/t".to_owned()]).await.unwrap();
        logs.iter().flat_map(|log| &log.subscriptions).next().unwrap().stalled_by.clone()
    })
    .await;
}

/// Aborts a transaction of more than 100 records in partition 0 of the topic `t`.
pub(crate) async fn abort_kafka_transaction(cluster: &Cluster, client: &Client) {
    // kcat holds back the end of its input, and commits only when that is closed.
    let mut kcat = Command::new("kcat");
    kcat.args(["-P", "-b", &cluster.addresses("kafka")[0], "-t", "t", "-p", "0"]);
    let (input, mut lines) = std::io::pipe().unwrap();
    let _producer = Spawned::new(kcat.args(["-X", "transactional.id=p"]).stdin(input));
    lines.write_all("aborted\n".repeat(2_000).as_bytes()).unwrap();

    let log = async || consumer::offsets(client, "t", 0, None).await;
    eventually("records are held back", async || log().await.unwrap().held_back > 100).await;
    client.abort_transaction("p").await.unwrap();
    eventually("nothing is held back", async || log().await.unwrap().held_back == 0).await;
}

/// Commits transactions until it is dropped. Transaction `n` publishes `-2n` to partition 0, and `n`
/// to the partitions 1 and 2.
pub(crate) struct Transfers {
    committed: Arc<AtomicU64>,
    task: tokio::task::JoinHandle<()>,
}

impl Transfers {
    pub(crate) async fn start(client: &Client, topic: &'static str) -> Self {
        let mut service = TransactionsClient::new(client.any_broker().await.unwrap());
        let init = v1::InitTransactionsRequest { transactional_id: "p".into() };
        let begun =
            eventually("a producer starts", async || service.init_transactions(init.clone()).await);
        let epoch = begun.await.into_inner().epoch;

        let committed = Arc::new(AtomicU64::new(0));
        let counter = committed.clone();
        let task = tokio::spawn(async move {
            loop {
                let commit = transfer(topic, epoch, counter.load(Ordering::Relaxed) + 1);
                while service.commit(commit.clone()).await.is_err() {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                counter.fetch_add(1, Ordering::Relaxed);
            }
        });
        Self { committed, task }
    }

    pub(crate) fn committed(&self) -> u64 {
        self.committed.load(Ordering::Relaxed)
    }
}

impl Drop for Transfers {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn transfer(topic: &str, epoch: u64, sequence: u64) -> v1::CommitRequest {
    let publish = |partition: u32| {
        let amount = if partition == 0 { -2 * sequence as i64 } else { sequence as i64 };
        let message = v1::Message { value: Some(amount.to_string().into()), ..Default::default() };
        v1::TransactionPublish {
            topic: topic.into(),
            partition: Some(partition),
            messages: vec![message],
            ..Default::default()
        }
    };
    v1::CommitRequest {
        transactional_id: "p".into(),
        epoch,
        sequence,
        publishes: [0, 1, 2].map(publish).into(),
        ..Default::default()
    }
}
