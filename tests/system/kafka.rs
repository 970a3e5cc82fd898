//! Unmodified Kafka clients against `weir serve --kafka`. `make kafka-clients` runs these tests;
//! tests/clients/README.md describes their adapters.

mod scram;

use crate::clients::built;
use crate::cluster::{self, Cluster, Down, PATIENCE, until};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};
use weir_client::Client;
use weir_client::consumer::{Message, Pull};
use weir_proto::v1;
use weir_records::Compression;

const ADAPTERS: [&str; 4] = ["kafka-kcat", "kafka-python", "kafka-go", "kafka-java"];
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
const PARTITIONS: u32 = 3;
/// Record `n` has the value `n`, and the key `n % KEYS`.
const KEYS: u64 = 30;

/// Values by partition and offset.
type Log = BTreeMap<(u32, u64), u64>;

fn adapters() -> Vec<PathBuf> {
    ADAPTERS.into_iter().filter_map(built).collect()
}

/// Three brokers with a topic `t`.
struct Brokers {
    cluster: Cluster,
    client: Client,
    bootstrap: String,
    /// The environment of adapters.
    variables: BTreeMap<&'static str, String>,
}

/// A running adapter, and the records that it has printed.
struct Program {
    child: Child,
    printed: Arc<Mutex<Log>>,
}

impl Brokers {
    async fn start() -> Self {
        let down = Down::new();
        let kafka = format!("--kafka={}", down.port + 4);
        let cluster = down.start(|serve| _ = serve.arg(kafka));
        let client = Client::new(&cluster.servers).unwrap();
        cluster::make_topic(&client, "t", PARTITIONS, 3).await;
        let addresses =
            [0, 1, 2].map(|at| cluster.printed["brokers"][at]["kafka"].as_str().unwrap());
        Self { bootstrap: addresses.join(","), cluster, client, variables: BTreeMap::new() }
    }

    fn run(&self, adapter: &Path, verb: &str, more: &[&str]) -> Program {
        println!("{} {verb} {more:?}", adapter.parent().unwrap().file_name().unwrap().display());
        let mut command = Command::new(adapter);
        command
            .args([verb, &self.bootstrap, "t"])
            .args(more)
            .envs(&self.variables)
            .kill_on_drop(true);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let printed = Arc::<Mutex<Log>>::default();
        let all = printed.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let numbers: Vec<u64> = line.split(' ').map(|n| n.parse().expect(&line)).collect();
                assert_eq!(numbers[2], numbers[3] % KEYS, "{line}");
                all.lock().unwrap().insert((numbers[0] as u32, numbers[1]), numbers[3]);
            }
        });
        Program { child, printed }
    }

    /// Reads the topic with Weir's client.
    async fn log(&self) -> Log {
        cluster::read_all(&self.client, "t", PARTITIONS).await.iter().map(place_and_value).collect()
    }

    /// Reads `count` messages of subscription `s`.
    async fn pull(&self, count: usize) -> Log {
        let all = Mutex::new(Log::new());
        let of_partition = async |partition| {
            while all.lock().unwrap().len() < count {
                let Ok(mut pull) = Pull::open(&self.client, "s", "t", partition, "c", 1_000).await
                else {
                    let _ = self.client.refresh().await;
                    continue;
                };
                while let Ok(Ok(Some(messages))) =
                    timeout(Duration::from_secs(1), pull.next()).await
                {
                    all.lock().unwrap().extend(messages.iter().map(place_and_value));
                    let _ = pull.ack_all(&messages).await;
                }
            }
        };
        timeout(PATIENCE, futures::future::join_all((0..PARTITIONS).map(of_partition)))
            .await
            .unwrap();
        all.into_inner().unwrap()
    }

    /// Returns the codecs of the stored batches of the first partition from an offset on.
    async fn codecs(&self, offset: u64) -> Vec<Compression> {
        let request = v1::FetchRequest {
            topic: "t".into(),
            partition: Some(0),
            offset,
            ..Default::default()
        };
        let end = std::time::Instant::now() + PATIENCE;
        loop {
            assert!(std::time::Instant::now() < end, "no broker serves the partition");
            for server in self.cluster.servers.split(',') {
                let log = v1::log_client::LogClient::connect(format!("http://{server}")).await;
                if let Ok(fetched) = log.unwrap().fetch(request.clone()).await {
                    let batches = fetched.into_inner().batches;
                    return batches
                        .iter()
                        .filter_map(|b| Compression::of_batch(&b.batch))
                        .collect();
                }
            }
        }
    }
}

fn place_and_value(message: &Message) -> ((u32, u64), u64) {
    let (key, value) =
        (message.record.key.as_ref().unwrap(), message.record.value.as_ref().unwrap());
    assert_eq!(message.partition, weir_records::partition_of(key, PARTITIONS));
    assert!(message.record.header("key").is_none_or(|header| header == key));
    ((message.partition, message.offset), str::from_utf8(value).unwrap().parse().unwrap())
}

impl Program {
    async fn send(&mut self, values: std::ops::Range<u64>) {
        let lines: String = values.map(|value| format!("{} {value}\n", value % KEYS)).collect();
        self.child.stdin.as_mut().unwrap().write_all(lines.as_bytes()).await.unwrap();
    }

    /// Ends the input. A producer succeeds only if all its records were acknowledged.
    async fn finish(mut self) {
        assert!(timeout(PATIENCE, self.child.wait()).await.unwrap().unwrap().success());
    }
}

/// Waits until the consumers together have read all of `log`, and nothing else.
async fn have_read(consumers: &[Program], log: &Log) {
    until("the consumers have read the log", async || {
        let read: Log = consumers.iter().flat_map(|c| c.printed.lock().unwrap().clone()).collect();
        assert!(
            read.iter().all(|(at, value)| log.get(at) == Some(value)),
            "a record is unexpected"
        );
        if read.len() == log.len() { Ok(()) } else { Err((read.len(), log.len())) }
    })
    .await;
}

/// Checks that a log has each value below `count` once, in order within each partition.
fn assert_complete(log: &Log, count: u64) {
    assert_eq!(
        (log.len(), log.values().collect::<BTreeSet<_>>().len()),
        (count as usize, count as usize)
    );
    assert!(log.iter().map(|((partition, _), value)| (partition, value)).is_sorted(), "reordered");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kcat, Python, Go and Java: make kafka-clients"]
async fn every_client_reads_what_every_client_wrote_with_every_codec() {
    let (brokers, adapters, mut count) = (Brokers::start().await, adapters(), 0);
    for adapter in &adapters {
        for (number, codec) in CODECS.into_iter().enumerate() {
            let end = brokers.log().await.range(..(1, 0)).count() as u64;
            let mut producer = brokers.run(adapter, "produce", &[codec]);
            producer.send(count..count + 1_000).await;
            producer.finish().await;
            count += 1_000;
            // a client does not compress a batch that would grow
            let stored = brokers.codecs(end).await;
            assert!(stored.iter().any(|codec| *codec as usize == number), "{codec}: {stored:?}");
        }
    }
    let log = brokers.log().await;
    assert_complete(&log, count);
    for adapter in &adapters {
        let consumer = brokers.run(adapter, "consume", &[]);
        have_read(std::slice::from_ref(&consumer), &log).await;
        consumer.finish().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kcat, Python, Go and Java: make kafka-clients"]
async fn each_member_of_a_group_continues_at_the_offsets_that_its_predecessor_committed() {
    let (brokers, mut count) = (Brokers::start().await, 0);
    let adapters = adapters();
    for adapter in adapters.iter().chain(adapters.first()) {
        let mut producer = brokers.run(&adapters[0], "produce", &["none"]);
        producer.send(count..count + 300).await;
        producer.finish().await;
        let mut new = brokers.log().await;
        new.retain(|_, value| *value >= count);
        count += 300;
        let member = brokers.run(adapter, "consume", &["g", "classic"]);
        have_read(std::slice::from_ref(&member), &new).await;
        member.finish().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kcat, Python, Go and Java: make kafka-clients"]
async fn a_running_producer_continues_in_a_topic_that_is_created_again() {
    // kcat delays its input, and franz-go ends deliberately when the id of a topic changes
    for adapter in ["kafka-python", "kafka-java"].into_iter().filter_map(built) {
        let brokers = Brokers::start().await;
        let mut producer = brokers.run(&adapter, "produce", &["none"]);
        for first in [0, 100, 200] {
            if first > 0 {
                cluster::delete_topic(&brokers.client, "t").await;
                cluster::make_topic(&brokers.client, "t", PARTITIONS, 3).await;
            }
            producer.send(first..first + 100).await;
            cluster::until_is("the records are stored", 100, async || brokers.log().await.len())
                .await;
        }
        producer.finish().await;
    }
}

/// `KILLS` is the number of killed leaders for each client.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kcat, Python, Go and Java: make kafka-clients"]
async fn killed_leaders_neither_lose_nor_repeat_records_for_a_group_and_a_subscription() {
    let kills = std::env::var("KILLS").map_or(20, |kills| kills.parse().unwrap());
    for adapter in adapters() {
        let (brokers, mut count) = (Brokers::start().await, 0);
        cluster::make_subscription(&brokers.client, "s", "t", v1::SubscriptionMode::Shared).await;
        let members = [(); 2].map(|()| brokers.run(&adapter, "consume", &["g", "classic"]));
        let mut producer = brokers.run(&adapter, "produce", &["lz4"]);
        producer.send(0..3_000).await;
        count += 3_000;
        let has_begun = async || members.iter().any(|m| !m.printed.lock().unwrap().is_empty());
        cluster::until_is("the group reads", true, has_begun).await;
        for kill in 0..kills {
            cluster::in_sync(&brokers.client, "t", 3).await;
            let topics = cluster::refreshed(&brokers.client).await;
            let leader = topics.topic("t").unwrap().partitions[kill % 3].leader.max(1);
            let name = format!("weir-{}", leader - 1);
            let before = brokers.cluster.pid(&name);
            for step in 0..100 {
                producer.send(count..count + 30).await;
                count += 30;
                if step == 50 {
                    brokers.cluster.kill(&name);
                }
                sleep(Duration::from_millis(5)).await;
            }
            brokers.cluster.started_again(&name, before).await;
        }
        producer.finish().await;
        let log = brokers.log().await;
        assert_complete(&log, count);
        have_read(&members, &log).await;
        assert!(brokers.pull(log.len()).await == log, "the subscription has other records");
        futures::future::join_all(members.map(Program::finish)).await;
        println!("{count} records, {kills} leaders killed");
    }
}
