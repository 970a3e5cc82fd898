//! Brokers with different numbers of shards, which change across a kill.

use crate::cluster::{
    backlog, in_sync, make_topic, make_topic_of, next, number, publish_all, read_all, run_command,
    spec, subscribe,
};
use serde_json::Value;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::time::timeout;
use weir_client::subscriber::Subscriber;
use weir_client::{Client, Record, proto as v1};
use weir_harness::{
    Addresses, Broker, Cluster, PATIENCE, eventually, eventually_is, http_get, is_ready, program,
    programs,
};

const PARTITIONS: u32 = 8;
const RECORDS: u64 = 16;
const GROUPS: usize = 4;
const DELIVERY_WAIT: Duration = Duration::from_secs(1);

/// Starts three brokers, each with its number of shards. They are killed when they are dropped.
async fn start(folder: &Path, addresses: [Addresses; 3], shards: [usize; 3]) -> [Broker; 3] {
    let peers = [0, 1, 2].map(|at| format!("b{at}={}", addresses[at].peer)).join(",");
    let brokers = [0, 1, 2].map(|at| {
        let name = format!("b{at}");
        let mut command = Command::new(programs().join("weir-broker"));
        command.args(["--name", &name, "--peers", &peers]);
        command.env("WEIR_SHARDS", shards[at].to_string());
        Broker::spawn(&mut command, &folder.join(name), addresses[at])
    });

    for (ports, shards) in addresses.iter().zip(shards) {
        eventually("the broker is ready", async || is_ready(ports.metrics).await).await;
        assert_has_shards(&http_get(ports.metrics, "/metrics").await.unwrap(), shards);
    }
    brokers
}

fn assert_has_shards(metrics: &str, shards: usize) {
    for series in ["weir_core_busy_seconds_total{", "weir_disk_busy_seconds_total{"] {
        assert_eq!(metrics.matches(series).count(), shards, "{series}");
    }
}

fn record(number: u64) -> Record {
    let text = Some(bytes::Bytes::from(number.to_string()));
    Record { key: text.clone(), value: text, ..Default::default() }
}

async fn assert_holds(client: &Client, topic: &str, expected: Range<u64>) {
    let read = async || {
        let mut numbers =
            Vec::from_iter(read_all(client, topic, PARTITIONS).await.iter().map(number));
        numbers.sort_unstable();
        numbers
    };
    eventually_is("the topic has each record once", Vec::from_iter(expected), read).await;
}

/// Moves the backlog of subscription `s` to topic `out`, in transactions.
async fn move_backlog(client: &Client) {
    let mut producer = client.transactional("mover").await.unwrap();
    let mut subscriber = Subscriber::open(client, "s", Default::default()).await.unwrap();
    while backlog(client, "s", &["in"]).await > 0 {
        let Ok(delivered) = timeout(DELIVERY_WAIT, next(&mut subscriber)).await else { continue };
        let mut transaction = producer.begin();
        transaction.publish("out", record(number(&delivered.message)));
        transaction.ack(delivered);

        // A change of leaders may abort a transaction or hide its outcome; the backlog tells.
        let _ = transaction.commit().await;
    }
}

/// Returns the JSON of a command `weir group`.
async fn group(server: &str, line: &str) -> Value {
    eventually("the coordinator answers", async || {
        let mut weir = Command::new(program());
        weir.args(format!("group {line} -o json").split(' ')).env("WEIR_SERVER", server);
        match run_command(&mut weir, "") {
            (0, output, _) => Ok(serde_json::from_str::<Value>(&output).unwrap()),
            (_, output, errors) => Err(output + &errors),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_shards_differs_between_brokers_and_changes_across_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    let addresses = [(); 3].map(|()| Addresses::free());
    let server = addresses[0].client.to_string();

    for (round, shards) in (0..).zip([[1, 2, 4], [3, 5, 1]]) {
        let _brokers = start(folder.path(), addresses, shards).await;
        let client = &Client::new(&server).unwrap();
        if round == 0 {
            make_topic(client, "in", PARTITIONS, 3).await;
            make_topic(client, "out", PARTITIONS, 3).await;
            subscribe(client, "s", spec("in", v1::SubscriptionMode::Shared)).await.unwrap();
        }
        in_sync(client, "in", 3).await;

        let numbers = round * RECORDS..(round + 1) * RECORDS;
        publish_all(client, "in", numbers.clone().map(record)).await.unwrap();
        timeout(5 * PATIENCE, move_backlog(client)).await.expect("the backlog is moved");
        assert_holds(client, "in", 0..numbers.end).await;
        assert_holds(client, "out", 0..numbers.end).await;

        if round == 0 {
            for at in 0..GROUPS {
                group(&server, &format!("reset g{at} --topic in --to latest")).await;
            }
        }
        let lags = async || {
            let listed = group(&server, "list").await;
            Vec::from_iter(listed.as_array().unwrap().iter().map(|group| group["lag"].as_u64()))
        };
        eventually_is("groups keep their offsets", vec![Some(numbers.start); GROUPS], lags).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_memory_topic_is_empty_and_usable_after_a_start_with_other_shards() {
    let mut stopped = Cluster::builder();
    for (round, shards) in (0..).zip([3_usize, 2]) {
        let cluster = stopped.env("WEIR_SHARDS", shards.to_string()).start();
        let client = &Client::new(&cluster.servers).unwrap();
        assert_has_shards(&cluster.metrics(0).await, shards);

        let spec = v1::TopicSpec {
            partitions: PARTITIONS,
            replicas: 1,
            memory: true,
            ..Default::default()
        };
        make_topic_of(client, "m", spec).await;
        let numbers = round * RECORDS..(round + 1) * RECORDS;
        publish_all(client, "m", numbers.clone().map(record)).await.unwrap();
        assert_holds(client, "m", numbers).await;

        stopped = cluster.kill_all();
    }
}
