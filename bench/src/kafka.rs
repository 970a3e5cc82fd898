//! Kafka: three brokers by KRaft, driven by its own tools, which can also drive Weir.

use crate::report::{spread, written};
use crate::run::{
    Stage, free_port, jars, java, loopback, number_after, number_before, own_cpu_seconds, run,
};
use crate::{Args, Figures, Load, weir, wire};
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

/// The measurements of [`Tools::round`].
const WORKS: [&str; 4] = ["produce", "consume", "raw produce", "raw consume"];
/// Time for which the raw client produces.
const RAW_RUN: Duration = Duration::from_secs(3);
const BATCH_BYTES: usize = 128 << 10;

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
    out.put("leader killed ms", kafka.failover("latency", |id| pid(&stage, id))?);
    Ok(out)
}

/// Prints what Kafka's tools measure with Weir and with Kafka, in turns. The tools can need more
/// processor time than the brokers, so the raw client of [`wire`] does the same work.
pub(crate) fn compare_tools(args: &Args, load: &Load, machine: &str) -> anyhow::Result<()> {
    let jars = download(&args.cache)?;
    let weir = weir::start(&args.weir, 3, &["--kafka=0".as_ref()], String::new())?;
    let (stage, kafka) = start(jars.clone(), &[])?;
    let both = [Tools { jars, servers: weir.kafka_servers.clone() }, kafka];
    println!(
        "On {machine}:\n\n| work | Weir, records/s | Kafka {VERSION}, records/s | ratio | \
         µs of processor for a record: Weir, its client | Kafka, its client |\n\
         |---|---|---|---|---|---|"
    );
    let stages = [&weir.stage, &stage];
    for (name, bytes, records) in load.sizes() {
        let mut pairs = Vec::new();
        for round in 0..=args.rounds {
            let mut pair = [[[0.0; 3]; WORKS.len()]; 2];
            // the order alternates, because the second run finds a busier disk
            for at in [round % 2, 1 - round % 2] {
                pair[at] = both[at].round(stages[at], round, bytes, records)?;
            }
            pairs.extend((round > 0).then_some(pair)); // the first round warms up the JVMs
        }
        for (at, work) in WORKS.into_iter().enumerate() {
            let of = |value: &dyn Fn([[f64; 3]; 2]) -> f64| {
                let values = pairs.iter().map(|[a, b]| value([a[at], b[at]]));
                spread(values.collect()).context("--rounds must be at least 1")
            };
            let (median, least, most) = of(&|[a, b]| a[0] / b[0])?;
            let medians = |system: usize| {
                let [rate, brokers, client] = [0, 1, 2].map(|at| of(&|pair| pair[system][at]));
                anyhow::Ok((written(rate?.0), format!("{:.2}, {:.2}", brokers?.0, client?.0)))
            };
            let ((ours, our_cost), (theirs, their_cost)) = (medians(0)?, medians(1)?);
            let ratio = format!("{median:.2} ({least:.2} to {most:.2})");
            println!("| {work} {name} | {ours} | {theirs} | {ratio} | {our_cost} | {their_cost} |");
        }
    }
    both.iter().try_for_each(|tools| tools.topic("failover", 1, 3))?;
    let ours = both[0].failover("failover", |id| weir.pid_of(id))?;
    let theirs = both[1].failover("failover", |id| pid(&stage, id))?;
    println!("\nA killed leader, once: {ours:.0} ms with Weir, {theirs:.0} ms with Kafka.");
    Ok(())
}

/// Runs a shell command with the addresses of a new Kafka in `KAFKA_SERVERS`, and the folder of its
/// jars in `KAFKA_JARS`.
pub(crate) fn run_beside(cache: &Path, command: &str) -> anyhow::Result<()> {
    let (_running, kafka) = start(download(cache)?, QUICK_START)?;
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).env("KAFKA_SERVERS", kafka.servers).env("KAFKA_JARS", kafka.jars);
    anyhow::ensure!(shell.status()?.success(), "'{command}' failed");
    Ok(())
}

/// Returns the process of the broker with an id.
fn pid(stage: &Stage, id: u64) -> Option<u32> {
    stage.pid(&format!("kafka-{}", id - 1))
}

fn start(jars: PathBuf, jvm_options: &[&str]) -> anyhow::Result<(Stage, Tools)> {
    let mut stage = Stage::new()?;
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
        let config = stage.file(&format!("server-{i}.properties"), &text)?;
        let mut format = java(&jars, "-Xmx256m");
        format
            .args(QUICK_START)
            .args(["kafka.tools.StorageTool", "format", "-t", "d0nXLJDnTSyI3mm5YQZpdA", "-c"])
            .arg(&config);
        run(&mut format)?;
        stage.start(
            &format!("kafka-{i}"),
            java(&jars, "-Xmx1G").args(jvm_options).args(["-Xms1G", "kafka.Kafka"]).arg(&config),
        )?;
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

    fn topic(&self, name: &str, partitions: u32, replicas: u32) -> anyhow::Result<()> {
        let mut command = self.tool("TopicCommand");
        command.args(["--bootstrap-server", &self.servers, "--create", "--topic", name]);
        run(command.args([
            "--partitions",
            &partitions.to_string(),
            "--replication-factor",
            &replicas.to_string(),
        ]))?;
        Ok(())
    }

    /// Does each of [`WORKS`] on new topics. Returns its records per second, and the processor time
    /// of the brokers and of the client for a record in µs, which includes the start of a JVM.
    fn round(
        &self,
        brokers: &Stage,
        round: usize,
        bytes: usize,
        records: u64,
    ) -> anyhow::Result<[[f64; 3]; WORKS.len()]> {
        let [topic, raw] = ["load", "raw"].map(|name| format!("{name}-{bytes}-{round}"));
        [&topic, &raw].into_iter().try_for_each(|topic| self.topic(topic, 6, 3))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (batch, count) = wire::batch(bytes, BATCH_BYTES)?;
        // The work returns its records, and its rate if it measures that itself.
        let measure = |work: &dyn Fn() -> anyhow::Result<(u64, Option<f64>)>| {
            let (begun, servers, own) = (Instant::now(), brokers.cpu_seconds(), own_cpu_seconds());
            let (records, rate) = work()?;
            let rate = rate.unwrap_or(records as f64 / begun.elapsed().as_secs_f64());
            let us = |seconds: f64| seconds * 1e6 / records as f64;
            anyhow::Ok([rate, us(brokers.cpu_seconds() - servers), us(own_cpu_seconds() - own)])
        };
        let produce = || runtime.block_on(wire::produce(&self.servers, &raw, &batch, RAW_RUN));
        let figures = [
            measure(&|| Ok((records, Some(self.produce(&topic, bytes, records)?))))?,
            measure(&|| Ok((records, Some(self.consume(&topic, records)?))))?,
            measure(&|| Ok((produce()? * count, None)))?,
            measure(&|| Ok((runtime.block_on(wire::consume(&self.servers, &raw))?, None)))?,
        ];
        Ok(figures)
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

    /// Kills the leader of a topic's partition during publishing, and returns the longest wait for
    /// an acknowledgement, ms.
    fn failover(&self, topic: &str, pid_of: impl Fn(u64) -> Option<u32>) -> anyhow::Result<f64> {
        let mut command = self.tool("TopicCommand");
        let text = run(command.args([
            "--bootstrap-server",
            &self.servers,
            "--describe",
            "--topic",
            topic,
        ]))?;
        let leader = number_after(&text, "Leader: ")
            .with_context(|| format!("no leader in: {text}"))? as u64;
        let pid = pid_of(leader).context("a broker that runs")?;
        let killer = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_secs(8)); // by then the producer's JVM is warm
            Command::new("kill").args(["-9", &pid.to_string()]).status()
        });
        let mut command = self.tool("VerifiableProducer");
        command.args([
            "--bootstrap-server",
            &self.servers,
            "--topic",
            topic,
            "--throughput",
            "500",
            "--acks",
            "-1",
        ]);
        let text = run(command.args(["--max-messages", "15000"]))?;
        let _ = killer.join();
        let acked = text.lines().filter(|l| l.contains("producer_send_success"));
        let at: Vec<f64> = acked.filter_map(|l| number_after(l, "\"timestamp\":")).collect();
        at.windows(2).map(|pair| pair[1] - pair[0]).reduce(f64::max).context("no acknowledgements")
    }
}
