//! The scenario driver, which tests client libraries through adapters (tests/clients/README.md).
//! The ignored tests of this module need other toolchains; `make clients` runs them.

mod adapter;
mod faulty;
mod http;
mod pubsub;
mod rocketmq;
mod run;
mod rust;
mod scenarios;
mod stubs;

use self::adapter::{Adapter, text};
use self::run::{Run, can};
use self::scenarios::{SCENARIOS, Scenario};
use crate::cluster::launch;
use futures::FutureExt as _;
use serde_json::{Value, json};
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;
use weir_client::Client;
use weir_harness::{Builder, Cluster, PATIENCE, unmet};

const ADAPTERS: [&str; 12] = [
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
    "stomp-python",
    "amqp10-python",
];
const TABLE: &str = "docs/reference/client-scenarios.txt";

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

/// Describes three brokers that serve all APIs.
fn with_all_apis() -> Builder {
    let serve = Cluster::builder().brokers(3).http().arg("--apis=weir,pubsub,rocketmq");
    serve.arg("--amqp=0").arg("--stomp=0")
}

pub(crate) fn start() -> (Cluster, Client) {
    launch(with_all_apis())
}

async fn play(scenario: &Scenario, run: &Run<'_>) -> Outcome {
    if scenario.needs.is_some_and(|capability| !can(run.hello, capability)) {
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

/// Plays the selected scenarios at the same time. Returns the answer to `hello`, and the outcomes.
async fn play_all(name: &str, adapter: Adapter) -> (Value, Vec<Outcome>) {
    let selected: Vec<_> = SCENARIOS.iter().filter(|s| is_selected("SCENARIOS", s.name)).collect();
    assert!(!selected.is_empty(), "SCENARIOS selects no scenario");
    let begin = |serve: Builder| std::thread::spawn(|| serve.start());
    let own: Vec<_> = selected.iter().map(|s| s.has_fault.then(with_all_apis).map(begin)).collect();
    let (shared, _) = start();
    let own: Vec<_> = own.into_iter().map(|thread| thread.map(|t| t.join().unwrap())).collect();
    let hello = tokio::time::timeout(PATIENCE, adapter.call(json!({"do": "hello"})));
    let (hello, begun) = (hello.await.unwrap().unwrap(), Instant::now());
    let plays = selected.iter().zip(&own).map(async |(scenario, own)| {
        let topic = scenario.name.replace('_', "-");
        let run = Run::new(own.as_ref().unwrap_or(&shared), &adapter, &hello, topic);
        let outcome = play(scenario, &run).await;
        println!("{name}, {}, {:.1?}: {outcome:?}", scenario.name, begun.elapsed());
        outcome
    });
    let outcomes = futures::future::join_all(plays).await;
    (hello, outcomes)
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

/// Writes the table of the book if all adapters have played all scenarios, and none has failed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python, Go, Node and Java: make clients"]
async fn table_of_all_adapters_has_no_failed_scenario() {
    let names = SCENARIOS.iter().map(|s| s.name).filter(|name| is_selected("SCENARIOS", name));
    let mut rows: Vec<_> = names.map(|name| format!("| {} |", name.replace('_', " "))).collect();
    let (mut head, mut libraries, mut failures) = ("| scenario |".to_owned(), vec![], vec![]);
    for name in selected(ADAPTERS) {
        head += &format!(" {name} |");
        let (hello, outcomes) = play_all(name, adapter(name)).await;
        libraries.push(format!("- {name}: {}\n", text(&hello, "library")));
        for (row, outcome) in rows.iter_mut().zip(outcomes) {
            *row += match outcome {
                Outcome::Passed => " ✓ |",
                Outcome::NotOffered => " not offered |",
                Outcome::Failed(why) => {
                    failures.push(format!("{name}: {why}"));
                    " FAILED |"
                }
            };
        }
    }
    let rule = "---|".repeat(head.matches('|').count() - 1);
    let table = format!("{head}\n|{rule}\n{}\n\n{}", rows.join("\n"), libraries.concat());
    println!("{table}");
    assert!(failures.is_empty(), "{failures:#?}");
    if (libraries.len(), rows.len()) == (ADAPTERS.len(), SCENARIOS.len()) {
        std::fs::write(in_repository(TABLE), table).unwrap();
    }
}
