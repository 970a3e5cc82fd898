//! The client libraries, beside Kafka's clients on the same broker and NATS's clients on JetStream.
//! The programs are in `bench/clients/services`.

use crate::load::{Load, block_on, flush_disk};
use crate::peers::nats;
use crate::table::{Figures, Table, in_turns};
use crate::weir::{Weir, brokers};
use anyhow::{Context as _, ensure};
use std::cell::Cell;
use std::process::Command;
use weir_client::proto;
use weir_harness::foreign::{cache, run};
use weir_harness::{PATIENCE, try_eventually_blocking};

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/clients/services");
const TASKS: [&str; 2] = ["publish", "handle"];
const MEMORY_MESSAGES: u64 = 10_000_000;
/// NATS gets this fraction of the messages, because it acknowledges them singly.
const NATS_DIVISOR: u64 = 5;

#[derive(Clone, Copy)]
struct Language {
    name: &'static str,
    /// Messages of a turn.
    messages: u64,
    has_nats: bool,
}

const LANGUAGES: [Language; 4] = [
    Language { name: "Python", messages: 500_000, has_nats: true },
    Language { name: "Go", messages: 2_000_000, has_nats: true },
    Language { name: "Java", messages: 3_000_000, has_nats: false },
    Language { name: "Node", messages: 1_000_000, has_nats: false },
];

/// What a program has measured.
struct Run {
    rate: f64,
    early_mib: f64,
    final_mib: f64,
}

impl Language {
    fn build(self) -> anyhow::Result<()> {
        std::fs::create_dir_all(cache("services"))?;
        let script = format!("{SOURCES}/{}/build.sh", self.name.to_lowercase());
        run(Command::new(script).arg(cache("services")));
        Ok(())
    }

    /// The arguments are the system, the task, the address and the topic.
    fn run(self, arguments: [&str; 4], messages: u64) -> anyhow::Result<Run> {
        flush_disk();
        let program = cache("services").join(format!("bench-{}", self.name.to_lowercase()));
        let output = run(Command::new(program).args(arguments).arg(messages.to_string()));

        let mut numbers = output.split_whitespace().map_while(|word| word.parse::<f64>().ok());
        let mut next = || numbers.next().with_context(|| format!("no three numbers in: {output}"));
        let rate = messages as f64 / next()?;
        Ok(Run { rate, early_mib: next()? / 1024.0, final_mib: next()? / 1024.0 })
    }
}

/// `ONLY` selects languages, and the parts `speed`, `lone` and `memory`.
pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    let languages = selected(load, &LANGUAGES, |language| language.name);
    let parts = selected(load, &["speed", "lone", "memory"], |part| part);
    let names = Vec::from_iter(languages.iter().map(|language| language.name));
    for only in &load.only {
        let is_known = names.iter().chain(&parts).any(|name| name.eq_ignore_ascii_case(only));
        ensure!(is_known, "ONLY has {only}; use python, go, java, node, speed, lone or memory");
    }
    languages.iter().try_for_each(|language| language.build())?;

    let broker = Broker { weir: Weir::start(brokers(1).kafka(), "")?, topics: Cell::new(0) };
    let mut table = Table::new();
    for part in parts {
        let mut turns = 0;
        let rounds = if part == "memory" { 1 } else { load.rounds };
        let rows = in_turns(rounds, &names, |at| {
            let round = turns / names.len();
            turns += 1;
            match part {
                "speed" => speed(&broker, languages[at], load, round),
                "lone" => lone(&broker, languages[at], load, round),
                _ => memory(&broker, languages[at], load),
            }
        })?;
        table.extend(rows.into_iter().skip(table.len().min(1)));
    }
    Ok(table)
}

/// Returns the choices that `ONLY` names, or all if it names none.
fn selected<T: Copy>(load: &Load, choices: &[T], name: fn(T) -> &'static str) -> Vec<T> {
    let is_named =
        |choice: &T| load.only.iter().any(|only| only.eq_ignore_ascii_case(name(*choice)));
    let named = Vec::from_iter(choices.iter().copied().filter(is_named));
    if named.is_empty() { choices.to_vec() } else { named }
}

/// Measures two variants, of which the second goes first in every other round.
fn both<T>(
    round: usize,
    mut variants: [&str; 2],
    measure: impl FnMut(&str) -> anyhow::Result<T>,
) -> anyhow::Result<[T; 2]> {
    variants.rotate_left(round % 2);
    let [first, second] = variants.map(measure);
    let mut results = [first?, second?];
    results.rotate_left(round % 2);
    Ok(results)
}

fn speed(
    broker: &Broker,
    language: Language,
    load: &Load,
    round: usize,
) -> anyhow::Result<Figures> {
    let messages = load.scaled(language.messages);
    let [weir, kafka] =
        both(round, ["weir", "kafka"], |system| broker.run(language, system, &TASKS, messages))?;
    let mut others = vec![("Kafka's client", kafka)];
    if language.has_nats {
        others.push(("NATS", on_nats(language, messages / NATS_DIVISOR)?));
    }

    let mut out = Figures::default();
    for (at, task) in TASKS.iter().enumerate() {
        out.put(format!("{task}, messages/s"), weir[at].rate);
        for (name, runs) in &others {
            out.put(format!("{task} with {name}, messages/s"), runs[at].rate);
            out.put(format!("{task}, times {name}"), weir[at].rate / runs[at].rate);
        }
    }
    Ok(out)
}

fn on_nats(language: Language, messages: u64) -> anyhow::Result<Vec<Run>> {
    let (_server, address) = nats::single();
    let address = address.to_string();
    TASKS.iter().map(|task| language.run(["nats", task, &address, "load"], messages)).collect()
}

fn lone(broker: &Broker, language: Language, load: &Load, round: usize) -> anyhow::Result<Figures> {
    let [publisher_us, call_us] = both(round, ["lone", "call"], |task| {
        Ok(1e6 / broker.run(language, "weir", &[task], load.scaled(2_000))?[0].rate)
    })?;

    let mut out = Figures::default();
    out.put("lone message through a publisher, µs", publisher_us);
    out.put("lone message in a single call, µs", call_us);
    out.put("lone message, publisher's time divided by the call's", publisher_us / call_us);
    Ok(out)
}

fn memory(broker: &Broker, language: Language, load: &Load) -> anyhow::Result<Figures> {
    let messages = load.scaled(MEMORY_MESSAGES);
    let mut out = Figures::default();
    out.put("messages of the memory test", messages as f64);
    for (task, run) in TASKS.iter().zip(broker.run(language, "weir", &TASKS, messages)?) {
        out.put(format!("{task}, client's MiB after a fifth"), run.early_mib);
        out.put(format!("{task}, client's MiB at the end"), run.final_mib);
    }
    Ok(out)
}

struct Broker {
    weir: Weir,
    /// Number of topics so far. A new name keeps the offsets of a Kafka group from the next turn.
    topics: Cell<u32>,
}

impl Broker {
    /// Runs tasks on a new topic.
    fn run(
        &self,
        language: Language,
        system: &str,
        tasks: &[&str],
        messages: u64,
    ) -> anyhow::Result<Vec<Run>> {
        let name = format!("load-{}", self.topics.replace(self.topics.get() + 1));
        self.create(&name)?;

        let address = match system {
            "kafka" => self.weir.kafka_servers(),
            _ => self.weir.cluster.servers.clone(),
        };
        let runs = tasks.iter().map(|task| language.run([system, task, &address, &name], messages));
        let runs = runs.collect();

        block_on(crate::wire::delete_topic(&self.weir.kafka_servers(), &name))?;
        runs
    }

    /// A stream of NATS has one leader, so the topic has one partition.
    fn create(&self, name: &str) -> anyhow::Result<()> {
        let spec = Some(proto::TopicSpec { partitions: 1, replicas: 1, ..Default::default() });
        let topic = proto::ApplyTopicRequest { name: name.into(), spec, ..Default::default() };
        let spec = Some(proto::SubscriptionSpec {
            topic: name.into(),
            from_earliest: true,
            mode: proto::SubscriptionMode::Shared.into(),
            ..Default::default()
        });
        let subscription =
            proto::ApplySubscriptionRequest { name: name.into(), spec, ..Default::default() };
        block_on(async {
            let mut admin = self.weir.client()?.admin().await?;
            admin.apply_topic(topic).await?;
            Ok(admin.apply_subscription(subscription).await?)
        })?;

        try_eventually_blocking(PATIENCE, || {
            self.weir.known()?.leader(name, 0).map(drop).context("the topic has no leader")
        })
    }
}
