//! Kafka's tools with Weir and with Kafka, in turns. The tools can need more processor time than
//! the brokers, so the raw client of [`wire`] does the same work.

use crate::load::{Load, block_on, flush_disk};
use crate::peers::kafka::{BATCH_BYTES, Tools};
use crate::table::{Figures, Table, in_turns, written};
use crate::weir::{Weir, brokers, cpu_seconds};
use crate::wire;
use anyhow::Context as _;
use std::time::{Duration, Instant};
use weir_harness::Process;
use weir_harness::foreign::Kafka;
use weir_harness::stats::median;

/// Time for which the raw client produces.
const RAW_RUN: Duration = Duration::from_secs(3);
/// Time for brokers to remove the data of their turn.
const CLEANUP: Duration = Duration::from_secs(2);
/// Leaders of Weir that are killed. Kafka loses one, because nothing starts it again.
const KILLS: usize = 7;

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    let weir = Weir::start(brokers(3).kafka(), "")?;
    let kafka = Kafka::for_measurements();
    let tools = [weir.kafka_servers(), kafka.bootstrap.clone()].map(|servers| Tools { servers });
    let processes = [weir.processes(), kafka.servers.processes()];
    let mut table = Table::new();
    for size in load.sizes() {
        let mut number = 0;
        let mut turn = |at: usize| {
            number += 1;
            turn(&tools[at], &processes[at], size, number)
        };
        turn(0)?;
        turn(1)?; // warms up Kafka's JVMs
        let rows = in_turns(load.rounds, &["Weir", &format!("Kafka {}", Kafka::VERSION)], turn)?;
        table.extend(rows.into_iter().skip(table.len().min(1)));
    }
    tools.iter().try_for_each(|tools| tools.topic("failover", 1, 3))?;
    let process_of = |id| weir.until_whole().and_then(|_| weir.process_of(id));
    let ours = tools[0].failovers("failover", KILLS, process_of)?;
    let theirs = written(tools[1].failover("failover", &kafka)?);
    let worst = written(ours.iter().copied().fold(0.0, f64::max));
    let middle = written(median(ours).context("a kill")?);
    table.push(format!("pause after a leader's kill, median ms | {middle} | {theirs} |"));
    table.push(format!("pause after a leader's kill, worst ms | {worst} | {theirs} |"));
    Ok(table)
}

/// The raw client alone, with records of 1 KiB and each build of Weir.
pub(crate) fn compare_raw(load: &Load) -> anyhow::Result<Table> {
    let (size, bytes, _) = load.sizes()[1];
    in_turns(load.rounds, load.builds(), |build| {
        flush_disk();
        let weir = Weir::start(load.brokers_of(build, 3).kafka(), "")?;
        let tools = Tools { servers: weir.kafka_servers() };
        tools.topic("raw", 6, 3)?;

        let brokers = weir.processes();
        let mut meter = Meter { brokers: &brokers, size, figures: Figures::default() };
        meter.measure_raw(&tools.servers, "raw", bytes)?;
        Ok(meter.figures)
    })
}

/// Produces and consumes on new topics, with the tools and with the raw client.
fn turn(
    tools: &Tools,
    brokers: &[Process],
    (size, bytes, records): (&str, usize, u64),
    number: u32,
) -> anyhow::Result<Figures> {
    let topics = ["load", "raw"].map(|name| format!("{name}-{bytes}-{number}"));
    let [topic, raw] = &topics;
    topics.iter().try_for_each(|topic| tools.topic(topic, 6, 3))?;

    let mut meter = Meter { brokers, size, figures: Figures::default() };
    meter.measure("produce", || Ok((records, Some(tools.produce(topic, bytes, records)?))))?;
    meter.measure("consume", || Ok((records, Some(tools.consume(topic, records)?))))?;
    meter.measure_raw(&tools.servers, raw, bytes)?;

    topics.iter().try_for_each(|topic| block_on(wire::delete_topic(&tools.servers, topic)))?;
    clean_up();
    Ok(meter.figures)
}

/// Collects the rates and the CPU times of one turn.
struct Meter<'a> {
    brokers: &'a [Process],
    /// Name of the record size.
    size: &'a str,
    figures: Figures,
}

impl Meter<'_> {
    /// The work returns its records, and its rate if it measures that itself.
    fn measure(
        &mut self,
        name: &str,
        work: impl FnOnce() -> anyhow::Result<(u64, Option<f64>)>,
    ) -> anyhow::Result<()> {
        let Self { brokers, size, figures } = self;
        // The client's time includes the start of its JVM.
        let client = || Process::this().cpu_time_with_children().as_secs_f64();
        let before = [cpu_seconds(brokers.to_vec()), client()];
        let begun = Instant::now();
        let (records, rate) = work()?;

        let rate = rate.unwrap_or(records as f64 / begun.elapsed().as_secs_f64());
        let us = |seconds: f64| seconds * 1e6 / records as f64;
        figures.put(format!("{name} {size}, records/s"), rate);
        let of_brokers = us(cpu_seconds(brokers.to_vec()) - before[0]);
        figures.put(format!("{name} {size}, broker CPU µs per record"), of_brokers);
        figures.put(format!("{name} {size}, client's µs for a record"), us(client() - before[1]));
        Ok(())
    }

    fn measure_raw(&mut self, servers: &str, topic: &str, bytes: usize) -> anyhow::Result<()> {
        let (batch, count) = wire::batch(bytes, BATCH_BYTES)?;
        let produce = || block_on(wire::produce(servers, topic, &batch, RAW_RUN));
        self.measure("raw produce", || Ok((produce()? * count, None)))?;
        self.measure("raw consume", || Ok((block_on(wire::consume(servers, topic))?, None)))
    }
}

/// Waits until the deleted topics and the writes of a turn cannot slow the next.
pub(crate) fn clean_up() {
    std::thread::sleep(CLEANUP);
    flush_disk();
}
