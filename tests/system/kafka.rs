//! Unmodified Kafka clients against `weir serve --kafka`. `make kafka-clients` runs these tests;
//! tests/clients/README.md describes their adapters.

mod applications;
mod compared;
mod matrix;
mod scram;

use self::Skill::{AllCodecs, Idempotence, Membership, NewProtocol, Recreation};
use crate::clients::{built, script};
use crate::cluster::{self, Cluster, Down, PATIENCE, until};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};
use weir_client::Client;
use weir_client::consumer::{Message, Pull};
use weir_proto::v1;

/// What only some clients or their adapters can do.
#[derive(PartialEq)]
enum Skill {
    /// It has snappy, lz4 and zstd besides gzip.
    AllCodecs,
    /// Its retries store no record twice.
    Idempotence,
    /// It continues in a topic that is created again. kcat delays its input, and franz-go ends
    /// deliberately when the id of a topic changes.
    Recreation,
    /// Its adapter takes an instance id, and notes its partitions.
    Membership,
    /// It has the group protocol of KIP-848.
    NewProtocol,
}

const ADAPTERS: [(&str, &[Skill]); 11] = [
    ("kafka-kcat", &[AllCodecs, Idempotence]),
    ("kafka-python@2.0.2", &[AllCodecs, Idempotence, Recreation, Membership]),
    ("kafka-python@2.16.1", &[AllCodecs, Idempotence, Recreation, Membership, NewProtocol]),
    ("kafka-aio-python", &[AllCodecs, Idempotence]),
    ("kafka-go@franz", &[AllCodecs, Idempotence, Membership, NewProtocol]),
    ("kafka-go@sarama", &[AllCodecs, Idempotence]),
    ("kafka-go@segmentio", &[AllCodecs]),
    ("kafka-node", &[]),
    ("kafka-java@2.8.2", &[AllCodecs, Idempotence, Membership]),
    ("kafka-java@3.9.1", &[AllCodecs, Idempotence, Recreation, Membership]),
    ("kafka-java@4.3.1", &[AllCodecs, Idempotence, Recreation, Membership, NewProtocol]),
];
const PARTITIONS: u32 = 3;
/// Record `n` has the value `n`, and the key `n % KEYS`.
const KEYS: u64 = 30;

/// Values by partition and offset.
type Log = BTreeMap<(u32, u64), u64>;

/// Builds the selected adapters that have these skills.
fn adapters(needed: &[Skill]) -> Vec<PathBuf> {
    let able = ADAPTERS.iter().filter(|(_, skills)| needed.iter().all(|s| skills.contains(s)));
    able.filter_map(|(name, _)| built(name)).collect()
}

/// Returns the size of a test from an environment variable.
fn size(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().unwrap())
}

/// Runs `tests/clients/kafka-probe-go`, and returns its output.
async fn probe(args: &[&str]) -> String {
    static PROGRAM: LazyLock<String> =
        LazyLock::new(|| script("tests/clients/build.sh", "kafka-probe-go").expect("it needs Go"));
    let output = Command::new(&*PROGRAM).args(args).output().await.unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Three brokers with a topic `t`.
struct Brokers {
    cluster: Cluster,
    client: Client,
    bootstrap: String,
}

/// A topic of Weir or of Kafka, as adapters reach it.
struct Topic {
    bootstrap: String,
    name: String,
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
        Self::start_on(Down::new()).await
    }

    async fn start_on(down: Down) -> Self {
        let kafka = format!("--kafka={}", down.port + 4);
        let cluster = down.start(|serve| _ = serve.arg(kafka));
        let client = Client::new(&cluster.servers).unwrap();
        cluster::make_topic(&client, "t", PARTITIONS, 3).await;
        let addresses =
            [0, 1, 2].map(|at| cluster.printed["brokers"][at]["kafka"].as_str().unwrap());
        Self { bootstrap: addresses.join(","), cluster, client }
    }

    fn topic(&self) -> Topic {
        Topic { bootstrap: self.bootstrap.clone(), name: "t".into(), variables: BTreeMap::new() }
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
}

impl Topic {
    fn run(&self, adapter: &Path, verb: &str, more: &[&str]) -> Program {
        println!("{} {verb} {more:?}", adapter.parent().unwrap().file_name().unwrap().display());
        let mut command = Command::new(adapter);
        command
            .args([verb, &self.bootstrap, &self.name])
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

    /// Writes these values, and waits until all are acknowledged.
    async fn write(&self, adapter: &Path, codec: &str, values: std::ops::Range<u64>) {
        let mut producer = self.run(adapter, "produce", &[codec]);
        producer.send(values).await;
        producer.finish().await;
    }

    /// Checks that a consumer with these arguments reads exactly `log`.
    async fn read(&self, adapter: &Path, more: &[&str], log: &Log) {
        let consumer = self.run(adapter, "consume", more);
        have_read(std::slice::from_ref(&consumer), log).await;
        consumer.finish().await;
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

/// For each client, `KILLS` leaders are killed while it writes at least `RECORDS` records.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the clients of Kafka: make kafka-clients"]
async fn killed_leaders_neither_lose_nor_repeat_records_for_a_group_and_a_subscription() {
    let kills = size("KILLS", 20) as usize;
    let step_records = size("RECORDS", 60_000).div_ceil(100 * kills as u64);
    for (name, skills) in ADAPTERS {
        let Some(adapter) = built(name) else { continue };
        let writer = match skills.contains(&Idempotence) {
            true => adapter.clone(),
            false => script("tests/clients/build.sh", "kafka-kcat").unwrap().into(),
        };
        let (brokers, mut count) = (Brokers::start().await, 3_000);
        let topic = brokers.topic();
        cluster::make_subscription(&brokers.client, "s", "t", v1::SubscriptionMode::Shared).await;
        let members = [(); 2].map(|()| topic.run(&adapter, "consume", &["g", "range"]));
        let mut producer = topic.run(&writer, "produce", &["gzip"]);
        producer.send(0..count).await;
        let has_begun = async || members.iter().any(|m| !m.printed.lock().unwrap().is_empty());
        cluster::until_is("the group reads", true, has_begun).await;
        for kill in 0..kills {
            cluster::in_sync(&brokers.client, "t", 3).await;
            let topics = cluster::refreshed(&brokers.client).await;
            let leader = topics.topic("t").unwrap().partitions[kill % 3].leader.max(1);
            let name = format!("weir-{}", leader - 1);
            let before = brokers.cluster.pid(&name);
            for step in 0..100 {
                producer.send(count..count + step_records).await;
                count += step_records;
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
