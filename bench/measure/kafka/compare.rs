//! Kafka's tools with Weir and with Kafka, in turns. The tools can need more processor time than
//! the brokers, so the raw client of [`wire`] does the same work.

use super::{BATCH_BYTES, Tools, VERSION, block_on, download, pid, start};
use crate::report::{TOOLS_HEADING, publish_section, spread, written};
use crate::run::{Stage, own_cpu_seconds, run};
use crate::{Args, Load, weir, wire};
use anyhow::Context as _;
use std::process::Command;
use std::time::{Duration, Instant};

/// The measurements of a turn, with the goals for their ratios at each size of records.
const WORKS: [(&str, Option<[f64; 2]>); 4] = [
    ("produce", Some([3.0, 2.5])),
    ("consume", Some([2.0, 2.0])),
    ("raw produce", None),
    ("raw consume", None),
];
/// Time for which the raw client produces.
const RAW_RUN: Duration = Duration::from_secs(3);
/// Time for brokers to remove the data of their turn.
const CLEANUP: Duration = Duration::from_secs(2);
/// Leaders of Weir that are killed.
const KILLS: usize = 7;
/// Goal for the median of these failovers, ms.
const FAILOVER_MS_MAX: f64 = 300.0;

const LEGEND: &str = "Each system has three brokers, 6 partitions and three replicas. \
    `kafka-producer-perf-test` has acks=all, a linger of 5 ms and batches of 128 KiB, and \
    `kafka-consumer-perf-test` then reads these records. Only the second half of their runs \
    counts. Weir syncs before it acknowledges, and Kafka does not. Kafka reads from the page \
    cache, and Weir mostly from the disk. *raw*: a client that sends and fetches the same batches \
    without work for single records. *Processor time* is that of all three brokers, and that of \
    the client with the start of its JVM. *Without Weir's processor time* estimates the ratio if \
    the tool also had the processor time that Weir's brokers use. It leaves out the time in \
    which the tool waits for a disk.";

/// One work with one system.
#[derive(Clone, Copy, Default)]
struct Measured {
    records_per_second: f64,
    /// Processor time for a record, µs.
    brokers_us: f64,
    client_us: f64,
}

/// Measures and publishes the section.
pub(crate) fn run_all(args: &Args, load: &Load, machine: &str) -> anyhow::Result<()> {
    let jars = download(&args.cache)?;
    let begun = Instant::now();
    let weir = weir::start(&args.weir, 3, &["--kafka=0".as_ref()], String::new())?;
    let (stage, kafka) = start(jars.clone(), &[])?;
    let both = [Tools { jars, servers: weir.kafka_servers.clone() }, kafka];
    let (stages, mut table, mut disk_bytes) = ([&weir.stage, &stage], String::new(), 0.0);
    for (size, (name, bytes, records)) in load.sizes().into_iter().enumerate() {
        let mut pairs = Vec::new();
        for round in 0..=args.rounds {
            eprintln!("{name}, round {round}, {:.0} s", begun.elapsed().as_secs_f64());
            let topics = ["load", "raw"].map(|name| format!("{name}-{bytes}-{round}"));
            let mut pair = [[Measured::default(); WORKS.len()]; 2];
            // the order alternates, because the second run finds a busier disk
            for at in [round % 2, 1 - round % 2] {
                pair[at] = turn(&both[at], stages[at], &topics, (bytes, records))?;
                disk_bytes = f64::max(disk_bytes, stages.map(Stage::disk_bytes).iter().sum());
                clean_up(&both[at], &topics)?;
            }
            pairs.extend((round > 0).then_some(pair)); // the first round warms up Kafka's JVMs
        }
        for (at, (work, goals)) in WORKS.into_iter().enumerate() {
            let pairs: Vec<_> = pairs.iter().map(|[ours, theirs]| [ours[at], theirs[at]]).collect();
            table += &row(&format!("{work} {name}"), &pairs, goals.map(|goals| goals[size]))?;
        }
    }
    both.iter().try_for_each(|tools| tools.topic("failover", 1, 3))?;
    let pid_of = |id| weir.until_whole().ok().and_then(|_| weir.pid_of(id));
    let ours = both[0].failovers("failover", KILLS, pid_of)?;
    let (median, least, most) = spread(ours).context("a kill")?;
    let theirs = written(both[1].failovers("failover", 1, |id| pid(&stage, id))?[0]);
    let text = format!(
        "Written by `make bench-kafka-tools` on {machine}: {} rounds with both systems in turn, \
         after one that warms them up. Cells are medians, with the smallest and the largest pair. \
         The run took {:.0} s and {:.1} GB of disk.\n\n\
         | | Weir, records/s | Kafka {VERSION}, records/s | ratio | goal | without Weir's \
         processor time | processor time for a record, µs: Weir, client | Kafka, client |\n\
         |---|---|---|---|---|---|---|---|\n{table}\n{LEGEND}\n\n\
         When the leader of its partition is killed, a Java producer waits {median:.0} ms for an \
         acknowledgement from Weir (median of {KILLS} kills, {least:.0} to {most:.0} ms; goal: \
         {FAILOVER_MS_MAX} ms{}). With Kafka it waited {theirs} ms, in one kill.\n",
        args.rounds,
        begun.elapsed().as_secs_f64(),
        disk_bytes / 1e9,
        if median <= FAILOVER_MS_MAX { "" } else { ", **not reached**" },
    );
    publish_section(args, TOOLS_HEADING, &text)
}

/// Does each of [`WORKS`] on new topics.
fn turn(
    tools: &Tools,
    brokers: &Stage,
    topics @ [topic, raw]: &[String; 2],
    (bytes, records): (usize, u64),
) -> anyhow::Result<[Measured; WORKS.len()]> {
    topics.iter().try_for_each(|topic| tools.topic(topic, 6, 3))?;
    let (batch, count) = wire::batch(bytes, BATCH_BYTES)?;
    // The work returns its records, and its rate if it measures that itself.
    let measure = |work: &dyn Fn() -> anyhow::Result<(u64, Option<f64>)>| {
        let (begun, servers, own) = (Instant::now(), brokers.cpu_seconds(), own_cpu_seconds());
        let (records, rate) = work()?;
        let us = |seconds: f64| seconds * 1e6 / records as f64;
        anyhow::Ok(Measured {
            records_per_second: rate.unwrap_or(records as f64 / begun.elapsed().as_secs_f64()),
            brokers_us: us(brokers.cpu_seconds() - servers),
            client_us: us(own_cpu_seconds() - own),
        })
    };
    let produce = || block_on(wire::produce(&tools.servers, raw, &batch, RAW_RUN));
    Ok([
        measure(&|| Ok((records, Some(tools.produce(topic, bytes, records)?))))?,
        measure(&|| Ok((records, Some(tools.consume(topic, records)?))))?,
        measure(&|| Ok((produce()? * count, None)))?,
        measure(&|| Ok((block_on(wire::consume(&tools.servers, raw))?, None)))?,
    ])
}

/// Deletes the topics of a turn, and waits for its writes, so that they do not slow the next turn.
fn clean_up(tools: &Tools, topics: &[String]) -> anyhow::Result<()> {
    topics.iter().try_for_each(|topic| block_on(wire::delete_topic(&tools.servers, topic)))?;
    std::thread::sleep(CLEANUP);
    run(Command::new("sync").arg("-f").arg(std::env::temp_dir())).map(drop)
}

/// Returns a row of the table. Each pair has Weir first.
fn row(work: &str, pairs: &[[Measured; 2]], goal: Option<f64>) -> anyhow::Result<String> {
    let of = |value: &dyn Fn(&[Measured; 2]) -> f64| {
        spread(pairs.iter().map(value).collect()).context("--rounds must be at least 1")
    };
    let ratio =
        |[ours, theirs]: &[Measured; 2]| ours.records_per_second / theirs.records_per_second;
    let medians = |at: usize| {
        let (brokers, client) = (of(&|p| p[at].brokers_us)?.0, of(&|p| p[at].client_us)?.0);
        anyhow::Ok((
            written(of(&|p| p[at].records_per_second)?.0),
            format!("{brokers:.2}, {client:.2}"),
        ))
    };
    let ((ours, our_cost), (theirs, their_cost)) = (medians(0)?, medians(1)?);
    let (median, least, most) = of(&ratio)?;
    let cores = std::thread::available_parallelism()?.get() as f64;
    let left = |ours: Measured| 1.0 - ours.records_per_second * ours.brokers_us / 1e6 / cores;
    let best = of(&|pair| ratio(pair) / left(pair[0]))?.0;
    let verdict = goal.map_or("|".into(), |goal| {
        format!("{goal}{} | {best:.1}", if median >= goal { "" } else { ": **not reached**" })
    });
    Ok(format!(
        "| {work} | {ours} | {theirs} | {median:.2} ({least:.2} to {most:.2}) | {verdict} | \
         {our_cost} | {their_cost} |\n"
    ))
}
