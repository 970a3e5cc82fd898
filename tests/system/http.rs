//! curl as the only client of a cluster whose leader is killed.

use crate::cluster::{backlog, launch, make_topic, refreshed, spec, subscribe};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::Instant;
use weir_client::Client;
use weir_harness::{Cluster, PATIENCE};
use weir_proto::v1;

/// Starts brokers with the topic `t`. Also returns the addresses of their HTTP listeners.
pub(crate) async fn start(brokers: u32, partitions: u32) -> (Cluster, Client, Vec<String>) {
    let flags = ["--listen", "127.0.0.1:0", "--http-port", "0"];
    let (cluster, client) = launch(Cluster::builder().brokers(brokers).args(flags));
    make_topic(&client, "t", partitions, brokers).await;
    let addresses = cluster.addresses("http");
    (cluster, client, addresses)
}

/// curl repeats a request after 429 and 503.
pub(crate) fn curl(broker: &str, path: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["-sSN", "--noproxy", "*", "--retry", "10", "--max-time", "60"]);
    curl.arg(format!("http://{broker}/v1/{path}"));
    curl
}

pub(crate) fn post(broker: &str, path: &str, arguments: &[&str]) -> Value {
    let output = curl(broker, path).args(arguments).output().expect("curl is installed");
    assert!(output.status.success(), "{output:?}");
    output.stdout.lines().last().unwrap().unwrap().parse().unwrap()
}

fn number(message: &Value) -> u32 {
    message["value"].as_str().unwrap_or_else(|| panic!("{message}")).parse().unwrap()
}

/// Reads events after `id`, and advances it.
pub(crate) fn read_events(broker: &str, id: &mut String, count: usize) -> Vec<u32> {
    let mut curl = curl(broker, "topics/t/stream?from=earliest");
    curl.args(["-H", &format!("Last-Event-ID:{id}")]).stdout(Stdio::piped());
    let mut curl = curl.spawn().unwrap();
    let lines = BufReader::new(curl.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
    let numbers = lines.filter_map(|line| {
        line.strip_prefix("id:").into_iter().for_each(|next| next.clone_into(id));
        Some(number(&line.strip_prefix("data:")?.parse().unwrap()))
    });
    let numbers = numbers.take(count).collect();
    curl.kill().and_then(|()| curl.wait()).unwrap();
    numbers
}

#[tokio::test(flavor = "multi_thread")]
async fn curl_publishes_consumes_and_resumes_at_different_brokers_while_a_leader_is_killed() {
    let (cluster, client, brokers) = start(3, 3).await;
    subscribe(&client, "s", spec("t", v1::SubscriptionMode::Shared)).await.unwrap();
    let leader = refreshed(&client).await.topic("t").unwrap().partitions[0].leader;
    let victim = (0..3).find(|at| cluster.printed["brokers"][at]["id"] == leader).unwrap();
    let [dying, a, b] = [0, 1, 2].map(|after| &*brokers[(victim + after) % 3]);
    let publish = |broker, n: u32| {
        let (key, id) = (format!("Weir-Key: {n}"), format!("Idempotency-Key: {n}"));
        let stored =
            post(broker, "topics/t/messages", &["-H", &key, "-H", &id, "-d", &n.to_string()]);
        assert!(stored["offset"].is_string(), "{stored}");
        stored
    };
    let (mut received, mut acknowledged) = (BTreeSet::new(), BTreeSet::new());
    let end = Instant::now() + PATIENCE;
    // An acknowledgement may take effect without a confirmation when the leadership moves back.
    let mut consume = async |count, backlog_max| {
        while received.len() < count || backlog(&client, "s", &["t"]).await > backlog_max {
            assert!(Instant::now() < end, "{acknowledged:?}");
            let pulled = post(a, "subscriptions/s/pull?wait=5s&max=4", &["-XPOST"]);
            let messages = pulled["messages"].as_array().unwrap_or_else(|| panic!("{pulled}"));
            let ids = json!({"ackIds": messages.iter().map(|m| &m["ackId"]).collect::<Vec<_>>()});
            let outcomes = post(b, "subscriptions/s/ack", &["--json", &ids.to_string()]);
            for (at, message) in messages.iter().enumerate() {
                assert!(!acknowledged.contains(&number(message)), "redelivered: {message}");
                received.insert(number(message));
                acknowledged
                    .extend((outcomes["results"][at] == json!({})).then(|| number(message)));
            }
        }
    };
    let before: Vec<_> = (0..12).map(|n| publish(dying, n)).collect();
    consume(6, 6).await;
    let mut id = String::new();
    let mut streamed = read_events(dying, &mut id, 7);
    cluster.kill(&format!("weir-{victim}"));
    let after: Vec<_> = (0..24).map(|n| publish([a, b][n as usize % 2], n)).collect();
    assert_eq!(after[..12], before, "repetitions are stored once");
    consume(24, 0).await;
    assert!(acknowledged.len() >= 12, "too few were confirmed: {acknowledged:?}");
    streamed.extend(read_events(b, &mut id, 17));
    streamed.sort_unstable();
    assert_eq!(streamed, Vec::from_iter(0..24));
}
