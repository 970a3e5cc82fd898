//! Kafka Streams and Quix Streams count the words of `lines`. Kafka Streams also joins `lines` with
//! `notes` in a window.

use super::{Application, System, java};
use crate::clients::built;
use crate::kafka::probe;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use tokio::process::Command;
use weir_harness::{eventually, eventually_is};

/// Lines of each of the two runs. Line `n` is `all w<n % LINES>`.
const LINES: u64 = 4_000;

async fn start() -> System {
    let system = System::start().await;
    for topic in ["lines", "notes", "counts", "pairs"] {
        system.create(topic, 3).await;
    }
    system
}

fn run(java: &Path, system: &System, name: &str, guarantee: &str) -> Application {
    let state = system.folder.path().join(name);
    let mut command = Command::new(java);
    Application::start(name, command.args(["streams", &system.bootstrap]).arg(state).arg(guarantee))
}

async fn send(system: &System, topic: &str, keys: Range<u64>) {
    let line = |key| match topic {
        "lines" => format!("{key} all w{}", key % LINES),
        _ => format!("{key} {key}"),
    };
    let lines: Vec<_> = keys.map(line).collect();
    let verb = ["write", &system.bootstrap, topic].into_iter();
    probe(&Vec::from_iter(verb.chain(lines.iter().map(String::as_str)))).await;
}

/// Returns the last value of each key.
async fn table(system: &System, topic: &str) -> BTreeMap<String, String> {
    system.read(topic).await.into_iter().map(|record| (record.key, record.value)).collect()
}

/// Waits until each word of the first `lines` is counted. A word may be counted too often.
async fn await_counts(system: &System, lines: u64) {
    eventually("every word is counted", async || {
        let counts = table(system, "counts").await;
        let words = (0..lines.min(LINES)).map(|n| (format!("w{n}"), lines.div_ceil(LINES)));
        let count = |word: &String| counts.get(word).map_or(0, |count| count.parse().unwrap());
        let mut words = words.chain([("all".into(), lines)]);
        words.find(|(word, least)| count(word) < *least).map_or(Ok(()), Err)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java: make kafka-clients"]
async fn streams_loses_no_word_to_killed_brokers_and_restores_its_state_from_them() {
    let java = java();
    let (system, step) = (start().await, LINES / 4);
    let first = run(&java, &system, "streams-first", "at_least_once");
    send(&system, "notes", 0..LINES / 2).await;
    send(&system, "lines", 0..step).await;
    await_counts(&system, step).await;
    for kill in 1..4 {
        let leader = system.leaders().await["lines"][kill as usize - 1];
        let lines = async {
            for first in (kill * step..(kill + 1) * step).step_by(20) {
                send(&system, "lines", first..first + 20).await;
            }
        };
        tokio::join!(lines, system.kill(leader));
        system.leaders().await;
        await_counts(&system, (kill + 1) * step).await;
    }
    assert!(first.stop().await.success());

    // This instance has no local state, so its results depend on the changelogs.
    let second = run(&java, &system, "streams-second", "at_least_once");
    send(&system, "notes", LINES / 2..LINES).await;
    send(&system, "lines", LINES..2 * LINES).await;
    await_counts(&system, 2 * LINES).await;
    let joined = async || table(&system, "pairs").await;
    eventually_is("every note is joined", LINES as usize, async || joined().await.len()).await;
    assert!(joined().await.iter().all(|(key, pair)| *pair == format!("all w{key}/{key}")));

    let topics = system.leaders().await;
    let repartition = topics.keys().find(|topic| topic.ends_with("-repartition")).unwrap();
    eventually_is("Streams deletes processed records", true, async || {
        system.read(repartition).await.len() < LINES as usize
    })
    .await;
    assert!(second.stop().await.success());
}

/// Kills three instances of an application and three brokers while `lines` is counted. Returns the
/// fourth instance once every word is counted.
async fn count_through_kills(
    system: &System,
    instance: impl Fn(u64) -> Application,
) -> Application {
    let step = LINES / 4;
    let mut running = instance(0);
    send(system, "lines", 0..step).await;
    await_counts(system, step).await;
    for kill in 1..4 {
        let (start, end) = (kill * step, (kill + 1) * step);
        let send_slowly = async |keys: Range<u64>| {
            for first in keys.step_by(20) {
                send(system, "lines", first..first + 20).await;
            }
        };
        // Both die while lines are processed, and the next instance has no local state.
        let leader = system.leaders().await["counts"][kill as usize - 1];
        tokio::join!(send_slowly(start..start + step / 2), system.kill(leader));
        system.leaders().await;
        await_counts(system, start + step / 2).await;
        send_slowly(start + step / 2..end).await;
        running.kill().await;
        running = instance(kill);
        await_counts(system, end).await;
    }
    running
}

/// Checks that each word of the first run is counted as often as it occurs.
async fn assert_exact_counts(system: &System) {
    let words = (0..LINES).map(|n| (format!("w{n}"), 1)).chain([("all".into(), LINES)]);
    let expected = BTreeMap::from_iter(words.map(|(word, count)| (word, count.to_string())));
    assert_eq!(table(system, "counts").await, expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java: make kafka-clients"]
async fn streams_with_exactly_once_counts_exactly_although_instances_and_brokers_are_killed() {
    let java = java();
    let system = start().await;
    let instance =
        |number| run(&java, &system, &format!("streams-exactly-once-{number}"), "exactly_once_v2");
    send(&system, "notes", 0..LINES).await;
    let streams = count_through_kills(&system, instance).await;
    let joined = async || table(&system, "pairs").await.len();
    eventually_is("every note is joined", LINES as usize, joined).await;
    assert!(streams.stop().await.success());
    assert_exact_counts(&system).await;
    assert_eq!(system.read("pairs").await.len(), LINES as usize, "a pair is repeated");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python: make kafka-clients"]
async fn quix_with_exactly_once_counts_exactly_although_instances_and_brokers_are_killed() {
    let python = built("kafka-quix-python");
    let system = start().await;
    let instance = |number| {
        let name = format!("quix-{number}");
        let state = system.folder.path().join(&name);
        Application::start(&name, Command::new(&python).arg(&system.bootstrap).arg(state))
    };
    let quix = count_through_kills(&system, instance).await;
    assert!(quix.stop().await.success());
    assert_exact_counts(&system).await;
    // Quix writes a count for each word that it reads.
    assert_eq!(system.read("counts").await.len(), 2 * LINES as usize, "a count is repeated");
}
