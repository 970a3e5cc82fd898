//! MirrorMaker 2 moves one topic from Kafka to Weir, and another from Weir to Kafka, with the
//! configuration and the steps of the book.

use super::{Application, System, java};
use std::ops::Range;
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{ChildStdout, Command};
use tokio::sync::Mutex;
use weir_harness::{PATIENCE, eventually, eventually_is};

const OF_THE_BOOK: &str =
    include_str!("../../../clients/kafka-applications-java/mirror-maker.properties");
/// The other direction, and shorter intervals.
const FURTHER: &str = "weir->kafka.enabled=true
weir->kafka.topics=returns
weir->kafka.groups=refunds
kafka.producer.enable.idempotence=true
kafka.plugin.discovery=service_load
weir.plugin.discovery=service_load
kafka.offset.flush.interval.ms=1000
weir.offset.flush.interval.ms=1000
emit.checkpoints.interval.seconds=1
sync.group.offsets.interval.seconds=1
refresh.topics.interval.seconds=2
sync.topic.configs.interval.seconds=2";
/// The first value that is copied. Earlier ones are deleted, so the offsets of the copy differ.
const FIRST: u64 = 300;

/// Java's clients for both clusters.
struct Clients(Mutex<(Application, Lines<BufReader<ChildStdout>>)>);

impl Clients {
    fn start(java: &Path) -> Self {
        let mut command = Command::new(java);
        let mut running =
            Application::start("mirror-client", command.arg("client").stdout(Stdio::piped()));
        let answers = BufReader::new(running.child.stdout.take().unwrap()).lines();
        Self(Mutex::new((running, answers)))
    }

    /// Returns the numbers of the answer in ascending order, if each partition has them in order.
    async fn call(&self, servers: &str, request: &str) -> Result<Vec<u64>, String> {
        let (running, answers) = &mut *self.0.lock().await;
        let line = format!("{servers} {request}\n");
        running.child.stdin.as_mut().unwrap().write_all(line.as_bytes()).await.unwrap();
        let answer = tokio::time::timeout(PATIENCE, answers.next_line()).await.expect(request);
        let answer = answer.unwrap().unwrap();
        let words = answer.strip_prefix("ok").ok_or(&answer)?.split_whitespace();
        let mut numbers: Vec<u64> = words.map(|word| word.parse().unwrap()).collect();
        assert!((0..3).all(|p| numbers.iter().filter(|n| *n % 3 == p).is_sorted()), "reordered");
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Repeats a request until it is answered with `wanted`.
    async fn await_answer(&self, servers: &str, request: &str, wanted: Range<u64>) {
        eventually(request, async || match self.call(servers, request).await? {
            numbers if numbers.iter().copied().eq(wanted.clone()) => Ok(()),
            numbers => Err(format!("{} from {:?}, not {wanted:?}", numbers.len(), numbers.first())),
        })
        .await;
    }
}

/// A topic and its consumer group, which move from one cluster to another.
struct Move<'a> {
    clients: &'a Clients,
    source: &'a str,
    target: &'a str,
    topic: &'a str,
    group: &'a str,
}

impl Move<'_> {
    async fn send(&self, servers: &str, Range { start, end }: Range<u64>) {
        self.clients.call(servers, &format!("send {} {start} {end}", self.topic)).await.unwrap();
    }

    async fn consume(&self, servers: &str, expected: Range<u64>) {
        let request = format!("consume {} {}", self.topic, self.group);
        assert_eq!(self.clients.call(servers, &request).await, Ok(expected.collect()));
    }

    /// Returns the values that the group would read in the copy. Fails if it has no offsets there.
    async fn pending(&self) -> Result<Vec<u64>, String> {
        self.clients.call(self.target, &format!("pending {} {}", self.topic, self.group)).await
    }

    async fn set(&self, config: &str) {
        let request = format!("set {} {config}", self.topic);
        self.clients.await_answer(self.source, &request, 0..0).await;
    }

    async fn await_copy(&self, end: u64) {
        self.clients.await_answer(self.target, &format!("read {}", self.topic), FIRST..end).await;
    }

    async fn await_retention(&self, ms: u64) {
        let request = format!("get {} retention.ms", self.topic);
        self.clients.await_answer(self.target, &request, ms..ms + 1).await;
    }

    async fn prepare(&self) {
        self.clients.call(self.source, &format!("create {}", self.topic)).await.unwrap();
        self.set("retention.ms 86400000").await;
        self.send(self.source, 0..600).await;
        self.clients
            .call(self.source, &format!("trim {} {}", self.topic, FIRST / 3))
            .await
            .unwrap();
        self.consume(self.source, FIRST..600).await;
    }

    /// Writes from value 600 on, while `meanwhile` runs and until the group has offsets in the
    /// copy. Then stops writing, and lets the group read to the end, which is returned.
    async fn write_and_drain(&self, meanwhile: impl Future<Output = ()>) -> u64 {
        self.await_copy(600).await;
        self.await_retention(86_400_000).await;
        self.send(self.source, 600..900).await;
        self.consume(self.source, 600..900).await;
        let (end, is_done) = (std::cell::Cell::new(900), std::cell::Cell::new(false));
        let writes = eventually("the group has offsets in the copy", async || {
            self.send(self.source, end.get()..end.get() + 30).await;
            end.set(end.get() + 30);
            if is_done.get() { self.pending().await.map(drop) } else { Err("disturbed".into()) }
        });
        tokio::join!(writes, async {
            meanwhile.await;
            is_done.set(true);
        });
        let end = end.get();
        self.await_copy(end).await;
        let pending = self.pending().await.unwrap();
        assert!(pending.ends_with(&Vec::from_iter(900..end)), "the group would skip records");
        println!("{}: a group that lags would repeat {} records", self.topic, 900 - pending[0]);
        self.consume(self.source, 900..end).await;
        eventually_is("the group has no lag in the copy", Ok(0), async || {
            self.pending().await.map(|values| values.len())
        })
        .await;
        end
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java and Kafka: make kafka-clients"]
async fn mirror_maker_moves_topics_and_groups_from_kafka_and_back_while_both_are_written() {
    let java = java();
    let kafka = System::kafka();
    let (weir, clients) = (System::weir(), &Clients::start(&java));
    let (source, target) = (kafka.bootstrap.as_str(), weir.bootstrap.as_str());
    let there = Move { clients, source, target, topic: "orders", group: "billing" };
    let back = Move { clients, source: target, target: source, topic: "returns", group: "refunds" };
    tokio::join!(there.prepare(), back.prepare());
    there.set("compression.type lz4").await;

    let file = weir.folder.path().join("mirror-maker.properties");
    let servers = format!("kafka.bootstrap.servers={source}\nweir.bootstrap.servers={target}");
    std::fs::write(&file, [OF_THE_BOOK, FURTHER, &servers].join("\n")).unwrap();
    let mirror_maker = Application::start("mirror", Command::new(&java).arg("mirror").arg(file));
    let one_kill = Mutex::new(());
    let kill = async |topic| {
        let _turn = one_kill.lock().await;
        weir.kill_leader(topic, 0).await;
    };
    let ends =
        tokio::join!(there.write_and_drain(kill("orders")), back.write_and_drain(kill("returns")));
    for moved in [&back, &there] {
        moved.set("retention.ms 172800000").await;
        moved.await_retention(172_800_000).await;
    }
    mirror_maker.kill().await;

    for (moved, end) in [(there, ends.0), (back, ends.1)] {
        moved.send(moved.target, end..end + 30).await;
        moved.consume(moved.target, end..end + 30).await;
    }
}
