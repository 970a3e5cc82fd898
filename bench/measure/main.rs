//! Compares Weir with other systems on one machine: the same work in turn, each with its own
//! client. Also measures Weir's cost per record. `make bench-peers` runs it and writes
//! docs/benchmarks.md.

mod active;
mod costs;
mod goals;
mod kafka;
mod listener;
mod nats;
mod rabbit;
mod report;
mod rocket;
mod run;
mod tls;
mod weir;
mod whole;
mod wire;

use clap::Parser;
use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// Compares Weir with other systems on this machine.
#[derive(Parser)]
#[command(after_help = "Examples:
  weir-bench-peers --weir target/release/weir --out docs
  weir-bench-peers --weir target/release/weir --only weir,kafka --rounds 1 --scale 0.1")]
struct Args {
    /// Path of the program `weir`.
    #[arg(long)]
    weir: PathBuf,
    /// Folder for the page and its chart. Without it, only figures are printed.
    #[arg(long)]
    out: Option<PathBuf>,
    /// Folder for the downloads and builds of the other systems.
    #[arg(long)]
    cache: PathBuf,
    /// Rounds; each runs every system once.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Only these systems. With --tls, only some of throughput, failover, clients and policies.
    /// With --kafka-goals, only some of produce, fetch, idle and groups.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Also measure, once, the cost of partitions, producers, record sizes, backlogs and idle
    /// clusters.
    #[arg(long)]
    costs: bool,
    /// Compare a secured cluster with an open one, instead of Weir with other systems.
    #[arg(long)]
    tls: bool,
    /// Only compare Weir with RocketMQ through RocketMQ's gRPC client, in about two minutes.
    #[arg(long)]
    rocketmq_client: bool,
    /// Only run this shell command, with the address of a new RocketMQ in `ROCKETMQ_PROXY`.
    #[arg(long, value_name = "COMMAND")]
    beside_rocketmq: Option<String>,
    /// Only run this shell command, with the addresses of a new Kafka in `KAFKA_SERVERS`.
    /// tests/clients/README.md lists further variables.
    #[arg(long, value_name = "COMMAND")]
    beside_kafka: Option<String>,
    /// Only compare Weir's Kafka listener with Kafka, through Kafka's own tools.
    #[arg(long)]
    kafka_tools: bool,
    /// Only measure the Kafka listener beside gRPC, with idle partitions, and with many groups.
    #[arg(long)]
    kafka_goals: bool,
    /// Factor for the usual number of records.
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
}

/// Amount of work in a run.
struct Load {
    scale: f64,
    /// Number of records that are sent one by one.
    singles: u64,
}

impl Load {
    /// Name, record size in bytes and number of records of each throughput run.
    fn sizes(&self) -> [(&'static str, usize, u64); 2] {
        let records = |n: f64| (n * self.scale) as u64;
        [("100 B", 100, records(5e6)), ("1 KiB", 1_024, records(1e6))]
    }
}

/// Figures of a run, by name.
#[derive(Default)]
struct Figures(BTreeMap<String, f64>);

impl Figures {
    fn put(&mut self, name: &str, value: impl Into<Option<f64>>) {
        let Some(value) = value.into() else { return };
        eprintln!("    {name}: {value:.0}");
        self.0.insert(name.to_owned(), value);
    }

    fn get(&self, name: &str) -> Option<f64> {
        self.0.get(name).copied()
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}

/// A measured system.
struct System {
    name: &'static str,
    settings: &'static str,
    figures: fn(&Args, &Load) -> anyhow::Result<Figures>,
}

const SYSTEMS: [System; 6] = [
    System { name: "Weir", settings: weir::SETTINGS, figures: |a, l| weir::figures(&a.weir, l) },
    System {
        name: "Kafka",
        settings: kafka::SETTINGS,
        figures: |a, l| kafka::figures(&a.cache, l),
    },
    System { name: "NATS", settings: nats::SETTINGS, figures: |a, l| nats::figures(&a.cache, l) },
    System {
        name: "RabbitMQ",
        settings: rabbit::SETTINGS,
        figures: |a, l| rabbit::figures(&a.cache, l),
    },
    System {
        name: "RocketMQ",
        settings: rocket::SETTINGS,
        figures: |a, l| rocket::figures(&a.cache, l),
    },
    System {
        name: "ActiveMQ",
        settings: active::SETTINGS,
        figures: |a, l| active::figures(&a.cache, l),
    },
];

/// Describes the processor and the memory for the page.
fn machine() -> String {
    let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
    let cores = std::thread::available_parallelism().map_or(0, |n| n.get());
    let memory = run::number_after(&read(Path::new("/proc/meminfo")), "MemTotal:").unwrap_or(0.0)
        / 1024.0
        / 1024.0;
    let disk = disk().map_or(String::new(), |(sync, rate)| {
        format!(
            " (a sync of 4 KiB takes {sync:.0} µs, median; \
             writes of 384 KiB, each synced, {rate:.0} MB/s)"
        )
    });
    format!("{cores} shared cores, {memory:.0} GiB of memory and one disk{disk}")
}

/// Speed of the disk, for comparison: the median of a sync in µs, and MB/s of larger synced writes.
fn disk() -> std::io::Result<(f64, f64)> {
    let mut file = tempfile::tempfile()?;
    let mut write = |bytes: usize| {
        let block = vec![b'x'; bytes];
        let begun = Instant::now();
        file.write_all(&block)?;
        file.sync_data()?;
        std::io::Result::Ok(begun.elapsed().as_secs_f64())
    };
    let mut syncs: Vec<f64> = (0..500).map(|_| write(4 << 10)).collect::<Result<_, _>>()?;
    syncs.sort_by(f64::total_cmp);
    let large: Vec<f64> = (0..500).map(|_| write(384 << 10)).collect::<Result<_, _>>()?;
    Ok((syncs[250] * 1e6, (500 * (384 << 10)) as f64 / 1e6 / large.iter().sum::<f64>()))
}

fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    if let Some(command) = &args.beside_rocketmq {
        return rocket::run_beside(&args.cache, command);
    }
    if let Some(command) = &args.beside_kafka {
        return kafka::beside::run_command(&args.cache, command);
    }
    if args.rocketmq_client {
        return rocket::compare_singles(&args);
    }
    if args.kafka_goals {
        return listener::run(&args, &machine());
    }
    let load = Load { scale: args.scale, singles: (5_000.0 * args.scale) as u64 };
    let wanted = |s: &&System| {
        args.only.is_empty() || args.only.iter().any(|o| o.eq_ignore_ascii_case(s.name))
    };
    let systems: Vec<&System> = SYSTEMS.iter().filter(wanted).collect();
    anyhow::ensure!(
        args.tls || !systems.is_empty(),
        "--only names none of: Weir, Kafka, NATS, RabbitMQ, RocketMQ, ActiveMQ"
    );
    let part = if args.scale == 1.0 {
        String::new()
    } else {
        format!(", {} of the usual records", args.scale)
    };
    let machine = machine() + &part;
    if args.tls {
        return tls::run(&args, &load, &machine);
    }
    if args.kafka_tools {
        return kafka::compare::run_all(&args, &load, &machine);
    }
    let begun = Instant::now();
    let mut runs: BTreeMap<&'static str, Vec<Figures>> = BTreeMap::new();
    let write = |runs: &_, costs: Option<&costs::Costs>| match &args.out {
        Some(folder) => report::write(folder, &systems, runs, costs, &machine),
        None => Ok(()),
    };
    for round in 1..=args.rounds {
        for system in &systems {
            eprintln!(
                "round {round} of {}, {}, {:.0} s",
                args.rounds,
                system.name,
                begun.elapsed().as_secs_f64()
            );
            match (system.figures)(&args, &load) {
                Ok(figures) => runs.entry(system.name).or_default().push(figures),
                // A failure of Weir ends the run. The client of another system may hang once
                // without invalidating the other measurements.
                Err(error) if system.name != "Weir" => {
                    eprintln!("    {} left out of this round: {error:#}", system.name)
                }
                Err(error) => return Err(error),
            }
        }
        write(&runs, None)?; // if a later round fails, the page has the rounds before it
    }
    if args.costs { write(&runs, Some(&costs::measure(&args.weir, args.scale)?)) } else { Ok(()) }
}
