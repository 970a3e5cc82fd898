//! Memory limits of a broker. Some of its readers are slow, some request batches that decompress to
//! far more than their size, and some refuse every message, so that dead letters are created and
//! redriven. Its memory must stay within its pools, and another client must be served meanwhile.
//!
//! With `MEMORY_LIMIT_MIB`, which `make memory` sets, each broker runs in a cgroup with that limit.

use crate::cluster::{make_topic, make_topic_of, spec, subscribe};
use bytes::Bytes;
use futures::StreamExt as _;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tonic::transport::{Channel, Endpoint};
use weir_client::Client;
use weir_harness::{Cluster, Need, PATIENCE, program, requires, setting, unmet};
use weir_proto::v1;
use weir_proto::v1::log_client::LogClient;
use weir_proto::v1::publisher_client::PublisherClient;
use weir_proto::v1::subscriber_client::SubscriberClient;
use weir_records::{self as records, Compression, Record};

/// The pools for messages in flight and for decoded records, 256 MiB each, and 128 MiB for the rest.
const RSS_MIB_MAX: u64 = 640;
/// Number of publishes of another client that must be acknowledged under load.
const SERVED_MIN: usize = 200;
/// Number of messages with large headers.
const LARGE_HEADERS: u64 = 1_000;
/// Number of partitions of the topic with compressed batches.
const PARTITIONS: u32 = 8;
/// Number of messages that every consumer refuses: 64 of 200 KB, and a compressed batch of 30 with
/// 1 MiB each.
const REFUSED: u64 = 64 + 30;
/// Number of failed deliveries after which a message becomes a dead letter.
const DELIVERIES_MAX: u64 = 3;
/// Largest number of dead letters that are redriven. Each is written twice, so this limits the disk
/// usage.
const REDRIVEN_MAX: u64 = 10 * REFUSED;

/// Returns the shortest duration of the load, which `make memory` raises. The load lasts until all
/// readers that must be served were served.
fn load_time_min() -> Duration {
    Duration::from_secs(setting("LOAD_SECONDS", 3))
}

/// A cgroup without swap below that of this process. It is removed when this is dropped.
struct Cgroup(PathBuf);

impl Cgroup {
    fn create(limit_bytes: u64) -> Self {
        requires(Need::Root);
        let membership = fs::read_to_string("/proc/self/cgroup").unwrap();
        let own = |marker, mount| {
            let (_, path) = membership.lines().find_map(|line| line.split_once(marker))?;
            Some(Path::new(mount).join(path))
        };
        let own = own(":memory:/", "/sys/fs/cgroup/memory").or(own("0::/", "/sys/fs/cgroup"));
        let cgroup = Self(own.unwrap().join(format!("weir-{:x}", fastrand::u64(..))));
        fs::create_dir(&cgroup.0).unwrap_or_else(|e| unmet(&format!("a new cgroup: {e}")));
        let set = |file, value: u64| fs::write(cgroup.0.join(file), value.to_string()).is_ok();
        // version 1, then version 2, which lacks the file for swap if the kernel has none
        let is_limited = set("memory.limit_in_bytes", limit_bytes) && set("memory.swappiness", 0)
            || set("memory.max", limit_bytes)
                && (set("memory.swap.max", 0) || !cgroup.0.join("memory.swap.max").exists());
        if !is_limited {
            unmet("a cgroup that offers the memory controller to its children");
        }
        cgroup
    }
}

impl Drop for Cgroup {
    /// Fails the test if the kernel has killed a process for lack of memory.
    fn drop(&mut self) {
        let read = |file| fs::read_to_string(self.0.join(file)).unwrap_or_default();
        let events = read("memory.oom_control") + &read("memory.events");
        let kills = events.lines().find_map(|line| line.strip_prefix("oom_kill "));
        println!("processes killed for lack of memory: {}", kills.unwrap_or("unknown"));
        let remove = || self.0.exists().then(|| fs::remove_dir(&self.0)).transpose();
        let removed = weir_harness::try_eventually_blocking(PATIENCE, remove);
        assert!(std::thread::panicking() || kills == Some("0") && removed.is_ok(), "{removed:?}");
    }
}

/// Starts a broker, in a cgroup if `MEMORY_LIMIT_MIB` is set. The broker must be dropped first.
async fn start() -> (Option<Cgroup>, Cluster) {
    let limit_bytes = setting("MEMORY_LIMIT_MIB", 0u64) << 20;
    if limit_bytes == 0 {
        return (None, Cluster::start(1));
    }
    let cgroup = Cgroup::create(limit_bytes);
    let members = cgroup.0.join("cgroup.procs").display().to_string();
    let join = ["sh", "-c", r#"echo $$ > "$0" && exec "$@""#, &members];
    let cluster = Cluster::builder().env_remove("WEIR_MEMORY_LIMIT").wrapper(join).start();
    assert_total(&cluster, limit_bytes).await;
    (Some(cgroup), cluster)
}

/// Checks that the pools of the first broker add up to a total, apart from rounding.
async fn assert_total(cluster: &Cluster, bytes: u64) {
    let metrics = cluster.metrics(0).await;
    let limits = metrics.lines().filter(|line| line.starts_with("weir_memory_pool_limit_bytes"));
    let sum: u64 = limits.map(|line| line.split_once(' ').unwrap().1.parse::<u64>().unwrap()).sum();
    assert!((bytes - 10_000..=bytes).contains(&sum), "the pools have {sum} bytes");
}

/// Returns the resident memory of the broker in MiB.
fn rss_mib(cluster: &Cluster) -> u64 {
    cluster.serve().resident_mib() as u64
}

/// Opens a connection whose flow-control windows hold only a part of one answer.
async fn narrow(cluster: &Cluster) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{}", cluster.servers)).unwrap();
    endpoint
        .initial_stream_window_size(16_384)
        .initial_connection_window_size(65_535)
        .connect()
        .await
        .unwrap()
}

async fn publish_batches(cluster: &Cluster, topic: &str, partition: u32, batch: Bytes, count: u64) {
    let channel = Client::new(&cluster.servers).unwrap().channel(&cluster.servers).unwrap();
    let batch = move |id| v1::PublishBatch {
        id,
        topic: topic.into(),
        partition: Some(partition),
        batch: batch.clone(),
        ..Default::default()
    };
    let batches: Vec<v1::PublishBatch> = (1..=count).map(batch).collect();
    let mut publisher = PublisherClient::new(channel).max_encoding_message_size(64 << 20);
    let mut acks =
        publisher.publish_stream(futures::stream::iter(batches)).await.unwrap().into_inner();
    for _ in 0..count {
        let outcome = acks.message().await.unwrap().unwrap().outcome.unwrap();
        assert!(matches!(outcome, v1::publish_ack::Outcome::BaseOffset(_)), "{outcome:?}");
    }
}

fn batch(records: &[Record], compression: Compression) -> Bytes {
    records::encode(records, compression, None).unwrap()
}

/// A client that publishes a small message now and then. It has its own thread, so that the load in
/// this process does not affect its latency.
struct Other {
    stop: Arc<AtomicBool>,
    served: Arc<AtomicUsize>,
    times: std::thread::JoinHandle<Vec<Duration>>,
}

impl Other {
    fn start(cluster: &Cluster) -> Self {
        let (stop, served) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let (servers, stopped, count) = (cluster.servers.clone(), stop.clone(), served.clone());
        let times = std::thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(publish_small(servers, &stopped, &count))
        });
        Self { stop, served, times }
    }

    /// Returns the number of publishes acknowledged so far.
    fn served(&self) -> usize {
        self.served.load(Ordering::Relaxed)
    }

    /// Returns the 99th percentile of the publish latency.
    fn p99(self) -> Duration {
        self.stop.store(true, Ordering::Relaxed);
        let mut times = self.times.join().unwrap();
        times.sort_unstable();
        times[times.len() * 99 / 100]
    }
}

async fn publish_small(servers: String, stop: &AtomicBool, served: &AtomicUsize) -> Vec<Duration> {
    let channel =
        Endpoint::from_shared(format!("http://{servers}")).unwrap().connect().await.unwrap();
    let mut publisher = PublisherClient::new(channel);
    let mut times = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let messages =
            vec![v1::Message { value: Some(vec![b'x'; 100].into()), ..Default::default() }];
        let request = v1::PublishRequest {
            topic: "other".into(),
            partition: Some(0),
            messages,
            ..Default::default()
        };
        let begun = Instant::now();
        publisher.publish(request).await.unwrap();
        times.push(begun.elapsed());
        served.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    times
}

/// Opens readers that read one part of their answer and then stop reading.
async fn pause_readers(cluster: &Cluster, paused: &mut Vec<tokio::task::JoinHandle<()>>) {
    for _ in 0..4 {
        let channel = narrow(cluster).await;
        for at in 0..100 {
            let channel = channel.clone();
            paused.push(tokio::spawn(async move {
                let fetch = v1::FetchRequest {
                    topic: "large".into(),
                    bytes_max: Some(8 << 20),
                    partition: Some(0),
                    ..Default::default()
                };
                if at % 2 == 0 {
                    let stream = LogClient::new(channel).fetch_stream(fetch).await;
                    std::future::pending::<()>().await;
                    drop(stream);
                } else {
                    // (the flow-control window holds about a hundredth of the answer)
                    let _ = LogClient::new(channel)
                        .max_decoding_message_size(64 << 20)
                        .fetch(fetch)
                        .await;
                }
            }));
        }
    }
    for at in 0..4 {
        let channel = narrow(cluster).await;
        for consumer in 0..50 {
            let open = v1::PullOpen {
                subscription: "paused".into(),
                consumer: format!("{at}-{consumer}"),
                messages: true,
                partition: Some(0),
                ..Default::default()
            };
            let first =
                v1::PullRequest { open: Some(open), credit_messages: 10_000, ..Default::default() };
            let requests = futures::stream::iter([first]).chain(futures::stream::pending());
            let channel = channel.clone();
            paused.push(tokio::spawn(async move {
                let stream = SubscriberClient::new(channel).streaming_pull(requests).await;
                std::future::pending::<()>().await;
                drop(stream);
            }));
        }
    }
}

/// Number of messages received by the readers that do read, by subscription.
type Pulled = Arc<Mutex<BTreeMap<&'static str, u64>>>;

/// Pulls the messages of a subscription, one call after the other, and counts them. It refuses those
/// of the subscription `refused`.
async fn pull_all(
    channel: Channel,
    subscription: &'static str,
    consumer: String,
    pulled: Pulled,
    stop: Arc<AtomicBool>,
) {
    let mut subscriber = SubscriberClient::new(channel).max_decoding_message_size(64 << 20);
    while !stop.load(Ordering::Relaxed) {
        let pull = v1::PullMessagesRequest {
            subscription: subscription.into(),
            consumer: consumer.clone(),
            messages_max: Some(1_000),
            wait_ms: 500,
            ..Default::default()
        };
        let Ok(response) = subscriber.pull(pull).await else { continue };
        let messages = response.into_inner().messages;
        let nacked = |message: &v1::ReceivedMessage| v1::Nacked {
            start: message.offset,
            end: message.offset + 1,
            delay_ms: Some(0),
            ..Default::default()
        };
        let nack = v1::NackRequest {
            subscription: subscription.into(),
            offsets: messages.iter().map(nacked).collect(),
            partition: Some(0),
            ..Default::default()
        };
        if subscription != "refused" || !messages.is_empty() && subscriber.nack(nack).await.is_ok()
        {
            *pulled.lock().unwrap().entry(subscription).or_default() += messages.len() as u64;
        }
    }
}

/// Redrives dead letters with repeated runs of `weir subscription redrive`, and counts them.
async fn redrive_all(servers: String, redriven: Arc<AtomicU64>, stop: Arc<AtomicBool>) {
    while !stop.load(Ordering::Relaxed) && redriven.load(Ordering::Relaxed) < REDRIVEN_MAX {
        let mut redrive = tokio::process::Command::new(program());
        redrive.args(["subscription", "redrive", "refused", "-o", "json"]);
        // without a limit it would not end, because new dead letters arrive
        redrive.args(["--max", &REFUSED.to_string()]);
        let ended = redrive.env("WEIR_SERVER", &servers).kill_on_drop(true).output().await.unwrap();
        let said = String::from_utf8_lossy(&ended.stderr).into_owned();
        assert!(ended.status.success(), "{said}");
        let done: serde_json::Value = serde_json::from_slice(&ended.stdout).unwrap();
        redriven.fetch_add(done["putBack"].as_u64().unwrap(), Ordering::Relaxed);
    }
}

async fn prepare(cluster: &Cluster) {
    let client = Client::new(&cluster.servers).unwrap();
    for topic in ["other", "headers", "large", "refused", "dead"] {
        make_topic(&client, topic, 1, 1).await;
    }
    let topic = v1::TopicSpec { partitions: PARTITIONS, replicas: 1, ..Default::default() };
    make_topic_of(&client, "compressed", topic).await;
    for (subscription, topic) in [
        ("paused", "large"),
        ("h", "headers"),
        ("a", "compressed"),
        ("b", "compressed"),
        ("c", "compressed"),
        ("refused", "refused"),
    ] {
        let mut wanted = spec(topic, v1::SubscriptionMode::Shared);
        wanted.deliveries_max = Some(DELIVERIES_MAX as u32);
        wanted.dead_letter_topic = if topic == "refused" { "dead".into() } else { String::new() };
        wanted.ack_deadline_ms = Some(3_600_000); // a slow machine causes no redelivery
        subscribe(&client, subscription, wanted).await.unwrap();
    }
    let noise = |bytes: usize| -> Bytes {
        (0..bytes / 4).flat_map(|_| fastrand::u32(..).to_be_bytes()).collect()
    };
    let large =
        batch(&[Record { value: Some(noise(1 << 19)), ..Default::default() }], Compression::None);
    publish_batches(cluster, "large", 0, large, 80).await;
    let header = ("h".to_owned(), Some(noise(20_000)));
    let small = Record { value: Some("1".into()), headers: vec![header], ..Default::default() };
    publish_batches(cluster, "headers", 0, batch(&vec![small; 50], Compression::None), 20).await;
    // 30 MiB, compressed to 30 KiB
    let full = batch(
        &vec![Record { value: Some(vec![0; 1 << 20].into()), ..Default::default() }; 30],
        Compression::Gzip,
    );
    for partition in 0..PARTITIONS {
        publish_batches(cluster, "compressed", partition, full.clone(), 6).await;
    }
    let refused = Record { value: Some(noise(200_000)), ..Default::default() };
    publish_batches(cluster, "refused", 0, batch(&vec![refused; 4], Compression::None), 16).await;
    publish_batches(cluster, "refused", 0, full, 1).await;
}

/// Runs all loads at the same time: paused readers and subscribers, readers of large compressed
/// batches and of large headers, and consumers that refuse messages while their dead letters are
/// redriven. It ends when the other readers and the other client were served. Returns the largest
/// memory of the broker in MiB, and the numbers of messages read.
async fn load(cluster: &Cluster, other: &Other) -> (u64, BTreeMap<&'static str, u64>) {
    let mut paused = Vec::new();
    pause_readers(cluster, &mut paused).await;
    let (pulled, stop) = (Pulled::default(), Arc::new(AtomicBool::new(false)));
    let mut pulls = tokio::task::JoinSet::new();
    let server = Endpoint::from_shared(format!("http://{}", cluster.servers)).unwrap();
    let readers = ["a", "b", "c", "a", "b", "c", "h", "refused", "refused"];
    for (at, subscription) in readers.into_iter().enumerate() {
        let channel = server.connect().await.unwrap();
        pulls.spawn(pull_all(channel, subscription, at.to_string(), pulled.clone(), stop.clone()));
    }
    let redriven = Arc::<AtomicU64>::default();
    pulls.spawn(redrive_all(cluster.servers.clone(), redriven.clone(), stop.clone()));
    let (begun, before, mut most) = (Instant::now(), other.served(), 0);
    let (mut refused_before, mut progressed) = (0, begun);
    loop {
        most = most.max(rss_mib(cluster));
        let (seen, served) = (pulled.lock().unwrap().clone(), other.served() - before);
        let is_served = ["a", "b", "c"].iter().all(|s| seen.get(s).is_some_and(|count| *count > 0));
        // each message was a dead letter, was redriven, and was refused again
        let refused = seen.get("refused").copied().unwrap_or(0);
        let redriven = redriven.load(Ordering::Relaxed);
        let others_are_served = is_served
            && seen.get("h").is_some_and(|count| *count >= LARGE_HEADERS)
            && served >= SERVED_MIN;
        let all = others_are_served && redriven >= REFUSED && refused > DELIVERIES_MAX * REFUSED;
        if all && begun.elapsed() > load_time_min() {
            break;
        }

        // The refusing consumers need the most turns, and take them with those that decompress.
        if others_are_served && refused.min(2 * DELIVERIES_MAX * REFUSED) > refused_before {
            (refused_before, progressed) = (refused, Instant::now());
        }
        assert!(
            progressed.elapsed() < PATIENCE,
            "{served} publishes of another client, {refused} messages refused, \
             {redriven} redriven; readers that read: {seen:?}"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    stop.store(true, Ordering::Relaxed);
    while let Some(ended) = pulls.join_next().await {
        ended.unwrap();
    }
    println!("{redriven:?} dead letters were redriven");
    paused.into_iter().for_each(|reader| reader.abort());
    let pulled = pulled.lock().unwrap().clone();
    (most, pulled)
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_readers_compressed_batches_and_dead_letters_stay_within_the_memory_limit() {
    let (_cgroup, cluster) = start().await;
    prepare(&cluster).await;
    let other = Other::start(&cluster);
    tokio::time::sleep(load_time_min() / 3).await;
    let usual = other.p99();
    let other = Other::start(&cluster);
    let (rss_mib, pulled) = load(&cluster, &other).await;
    println!(
        "another client's p99: {usual:?} without load, {:?} under load; \
         {rss_mib} MiB at most; {pulled:?}",
        other.p99()
    );
    assert!(rss_mib < RSS_MIB_MAX, "{rss_mib} MiB");
    assert_eq!(
        pulled["h"], LARGE_HEADERS,
        "a message was delivered again, so a client could not read an answer"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_batch_is_replicated_and_delivered_by_the_smallest_brokers() {
    let cluster = Cluster::builder().brokers(3).env("WEIR_MEMORY_LIMIT", "512Mi").start();
    assert_total(&cluster, 512 << 20).await;
    let client = Client::new(&cluster.servers).unwrap();
    let topic = v1::TopicSpec {
        partitions: 1,
        replicas: 3,
        message_bytes_max: Some(32 << 20),
        ..Default::default()
    };
    make_topic_of(&client, "t", topic).await;
    subscribe(&client, "s", spec("t", v1::SubscriptionMode::Shared)).await.unwrap();
    let value = Some(Bytes::from(vec![b'x'; (32 << 20) - 1_000]));
    // one broker is the leader, and the others forward
    for (offset, server) in (0..).zip(cluster.addresses("client")) {
        let channel = client.channel(&server).unwrap();
        let messages = vec![v1::Message { value: value.clone(), ..Default::default() }];
        let publish = v1::PublishRequest { topic: "t".into(), messages, ..Default::default() };
        // leadership may move on a busy machine
        let send = async || PublisherClient::new(channel.clone()).publish(publish.clone()).await;
        weir_harness::eventually("the batch is accepted", send).await;
        let mut subscriber = SubscriberClient::new(channel).max_decoding_message_size(64 << 20);
        let pull = v1::PullMessagesRequest {
            subscription: "s".into(),
            wait_ms: 30_000,
            ..Default::default()
        };
        let pulled = subscriber.pull(pull).await.unwrap().into_inner().messages.remove(0);
        assert!(pulled.offset <= offset && pulled.message.unwrap().value == value);
    }
}

/// Returns a batch of 32 KiB that decompresses to 1 GiB, which is the best ratio of Zstandard. Its
/// frame declares no size, or falsely 31 MiB.
fn bomb(declares_size: bool) -> Bytes {
    let mut bytes = batch(&[Record::default()], Compression::Zstd)[..61].to_vec();
    bytes.extend([0x28, 0xb5, 0x2f, 0xfd, u8::from(declares_size) << 7, 7 << 3]);
    bytes.extend((31u32 << 20).to_le_bytes().iter().filter(|_| declares_size));
    // blocks that repeat one byte 128 Ki times
    (0..8_192).for_each(|block| bytes.extend([2 | u8::from(block == 8_191), 0, 0x10, b'x']));
    let length = bytes.len() as u32 - 12;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    records::seal(&mut bytes);
    bytes.into()
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_decompression_bombs_for_a_filter_are_refused_or_skipped_in_bounded_memory() {
    let (_cgroup, cluster) = start().await;
    let client = Client::new(&cluster.servers).unwrap();
    make_topic(&client, "t", 32, 1).await;
    let filter = "key == 'k'".to_owned();
    let filtered = v1::SubscriptionSpec { filter, ..spec("t", v1::SubscriptionMode::Shared) };
    subscribe(&client, "s", filtered).await.unwrap();
    let (before, channel) = (rss_mib(&cluster), client.channel(&cluster.servers).unwrap());
    let good = batch(&[Record { key: Some("k".into()), ..Default::default() }], Compression::None);
    let attack = async |partition| {
        let (topic, partition) = ("t".to_owned(), Some(partition));
        let wire = |batch| v1::PublishBatch {
            topic: topic.clone(),
            partition,
            batch,
            ..Default::default()
        };
        let batches = futures::stream::iter([bomb(false), bomb(true), good.clone()].map(wire));
        let acks = PublisherClient::new(channel.clone()).publish_stream(batches).await.unwrap();
        let acks: Vec<_> = acks.into_inner().collect().await;
        assert!(format!("{:?}", acks[0]).contains("TOO_LARGE"), "{acks:?}");
        let (subscription, wait_ms) = ("s".to_owned(), 30_000);
        let pull =
            v1::PullMessagesRequest { subscription, partition, wait_ms, ..Default::default() };
        let pulled = SubscriberClient::new(channel.clone()).pull(pull).await.unwrap().into_inner();
        assert_eq!(pulled.messages[0].message.as_ref().unwrap().key, Some("k".into()));
        pulled.messages[0].offset
    };
    let stored: u64 = futures::future::join_all((0..32).map(attack)).await.iter().sum();
    let grown_mib = (cluster.serve().peak_mib() as u64).saturating_sub(before);
    println!("{stored} bombs were stored and skipped; memory grew by {grown_mib} MiB at most");
    assert!(grown_mib <= 300, "{grown_mib} MiB");
}
