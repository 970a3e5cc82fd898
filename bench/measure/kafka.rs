//! Kafka: three brokers by KRaft, driven by its own tools, which can also drive Weir.

pub(crate) mod beside;
pub(crate) mod compare;

use crate::run::{Stage, free_port, jars, java, loopback, number_after, number_before, run};
use crate::{Figures, Load, wire};
use anyhow::Context as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const VERSION: &str = "4.3.1";
const BROKERS: usize = 3;
/// Options for a JVM whose speed is not measured. They save most of the time of its compiler.
const QUICK_START: &[&str] = &["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];

pub(crate) const SETTINGS: &str = "4.3.1, three brokers by KRaft with a heap of 1 GiB each, \
    6 partitions, three replicas, acks=all (in memory of all in sync: Kafka does not sync), \
    linger 5 ms, batches of 128 KiB; its ProducerPerformance and ConsumerPerformance, of which \
    the second half of a run counts, and its EndToEndLatency";

const BATCH_BYTES: usize = 128 << 10;
/// Records each second while leaders are killed.
const FAILOVER_RATE: usize = 500;
/// Time within which the producer must continue after a kill.
const FAILOVER_WITHIN: Duration = Duration::from_secs(90);

/// Kafka's tools, and the brokers that they use.
struct Tools {
    jars: PathBuf,
    servers: String,
}

fn download(cache: &Path) -> anyhow::Result<PathBuf> {
    let jars_at = cache.join(format!("kafka-{VERSION}"));
    let artifacts =
        ["kafka_2.13", "kafka-tools"].map(|a| format!("org.apache.kafka:{a}:{VERSION}"));
    jars(&jars_at, &artifacts.each_ref().map(String::as_str))?;
    Ok(jars_at)
}

pub(crate) fn figures(cache: &Path, load: &Load) -> anyhow::Result<Figures> {
    let (stage, kafka) = start(download(cache)?, &[])?;
    let mut out = Figures::default();
    for (name, bytes, records) in load.sizes() {
        let topic = format!("three-{bytes}");
        kafka.topic(&topic, 6, 3)?;
        kafka.produce(&topic, bytes, records / 10)?; // warms up the JVM's compiler
        out.put(&format!("three {name}"), kafka.produce(&topic, bytes, records)?);
        out.put(&format!("read {name}"), kafka.consume(&topic, records)?);
    }
    kafka.topic("latency", 1, 3)?;
    out.put("latency three p50 µs", kafka.latency("latency", load.singles)?);
    for (name, bytes, records) in load.sizes() {
        let topic = format!("one-{bytes}");
        kafka.topic(&topic, 1, 1)?;
        out.put(&format!("one {name}"), kafka.produce(&topic, bytes, records)?);
    }
    out.put("memory MiB", stage.memory_mib());
    out.put("leader killed ms", kafka.failovers("latency", 1, |id| pid(&stage, id))?[0]);
    Ok(out)
}

fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

/// Returns the process of the broker with an id.
fn pid(stage: &Stage, id: u64) -> Option<u32> {
    stage.pid(&format!("kafka-{}", id - 1))
}

/// Returns the command that runs a broker.
fn broker(jars: &Path, jvm_options: &[&str], config: &Path) -> Command {
    let mut command = java(jars, "-Xmx1G");
    command.args(jvm_options).args(["-Xms1G", "kafka.Kafka"]).arg(config);
    command
}

fn start(jars: PathBuf, jvm_options: &[&str]) -> anyhow::Result<(Stage, Tools)> {
    start_on(Stage::new()?, jars, jvm_options, &[], |_, config| config)
}

/// Starts the brokers. `adapt` changes the configuration of each, which it gets with its index.
fn start_on(
    mut stage: Stage,
    jars: PathBuf,
    jvm_options: &[&str],
    format_options: &[&str],
    adapt: impl Fn(usize, String) -> String,
) -> anyhow::Result<(Stage, Tools)> {
    let ports: Vec<(u16, u16)> =
        (0..BROKERS).map(|_| Ok((free_port()?, free_port()?))).collect::<anyhow::Result<_>>()?;
    let voters: Vec<String> = ports
        .iter()
        .enumerate()
        .map(|(i, (_, control))| format!("{}@127.0.0.1:{control}", i + 1))
        .collect();
    for (i, (clients, control)) in ports.iter().enumerate() {
        let data = stage.folder(&format!("data-{i}"))?;
        let text = format!(
            "process.roles=broker,controller\nnode.id={}\ncontroller.quorum.voters={}\n\
             listeners=PLAINTEXT://127.0.0.1:{clients},CONTROLLER://127.0.0.1:{control}\n\
             controller.listener.names=CONTROLLER\nlog.dirs={}\n\
             offsets.topic.replication.factor=3\ntransaction.state.log.replication.factor=3\n\
             min.insync.replicas=2\ngroup.initial.rebalance.delay.ms=0\n",
            i + 1,
            voters.join(","),
            data.display()
        );
        let config = stage.file(&format!("server-{i}.properties"), &adapt(i, text))?;
        let mut format = java(&jars, "-Xmx256m");
        format
            .args(QUICK_START)
            .args(["kafka.tools.StorageTool", "format", "-t", "d0nXLJDnTSyI3mm5YQZpdA", "-c"])
            .arg(&config);
        run(format.args(format_options))?;
        stage.start(&format!("kafka-{i}"), &mut broker(&jars, jvm_options, &config))?;
    }
    for (i, (clients, _)) in ports.iter().enumerate() {
        stage.until_open(&format!("kafka-{i}"), loopback(*clients))?;
    }
    let servers = ports
        .iter()
        .map(|(clients, _)| format!("127.0.0.1:{clients}"))
        .collect::<Vec<_>>()
        .join(",");
    Ok((stage, Tools { jars, servers }))
}

impl Tools {
    fn tool(&self, class: &str) -> Command {
        let mut command = java(&self.jars, "-Xmx512m");
        command.arg(format!("org.apache.kafka.tools.{class}"));
        command
    }

    fn topic(&self, name: &str, partitions: i32, replicas: i16) -> anyhow::Result<()> {
        block_on(wire::create_topic(&self.servers, name, partitions, replicas))
    }

    /// Records per second in the second half of a run, when the JVM has compiled the tool.
    fn produce(&self, topic: &str, bytes: usize, records: u64) -> anyhow::Result<f64> {
        // Without a file, the tool draws a random number for each byte of each record.
        let payload = tempfile::NamedTempFile::new()?;
        std::fs::write(&payload, vec![b'x'; bytes])?;
        let mut command = self.tool("ProducerPerformance");
        command.args([
            "--topic",
            topic,
            "--num-records",
            &records.to_string(),
            "--warmup-records",
            &(records / 2).to_string(),
        ]);
        command.arg("--payload-file").arg(payload.path());
        command.args([
            "--throughput",
            "-1",
            "--producer-props",
            &format!("bootstrap.servers={}", self.servers),
        ]);
        let text =
            run(command.args(["acks=all", "linger.ms=5", &format!("batch.size={BATCH_BYTES}")]))?;
        let line = text
            .lines()
            .rfind(|l| l.contains("steady state") && l.contains("99.9th"))
            .unwrap_or_default();
        number_before(line, " records/sec").with_context(|| format!("no rate in: {text}"))
    }

    /// Records per second in the second half of a run.
    fn consume(&self, topic: &str, records: u64) -> anyhow::Result<f64> {
        let mut command = self.tool("ConsumerPerformance");
        command.args([
            "--bootstrap-server",
            &self.servers,
            "--topic",
            topic,
            "--num-records",
            &records.to_string(),
        ]);
        command.args(["--show-detailed-stats", "--reporting-interval", "20"]);
        let text = run(command.args(["--timeout", "60000"]))?;
        // the columns begin with: time, thread, MB so far, MB/s, records so far, records/s
        let interval = |line: &str| {
            let mut numbers = line.split(", ").skip(4).map(|number| number.parse::<f64>().ok());
            numbers.next()?.zip(numbers.next()?)
        };
        let intervals: Vec<_> = text.lines().filter_map(interval).collect();
        let late = intervals.windows(2).filter(|pair| pair[1].0 > records as f64 / 2.0);
        let (read, seconds) = late.fold((0.0, 0.0), |(read, seconds), pair| {
            let more = pair[1].0 - pair[0].0;
            (read + more, seconds + more / pair[1].1)
        });
        anyhow::ensure!(seconds > 0.0 && !text.contains("Exiting before"), "no rate in: {text}");
        Ok(read / seconds)
    }

    /// Median time from publishing a record until a consumer has it, µs.
    fn latency(&self, topic: &str, records: u64) -> anyhow::Result<f64> {
        let mut command = self.tool("EndToEndLatency");
        command.args([
            "--bootstrap-server",
            &self.servers,
            "--topic",
            topic,
            "--num-records",
            &records.to_string(),
        ]);
        let text = run(command.args(["--producer-acks", "all", "--record-size", "100"]))?;
        let ms =
            number_after(&text, "50th = ").with_context(|| format!("no latency in: {text}"))?;
        Ok(ms * 1_000.0)
    }

    /// Kills leaders of a topic's partition while one producer publishes. Returns for each kill the
    /// longest time between two acknowledgements, ms. `pid_of` waits until a broker may be killed.
    fn failovers(
        &self,
        topic: &str,
        kills: usize,
        pid_of: impl Fn(u64) -> Option<u32>,
    ) -> anyhow::Result<Vec<f64>> {
        let (mut stage, mut command) = (Stage::new()?, self.tool("VerifiableProducer"));
        command.args(["--bootstrap-server", &self.servers, "--topic", topic, "--acks", "-1"]);
        stage.start("producer", command.args(["--throughput", &FAILOVER_RATE.to_string()]))?;
        longest_pause(&stage, 0.0, 5 * FAILOVER_RATE)?; // warms up the JVM's compiler
        let (leader, mut pauses) = (|| block_on(wire::leader(&self.servers, topic)), Vec::new());
        while pauses.len() < kills {
            let id = leader()?;
            let pid = pid_of(id).context("no leader that may be killed")?;
            // Leadership may have returned to the preferred broker meanwhile.
            if leader()? == id {
                let killed_ms = std::time::UNIX_EPOCH.elapsed()?.as_millis() as f64;
                run(Command::new("kill").args(["-9", &pid.to_string()]))?;
                pauses.push(longest_pause(&stage, killed_ms, 3 * FAILOVER_RATE)?);
            }
        }
        Ok(pauses)
    }
}

/// Waits until the producer has `count` acknowledgements after a time in ms since the epoch.
/// Returns the longest pause before one of them, ms.
fn longest_pause(stage: &Stage, after_ms: f64, count: usize) -> anyhow::Result<f64> {
    let begun = Instant::now();
    loop {
        std::thread::sleep(Duration::from_millis(500));
        let log = stage.log("producer");
        let acked = log.lines().filter(|line| line.contains("producer_send_success"));
        let at: Vec<f64> = acked.filter_map(|line| number_after(line, "\"timestamp\":")).collect();
        let pauses = at.windows(2).filter(|pair| pair[1] > after_ms).map(|pair| pair[1] - pair[0]);
        if pauses.clone().count() >= count {
            return Ok(pauses.fold(0.0, f64::max));
        }
        let last = log.lines().last();
        anyhow::ensure!(begun.elapsed() < FAILOVER_WITHIN, "the producer has stopped: {last:?}");
    }
}
