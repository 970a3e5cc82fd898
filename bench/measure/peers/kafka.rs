//! Kafka's tools, which can also drive Weir. Kafka acknowledges with `acks=all` once all in-sync
//! replicas have a record in memory; it does not sync.

use super::output::{number_after, number_before};
use crate::load::{Load, block_on};
use crate::native::{FAILOVER, PEAK_MEMORY};
use crate::table::Figures;
use crate::weir::largest;
use crate::wire;
use anyhow::ensure;
use std::process::Command;
use std::time::Duration;
use weir_harness::foreign::{Kafka, Servers, java, run};
use weir_harness::{PATIENCE, Process, Signal, try_eventually_blocking};

pub(crate) const BATCH_BYTES: usize = 128 << 10;
/// Records each second while leaders are killed.
const FAILOVER_RATE: usize = 500;

pub(crate) fn figures(load: &Load) -> anyhow::Result<Figures> {
    let kafka = Kafka::for_measurements();
    let tools = Tools { servers: kafka.bootstrap.clone() };
    let mut out = Figures::default();
    for (size, bytes, records) in load.sizes() {
        let topic = format!("three-{bytes}");
        tools.topic(&topic, 6, 3)?;
        tools.produce(&topic, bytes, records / 10)?; // warms up the JVM's compiler
        let taken = tools.produce(&topic, bytes, records)?;
        out.put(format!("publish {size} to three brokers, records/s"), taken);
        out.put(format!("three brokers serve {size}, records/s"), tools.consume(&topic, records)?);
    }
    tools.topic("latency", 1, 3)?;
    out.put("end-to-end latency, three brokers, p50 µs", tools.latency("latency", load.singles())?);
    for (size, bytes, records) in load.sizes() {
        let topic = format!("one-{bytes}");
        tools.topic(&topic, 1, 1)?;
        let taken = tools.produce(&topic, bytes, records)?;
        out.put(format!("publish {size} to one broker, records/s"), taken);
    }
    out.put(PEAK_MEMORY, largest(kafka.servers.processes(), Process::peak_mib));
    out.put(FAILOVER, tools.failover("latency", &kafka)?);
    Ok(out)
}

/// Kafka's tools, as clients of some brokers.
pub(crate) struct Tools {
    pub(crate) servers: String,
}

/// Returns the command of a tool, whose arguments are separated by spaces.
fn tool(arguments: &str) -> Command {
    let mut command = java(&Kafka::jars(), "-Xmx512m");
    command.args(format!("org.apache.kafka.tools.{arguments}").split(' '));
    command
}

impl Tools {
    pub(crate) fn topic(&self, name: &str, partitions: i32, replicas: i16) -> anyhow::Result<()> {
        block_on(wire::create_topic(&self.servers, name, partitions, replicas))
    }

    /// Records per second in the second half of a run, when the JVM has compiled the tool.
    pub(crate) fn produce(&self, topic: &str, bytes: usize, records: u64) -> anyhow::Result<f64> {
        self.produce_with(topic, bytes, records, &[])
    }

    /// [`Self::produce`] with further arguments of the tool.
    pub(crate) fn produce_with(
        &self,
        topic: &str,
        bytes: usize,
        records: u64,
        more: &[&str],
    ) -> anyhow::Result<f64> {
        // Without a file, the tool draws a random number for each byte of each record.
        let payload = tempfile::NamedTempFile::new()?;
        std::fs::write(&payload, vec![b'x'; bytes])?;
        let mut command = tool(&format!(
            "ProducerPerformance --topic {topic} --num-records {records} --warmup-records {} \
             --throughput -1 --producer-props bootstrap.servers={} acks=all linger.ms=5 \
             batch.size={BATCH_BYTES} --payload-file",
            records / 2,
            self.servers
        ));
        let text = run(command.arg(payload.path()).args(more));
        let line = text.lines().rfind(|l| l.contains("steady state") && l.contains("99.9th"));
        number_before(line.ok_or_else(|| anyhow::anyhow!("no rate in: {text}"))?, " records/sec")
    }

    /// Records per second in the second half of a run.
    pub(crate) fn consume(&self, topic: &str, records: u64) -> anyhow::Result<f64> {
        let text = run(&mut tool(&format!(
            "ConsumerPerformance --bootstrap-server {} --topic {topic} --num-records {records} \
             --show-detailed-stats --reporting-interval 20 --timeout 60000",
            self.servers
        )));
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
        ensure!(seconds > 0.0 && !text.contains("Exiting before"), "no rate in: {text}");
        Ok(read / seconds)
    }

    /// Median time from publishing a record until a consumer has it, µs.
    fn latency(&self, topic: &str, records: u64) -> anyhow::Result<f64> {
        let text = run(&mut tool(&format!(
            "EndToEndLatency --bootstrap-server {} --topic {topic} --num-records {records} \
             --producer-acks all --record-size 100",
            self.servers
        )));
        Ok(number_after(&text, "50th = ")? * 1_000.0)
    }

    /// [`Self::failovers`] with one kill of a broker of Kafka.
    pub(crate) fn failover(&self, topic: &str, kafka: &Kafka) -> anyhow::Result<f64> {
        Ok(self.failovers(topic, 1, |id| Ok(kafka.servers.process(&id.to_string())))?[0])
    }

    /// Kills leaders of a topic's partition while one producer publishes. Returns for each kill the
    /// longest time between two acknowledgements, ms. `process_of` waits until one may be killed.
    pub(crate) fn failovers(
        &self,
        topic: &str,
        kills: usize,
        process_of: impl Fn(u64) -> anyhow::Result<Process>,
    ) -> anyhow::Result<Vec<f64>> {
        let client = Servers::default();
        let mut producer = tool(&format!(
            "VerifiableProducer --bootstrap-server {} --topic {topic} --acks -1 \
             --throughput {FAILOVER_RATE}",
            self.servers
        ));
        client.start("producer", &mut producer);
        longest_pause(&client, 0.0, 5 * FAILOVER_RATE)?; // warms up the JVM's compiler
        let leader = || block_on(wire::leader(&self.servers, topic));
        let mut pauses = Vec::new();
        while pauses.len() < kills {
            let id = leader()?;
            let process = process_of(id)?;
            // Leadership may have returned to the preferred broker meanwhile.
            if leader()? == id {
                let killed_ms = std::time::UNIX_EPOCH.elapsed()?.as_millis() as f64;
                process.signal(Signal::KILL);
                pauses.push(longest_pause(&client, killed_ms, 3 * FAILOVER_RATE)?);
            }
        }
        Ok(pauses)
    }
}

/// Waits until the producer has `count` acknowledgements after a time in ms since the epoch.
/// Returns the longest pause before one of them, ms.
fn longest_pause(client: &Servers, after_ms: f64, count: usize) -> anyhow::Result<f64> {
    try_eventually_blocking(PATIENCE, || {
        std::thread::sleep(Duration::from_millis(500)); // reading the log takes processor time
        let log = client.log("producer");
        let acked = log.lines().filter(|line| line.contains("producer_send_success"));
        let at = Vec::from_iter(acked.filter_map(|line| number_after(line, "\"timestamp\":").ok()));
        let pauses = at.windows(2).filter(|pair| pair[1] > after_ms).map(|pair| pair[1] - pair[0]);
        ensure!(
            pauses.clone().count() >= count,
            "the producer has stopped: {:?}",
            log.lines().last()
        );
        Ok(pauses.fold(0.0, f64::max))
    })
}
