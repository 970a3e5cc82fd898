//! The scenario driver, which tests client libraries through adapters (tests/clients/README.md).
//! The ignored tests of this module need other toolchains; `make clients` runs them.

mod adapter;
mod cold;
mod faulty;
mod http;
mod pubsub;
mod rocketmq;
mod run;
mod rust;
mod scenarios;
mod stubs;

use self::adapter::{Adapter, text};
use self::run::Run;
use self::scenarios::{SCENARIOS, Scenario};
use crate::cluster::launch;
use futures::future::join_all;
use futures::{FutureExt as _, StreamExt as _, stream};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;
use weir_client::Client;
use weir_harness::{Builder, Cluster, PATIENCE, free_ports, unmet};

/// Scenarios that use the shared cluster at a time. More would cause elections on a slow machine.
const SHARING_MAX: usize = 5;

const ADAPTERS: [&str; 17] = [
    "rust",
    "http",
    "pubsub-python",
    "pubsub-go",
    "pubsub-node",
    "pubsub-java",
    "rocketmq-java",
    "rocketmq-go",
    "rocketmq-python",
    "rocketmq-node",
    "amqp10-python",
    "amqp10-node",
    "amqp10-go",
    "stomp-python",
    "stomp-chromium-node",
    "zmtp-python",
    "zmtp-java",
];
const TABLE: &str = "docs/reference/client-scenarios.txt";
const TABLE_HEAD: &str = "| adapter | library | passed | not offered |\n|---|---|--:|---|\n";

#[derive(Debug, PartialEq)]
enum Outcome {
    Passed,
    NotOffered,
    Failed(String),
}

/// Returns the path of a file of the repository.
fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

/// Returns true if the variable is unset, or lists a part of the name.
pub(crate) fn is_selected(variable: &str, name: &str) -> bool {
    std::env::var(variable).unwrap_or_default().split(',').any(|part| name.contains(part))
}

/// Runs a script for `name`, and returns its output. Its exit code 3 means that a tool is missing.
fn script(path: &str, name: &str) -> String {
    let mut command = Command::new(in_repository(path));
    let output = command.arg(name).stderr(Stdio::inherit()).output().unwrap();
    if output.status.code() == Some(3) {
        unmet(&format!("the toolchain of {name}"));
    }
    assert!(output.status.success(), "{path} {name} failed");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Builds an adapter, and returns the program that starts it.
pub(crate) fn built(adapter: &str) -> PathBuf {
    script("tests/clients/build.sh", adapter).into()
}

/// Returns those of the adapters that `ADAPTERS` selects. A test needs at least one.
pub(crate) fn selected<'a>(adapters: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let (selected, others): (Vec<_>, Vec<_>) =
        adapters.into_iter().partition(|name| is_selected("ADAPTERS", name));
    if selected.is_empty() {
        unmet(&format!("one of {others:?} in ADAPTERS"));
    }
    selected
}

fn selected_scenarios() -> Vec<&'static Scenario> {
    SCENARIOS.iter().filter(|s| is_selected("SCENARIOS", s.name)).collect()
}

/// Describes three brokers that serve all APIs. Their ports are reserved, because clusters that
/// start at the same time may choose the same free one.
fn with_all_apis() -> Builder {
    let serve = Cluster::builder().brokers(3).http().arg("--apis=weir,pubsub,rocketmq");
    let ports = [format!("--amqp={}", serve.port + 5), format!("--stomp={}", serve.port + 6)];
    serve.args(ports).arg("--cors-origin=http://localhost:3000") // that of the adapter in Chromium
}

pub(crate) fn start() -> (Cluster, Client) {
    launch(with_all_apis())
}

/// Describes the brokers for some topics. ZMTP needs a listener for each, and a block of ports has
/// room for ten.
fn serving(hello: &Value, topics: impl Iterator<Item = String>) -> Builder {
    if hello["listener"] != "zmtp" {
        return with_all_apis();
    }
    let served = topics.zip(free_ports()..);
    with_all_apis().args(served.map(|(topic, port)| format!("--zmtp={topic}={port}")))
}

fn brokers_for(hello: &Value, scenarios: &[&Scenario]) -> Builder {
    serving(hello, scenarios.iter().filter(|s| s.is_offered(hello)).map(|s| s.topic()))
}

async fn play(scenario: &Scenario, run: &Run<'_>) -> Outcome {
    if !scenario.is_offered(run.hello) {
        return Outcome::NotOffered;
    }
    let played = AssertUnwindSafe((scenario.play)(run).then(|()| run.judge())).catch_unwind();
    match tokio::time::timeout(PATIENCE, played).await {
        Ok(Ok(())) => Outcome::Passed,
        Ok(Err(panic)) => Outcome::Failed(match panic.downcast_ref::<&str>() {
            Some(text) => (*text).to_owned(),
            None => panic.downcast_ref::<String>().cloned().unwrap_or_default(),
        }),
        Err(_) => Outcome::Failed(format!("it does not end: {}", run.progress().await)),
    }
}

/// Plays the selected scenarios, those with faults last. Returns the answer to `hello`, and the
/// outcomes.
async fn play_all(name: &str, adapter: Adapter) -> (Value, Vec<Outcome>) {
    let selected = selected_scenarios();
    assert!(!selected.is_empty(), "SCENARIOS selects no scenario");
    let hello = tokio::time::timeout(PATIENCE, adapter.call(json!({"do": "hello"})));
    let hello = hello.await.unwrap().unwrap();

    let begun = Instant::now();
    let outcomes = RefCell::new(BTreeMap::new());
    let play_on = async |cluster: &Cluster, scenario: &Scenario| {
        let outcome = play(scenario, &Run::new(cluster, &adapter, &hello, scenario.topic())).await;
        println!("{name}, {}, {:.1?}: {outcome:?}", scenario.name, begun.elapsed());
        outcomes.borrow_mut().insert(scenario.name, outcome);
    };

    let (with_faults, sharing): (Vec<_>, Vec<_>) = selected.iter().partition(|s| s.has_fault);
    let shared = brokers_for(&hello, &sharing).start();
    stream::iter(sharing).for_each_concurrent(SHARING_MAX, |s| play_on(&shared, s)).await;

    let begin = |serve: Builder| std::thread::spawn(|| serve.start());
    let own = Vec::from_iter(with_faults.iter().map(|s| begin(brokers_for(&hello, &[s]))));
    let own = Vec::from_iter(own.into_iter().map(|thread| thread.join().unwrap()));
    join_all(own.iter().zip(with_faults).map(|(cluster, s)| play_on(cluster, s))).await;

    let mut outcomes = outcomes.into_inner();
    (hello, selected.iter().map(|s| outcomes.remove(s.name).unwrap()).collect())
}

fn adapter(name: &str) -> Adapter {
    match name {
        "rust" => Adapter::embedded(rust::Rust::default()),
        "http" => Adapter::embedded(http::Http::new()),
        _ => Adapter::process(&built(name)),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rust_client_and_the_http_api_pass_all_scenarios() {
    for name in ["rust", "http"] {
        let (_, outcomes) = play_all(name, adapter(name)).await;
        assert!(outcomes.iter().all(|outcome| *outcome == Outcome::Passed), "{name}: {outcomes:?}");
    }
}

/// Returns the row of an adapter in the table.
fn row(name: &str, library: &str, outcomes: &[Outcome]) -> String {
    let passed = outcomes.iter().filter(|outcome| **outcome == Outcome::Passed).count();
    let played = selected_scenarios().into_iter().zip(outcomes);
    let lacking = played.filter(|(_, outcome)| **outcome == Outcome::NotOffered);
    let lacking: Vec<_> = lacking.map(|(scenario, _)| scenario.name.replace('_', " ")).collect();
    format!("| {name} | {library} | {passed} | {} |", lacking.join(", "))
}

/// Returns a table with these rows, and with those of `old` for the other adapters.
fn table(rows: &[String], old: &str) -> String {
    let row_of = |name: &&str| {
        let mut rows = rows.iter().map(String::as_str).chain(old.lines());
        rows.find(|row| row.starts_with(&format!("| {name} |"))).map(|row| format!("{row}\n"))
    };
    TABLE_HEAD.to_owned() + &ADAPTERS.iter().filter_map(row_of).collect::<String>()
}

#[test]
fn new_rows_replace_only_those_of_their_adapters() {
    let old = format!("{TABLE_HEAD}| rust | a |\n| removed | b |\n| pubsub-go | c |\n");
    let rows = ["| pubsub-go | d |", "| http | e |"].map(String::from);
    let new = format!("{TABLE_HEAD}| rust | a |\n| http | e |\n| pubsub-go | d |\n");
    assert_eq!(table(&rows, &old), new);
}

/// Replaces the rows of the selected adapters in the table of the book, if they have played all
/// scenarios, and none has failed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python, Go, Node and Java: make clients"]
async fn table_of_all_adapters_has_no_failed_scenario() {
    let (scenarios, mut rows, mut failures) = (selected_scenarios(), vec![], vec![]);
    for name in selected(ADAPTERS) {
        let (hello, outcomes) = play_all(name, adapter(name)).await;
        rows.push(row(name, &text(&hello, "library"), &outcomes));
        for (scenario, outcome) in scenarios.iter().zip(outcomes) {
            if let Outcome::Failed(why) = outcome {
                failures.push(format!("{name}, {}: {why}", scenario.name));
            }
        }
    }
    println!("{}", table(&rows, ""));
    assert!(failures.is_empty(), "{failures:#?}");
    if scenarios.len() == SCENARIOS.len() {
        let old = std::fs::read_to_string(in_repository(TABLE)).unwrap();
        std::fs::write(in_repository(TABLE), table(&rows, &old)).unwrap();
    }
}
