//! Kafka Streams counts the words of `lines`, and joins `lines` with `notes` in a window.

use super::{Application, Brokers, java, text};
use crate::cluster::{self, PATIENCE, until, until_is};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::process::Command;
use weir_client::Record;
use weir_client::producer::{Options, Producer};

/// Lines of each of the two runs. Line `n` is `all w<n % LINES>`.
const LINES: u64 = 4_000;

async fn start() -> Brokers {
    let weir = Brokers::start().await;
    for topic in ["lines", "notes", "counts", "pairs"] {
        cluster::make_topic(&weir.client, topic, 3, 3).await;
    }
    weir
}

fn run(java: &Path, weir: &Brokers, name: &str, guarantee: &str) -> Application {
    let state = weir.cluster.data.path().join(name);
    let mut command = Command::new(java);
    Application::start(name, command.args(["streams", &weir.bootstrap]).arg(state).arg(guarantee))
}

async fn send(weir: &Brokers, topic: &str, keys: Range<u64>) {
    let producer = Producer::open(&weir.client, topic, Options::default()).await.unwrap();
    let timestamp_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
    let mut receipts = Vec::new();
    for key in keys {
        let value =
            if topic == "lines" { format!("all w{}", key % LINES) } else { key.to_string() };
        let (key, value) = (Some(key.to_string().into()), Some(value.into()));
        let record = Record { key, value, timestamp_ms, ..Default::default() };
        receipts.push(producer.send(record).await.unwrap());
    }
    futures::future::try_join_all(receipts).await.unwrap();
}

/// Returns the last value of each key.
async fn table(weir: &Brokers, topic: &str) -> BTreeMap<String, String> {
    let records = weir.read(topic).await.into_iter().map(|message| message.record);
    records.map(|record| (text(record.key.as_ref()), text(record.value.as_ref()))).collect()
}

/// Waits until each word of the first `lines` is counted. A word may be counted too often.
async fn await_counts(weir: &Brokers, lines: u64) {
    until("every word is counted", async || {
        let counts = table(weir, "counts").await;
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
    let Some(java) = java() else { return };
    let (weir, step) = (start().await, LINES / 4);
    let first = run(&java, &weir, "streams-first", "at_least_once");
    send(&weir, "notes", 0..LINES / 2).await;
    send(&weir, "lines", 0..step).await;
    await_counts(&weir, step).await;
    for kill in 1..4 {
        cluster::in_sync(&weir.client, "lines", 3).await;
        let lines = async {
            for first in (kill * step..(kill + 1) * step).step_by(20) {
                send(&weir, "lines", first..first + 20).await;
            }
        };
        tokio::join!(lines, weir.kill_leader("lines", kill as usize - 1));
        await_counts(&weir, (kill + 1) * step).await;
    }
    assert!(first.stop().await.success());

    // This instance has no local state, so its results depend on the changelogs.
    let second = run(&java, &weir, "streams-second", "at_least_once");
    send(&weir, "notes", LINES / 2..LINES).await;
    send(&weir, "lines", LINES..2 * LINES).await;
    await_counts(&weir, 2 * LINES).await;
    let joined = async || table(&weir, "pairs").await;
    until_is("every note is joined", LINES as usize, async || joined().await.len()).await;
    assert!(joined().await.iter().all(|(key, pair)| *pair == format!("all w{key}/{key}")));

    let topics = cluster::refreshed(&weir.client).await;
    let repartition =
        topics.metadata.topics.iter().find(|topic| topic.name.ends_with("-repartition"));
    let repartition = &repartition.unwrap().name;
    until_is("Streams deletes processed records", true, async || {
        weir.read(repartition).await.len() < LINES as usize
    })
    .await;
    assert!(second.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java: make kafka-clients"]
async fn streams_with_exactly_once_ends_without_a_timeout_and_names_the_cause() {
    let Some(java) = java() else { return };
    let weir = start().await;
    send(&weir, "lines", 0..10).await;
    let mut streams = run(&java, &weir, "streams-exactly-once", "exactly_once_v2");
    let _open = streams.child.stdin.take();
    let status = tokio::time::timeout(PATIENCE, streams.child.wait()).await.unwrap().unwrap();
    let log = std::fs::read_to_string(&streams.log).unwrap();
    assert_eq!(status.code(), Some(1));
    assert!(log.contains("transactions and share groups are not supported"));
    assert!(!log.contains("TimeoutException"));
    assert!(weir.read("counts").await.is_empty());
}
