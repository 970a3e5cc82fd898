//! The program behind `make bench`. Each measurement prints a table. Those that
//! docs/performance.md shows are also recorded in `bench/figures.yaml`.

mod backup;
mod console;
mod costs;
mod kafka_tools;
mod listener;
mod load;
mod native;
mod peers;
mod reach;
mod record;
mod security;
mod table;
mod topics;
mod weir;
mod whole;
mod wire;

use anyhow::ensure;
use clap::{Parser, ValueEnum};
use load::Load;
use std::process::{Command, Stdio};
use table::Table;

/// Measures the `weir` in WEIR_BIN_DIR: make bench WHAT=NAME [ROUNDS=N] [SCALE=X] [ONLY=A,B]
#[derive(Parser)]
struct Args {
    what: Measurement,
    #[command(flatten)]
    load: Load,
}

#[derive(Clone, Copy, ValueEnum)]
enum Measurement {
    /// Throughput, latency and memory with Weir's own client
    Weir,
    /// Pauses while 100 brokers are killed under full load
    Kills,
    /// Weir and Kafka, with Kafka's tools
    KafkaTools,
    /// Weir and RocketMQ, with RocketMQ's gRPC client
    RocketmqClient,
    /// Weir, Kafka, NATS, RabbitMQ, RocketMQ and ActiveMQ, each with its own client; ONLY selects
    Systems,
    /// 100 consumers of a shared subscription, and of a quorum queue of RabbitMQ
    Share,
    /// Cost of a record for varied partitions, producers, sizes and backlogs
    Costs,
    /// 1,000 busy partitions, and six
    Partitions,
    /// 10,000 idle partitions
    Idle,
    /// A scrape of brokers with 5,000 topics and subscriptions
    Topics,
    /// The pages of the console with 5,000 topics and subscriptions
    Console,
    /// Start of a broker with 10 GiB of data
    Restart,
    /// Backup and restore, beside reading and publishing
    Backup,
    /// Memory, processor time and disk space of compaction
    Compaction,
    /// A cluster with TLS, tokens and grants, and an open one
    Security,
    /// 10,000 clients with TLS whose brokers are killed
    Reconnect,
    /// 10,000 policies
    Policies,
    /// The same batches through the Kafka listener and through gRPC
    KafkaPort,
    /// A fetch session with 1,000 idle partitions
    KafkaSession,
    /// 10,000 consumer groups
    KafkaGroups,
    /// Calls at the leader and at another broker
    Hop,
    /// 10,000 consumers at a broker that does not lead
    Consumers,
    /// 900 readers of server-sent events, with and without 100 that never read
    EventStreams,
    /// Publishing to a topic with 500 subscriptions, and with one
    Subscriptions,
    /// Time and allocations of the hot paths, with criterion; ONLY selects
    Paths,
}

fn main() -> anyhow::Result<()> {
    let Args { what, load } = Args::parse();
    weir_broker::files::raise();
    let table = match what {
        Measurement::Weir => table::in_turns(load.rounds, &["Weir"], |_| native::figures(&load)),
        Measurement::Kills => of_test("brokers_are_killed_one_after_the_other", "result"),
        Measurement::KafkaTools => kafka_tools::compare(&load),
        Measurement::RocketmqClient => peers::rocket::compare_singles(&load),
        Measurement::Systems => peers::compare(&load),
        Measurement::Share => peers::rabbit::compare_consumers(&load),
        Measurement::Costs => costs::of_records(&load),
        Measurement::Partitions => costs::of_busy_partitions(&load),
        Measurement::Idle => costs::of_idle_partitions(),
        Measurement::Topics => topics::scrape(&load),
        Measurement::Console => console::pages(&load),
        Measurement::Backup => table::in_turns(load.rounds, &["Weir"], |_| backup::figures(&load)),
        Measurement::Restart => costs::of_restart(),
        Measurement::Compaction => of_test(
            "only_the_last_value_of_each_key_remains",
            "peak memory, MiB | processor time, s | read | written | folder, MiB",
        ),
        Measurement::Security => security::compare(&load),
        Measurement::Reconnect => security::reconnect(),
        Measurement::Policies => security::policies(),
        Measurement::KafkaPort => listener::compare_ports(&load),
        Measurement::KafkaSession => listener::idle_session(),
        Measurement::KafkaGroups => listener::many_groups(),
        Measurement::Hop => reach::hop::compare(&load),
        Measurement::Consumers => reach::consumers::measure(&load),
        Measurement::EventStreams => reach::event_streams::compare(&load),
        Measurement::Subscriptions => reach::subscriptions::compare(&load),
        Measurement::Paths => return criterion(&load),
    }?;
    println!("{}", table::markdown(&table));
    let name = what.to_possible_value().expect("none is hidden");
    record::update(name.get_name(), &load, &table)
}

/// Runs a system test that checks its load, and returns the rows that it prints after `figure: `.
fn of_test(name: &str, columns: &str) -> anyhow::Result<Table> {
    let mut cargo = Command::new("cargo");
    cargo.args(["test", "--locked", "--workspace", "--test", "system", "--", name]);
    cargo.args(["--include-ignored", "--nocapture"]).env("KILLS", "100");
    let output = cargo.stderr(Stdio::inherit()).output()?;
    let text = String::from_utf8(output.stdout)?;
    let rows = text.lines().filter_map(|line| Some(line.split_once("figure: ")?.1.to_owned()));
    let table = Table::from_iter([format!("measurement | {columns}")].into_iter().chain(rows));
    ensure!(output.status.success() && table.len() > 1, "{name} has failed:\n{text}");
    Ok(table)
}

fn criterion(load: &Load) -> anyhow::Result<()> {
    let mut cargo = Command::new("cargo");
    cargo.args(["bench", "--locked", "--workspace", "--bench", "paths", "--"]);
    ensure!(cargo.arg(load.only.join("|")).status()?.success(), "criterion has failed");
    Ok(())
}
