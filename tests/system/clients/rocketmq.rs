//! What only RocketMQ's clients have: filters, delays, priorities, push consumers and half messages.
//! With `AGAINST=rocketmq`, the cases that both can play run against a new RocketMQ instead.

use super::adapter::{Adapter, Answer, text};
use crate::cluster::{in_sync, make_topic, read_all, refreshed, spec, subscribe};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::mpsc;
use weir_harness::foreign::RocketMq;
use weir_harness::{Cluster, PATIENCE, eventually, free_address, setting};
use weir_proto::{now_ms, v1};

const TOPICS: [&str; 6] = ["filtered", "delayed", "urgent", "pushed", "ordered", "half"];
/// The adapters that send half messages.
const WITH_TRANSACTIONS: [&str; 2] = ["rocketmq-java", "rocketmq-python"];
/// Acknowledgement deadline of the group `fifo`.
const DEADLINE_MS: u64 = 3_000;

/// A topic, as one library uses it.
#[derive(Clone, Copy)]
struct Topic<'a> {
    adapter: &'a Adapter,
    address: &'a str,
    name: &'a str,
}

struct Consumer<'a> {
    topic: Topic<'a>,
    group: &'a str,
    messages: mpsc::UnboundedReceiver<Value>,
}

impl<'a> Topic<'a> {
    async fn call(self, action: &str, client: &str, mut fields: Value) -> Answer {
        (fields["do"], fields["client"]) = (action.into(), client.into());
        (fields["address"], fields["topic"]) = (self.address.into(), self.name.into());
        tokio::time::timeout(PATIENCE, self.adapter.call(fields)).await.expect(action)
    }

    async fn publish(self, message: Value) -> Value {
        self.call("publish", self.name, message).await.unwrap()
    }

    async fn consumer(self, group: &'a str, mut fields: Value) -> Consumer<'a> {
        let (to, messages) = mpsc::unbounded_channel();
        self.adapter.listen(group, to);
        fields["subscription"] = group.into();
        (fields["outstanding"], fields["deadline_ms"]) = (1.into(), 600_000.into());
        self.call("receive", group, fields).await.unwrap();
        Consumer { topic: self, group, messages }
    }
}

impl Consumer<'_> {
    async fn next(&mut self) -> Value {
        let line = tokio::time::timeout(PATIENCE, self.messages.recv()).await;
        line.expect(self.group).unwrap()["message"].take()
    }

    async fn settle(&self, message: &Value, how: &str) {
        let fields = json!({"ack": message["ack"], "as": how});
        self.topic.call("settle", self.group, fields).await.unwrap();
    }

    /// Acknowledges the next message, and returns its value.
    async fn take(&mut self) -> String {
        let message = self.next().await;
        self.settle(&message, "ack").await;
        text(&message, "value")
    }

    /// As [`Self::take`], but passes over deliveries whose leases have ended with their leader.
    async fn take_leased(&mut self) -> String {
        loop {
            let message = self.next().await;
            let fields = json!({"ack": message["ack"], "as": "ack"});
            if self.topic.call("settle", self.group, fields).await.is_ok() {
                return text(&message, "value");
            }
        }
    }
}

async fn filters_select_messages(topic: Topic<'_>) {
    for (tag, n) in [("a", "9"), ("b", "10"), ("c", "11"), ("d", "9"), ("e", "12")] {
        topic.publish(json!({"value": tag, "tag": tag, "properties": {"n": n}})).await;
    }
    let sql = "n > 9 AND TAGS <> 'b' AND missing IS NULL";
    for (group, filter, expected) in
        [("tags", json!({"tags": "b || e"}), "be"), ("sql", json!({"sql": sql}), "ce")]
    {
        let mut consumer = topic.consumer(group, filter).await;
        let values = BTreeSet::from([consumer.take().await, consumer.take().await]);
        assert_eq!(String::from_iter(values), expected);
    }
}

async fn a_delayed_message_waits_and_can_be_recalled(topic: Topic<'_>) {
    let mut consumer = topic.consumer("timer", json!({})).await;
    topic.publish(json!({"value": "due", "deliver_at_ms": now_ms()})).await;
    assert_eq!(consumer.take().await, "due");
    // RocketMQ's timer has a precision of one second.
    let due_ms = now_ms().next_multiple_of(1_000) + 7_000;
    let receipt = topic.publish(json!({"value": "recalled", "deliver_at_ms": due_ms})).await;
    topic.call("recall", topic.name, receipt).await.unwrap();
    topic.publish(json!({"value": "kept", "deliver_at_ms": due_ms + 1_000})).await;
    assert_eq!(consumer.take().await, "kept");
    assert!(now_ms() >= due_ms);
}

async fn urgent_messages_come_first(topic: Topic<'_>) {
    for priority in [1, 9, 5] {
        topic.publish(json!({"value": priority.to_string(), "priority": priority})).await;
    }
    let mut consumer = topic.consumer("priority", json!({})).await;
    for expected in ["9", "5", "1"] {
        assert_eq!(consumer.take().await, expected);
    }
}

async fn a_push_consumer_receives_a_failed_message_again(topic: Topic<'_>) {
    topic.publish(json!({"value": "m"})).await;
    let mut consumer = topic.consumer("push", json!({"push": true})).await;
    for (attempt, how) in [(1, "nack"), (2, "ack")] {
        let message = consumer.next().await;
        assert_eq!((&message["value"], &message["attempt"]), (&json!("m"), &json!(attempt)));
        consumer.settle(&message, how).await;
    }
}

async fn a_slow_handler_keeps_its_message_group(topic: Topic<'_>) -> Consumer<'_> {
    let send = async |n: u32| topic.publish(json!({"value": n.to_string(), "key": "k"})).await;
    send(0).await;
    let mut consumer = topic.consumer("fifo", json!({"push": true})).await;
    let first = consumer.next().await;
    for n in 1..10 {
        send(n).await;
    }
    let slow = tokio::time::timeout(Duration::from_millis(DEADLINE_MS + 1_000), consumer.next());
    slow.await.expect_err("a message arrived while the first was handled");
    consumer.settle(&first, "nack").await;
    for n in 0..10 {
        assert_eq!(consumer.take().await, n.to_string());
    }
    consumer
}

/// Messages may be repeated, but none is lost or overtaken.
async fn order_survives_the_leader(mut consumer: Consumer<'_>, cluster: &Cluster, leader: &str) {
    let topic = consumer.topic;
    for n in 10..30 {
        if n == 20 {
            cluster.kill(leader);
        }
        let message = json!({"value": n.to_string(), "key": "k"});
        let send = async || topic.call("publish", topic.name, message.clone()).await.map(drop);
        eventually("the message is stored", send).await;
    }
    let mut next = 10;
    while next < 30 {
        let n: u32 = consumer.take().await.parse().unwrap();
        assert!(n <= next, "{n} has overtaken {next}");
        next += u32::from(n == next);
    }
}

/// The producer stops, and its successor decides what it has left open. `fault` comes in between.
async fn half_messages_are_decided_or_checked(topic: Topic<'_>, fault: impl AsyncFnOnce()) {
    let mut consumer = topic.consumer("transactional", json!({})).await;
    let (to, messages) = mpsc::unbounded_channel();
    topic.adapter.listen("stopped", to.clone());
    topic.adapter.listen("successor", to);
    let mut checks = Consumer { topic, group: "successor", messages };
    let send = async |producer: &str, value: &str, transaction: &str, check: &str| {
        let properties = json!({"check": check});
        let half = json!({"value": value, "transaction": transaction, "properties": properties});
        topic.call("publish", producer, half).await.unwrap();
    };
    // A check would reverse a decision that had no effect.
    send("stopped", "rolled back", "rollback", "COMMIT").await;
    send("stopped", "committed", "commit", "ROLLBACK").await;
    send("stopped", "discarded", "nothing", "ROLLBACK").await;
    send("stopped", "recovered", "nothing", "COMMIT").await;
    assert_eq!(consumer.take().await, "committed");
    topic.call("close", "stopped", json!({})).await.unwrap();
    fault().await;
    send("successor", "overtaking", "commit", "ROLLBACK").await;

    let mut asked = BTreeSet::new();
    while asked.len() < 2 {
        asked.insert(text(&checks.next().await, "value"));
    }
    assert_eq!(Vec::from_iter(asked), ["discarded", "recovered"]);
    let values = BTreeSet::from([consumer.take_leased().await, consumer.take_leased().await]);
    assert_eq!(Vec::from_iter(values), ["overtaking", "recovered"]);
    send("successor", "last", "commit", "ROLLBACK").await;
    assert_eq!(consumer.take_leased().await, "last");
}

async fn play_common<'a>(adapter: &'a Adapter, address: &'a str) -> Consumer<'a> {
    let topic = |name| Topic { adapter, address, name };
    let (consumer, ..) = tokio::join!(
        a_slow_handler_keeps_its_message_group(topic("ordered")),
        filters_select_messages(topic("filtered")),
        a_delayed_message_waits_and_can_be_recalled(topic("delayed")),
        a_push_consumer_receives_a_failed_message_again(topic("pushed")),
    );
    consumer
}

async fn play(library: &str) {
    let adapter = &Adapter::process(&super::built(library));
    if setting("AGAINST", String::new()) == "rocketmq" {
        let proxy = free_address();
        let _running = RocketMq::start(Some(proxy));
        let address = &proxy.to_string();
        let probe = Topic { adapter, address, name: "singles" };
        let send = async || probe.call("publish", probe.name, json!({"value": "m"})).await;
        eventually("the broker has registered its topics", send).await;
        play_common(adapter, address).await;
        if WITH_TRANSACTIONS.contains(&library) {
            half_messages_are_decided_or_checked(Topic { name: "half", ..probe }, async || {})
                .await;
        }
        return;
    }
    let (cluster, client) = super::start();
    for name in TOPICS {
        make_topic(&client, name, if name == "pushed" { 3 } else { 1 }, 3).await;
    }
    let mut fifo = spec("ordered", v1::SubscriptionMode::KeyShared);
    fifo.ack_deadline_ms = Some(DEADLINE_MS);
    subscribe(&client, "fifo", fifo).await.unwrap();
    let address = cluster.servers.split(',').next().unwrap();
    urgent_messages_come_first(Topic { adapter, address, name: "urgent" }).await;
    let consumer = play_common(adapter, address).await;
    let leader = refreshed(&client).await.topic("ordered").unwrap().partitions[0].leader;
    order_survives_the_leader(consumer, &cluster, &format!("weir-{}", leader.max(1) - 1)).await;
    if !WITH_TRANSACTIONS.contains(&library) {
        return;
    }
    // One of the three leads the coordinator when it is killed.
    let kill_each = async || {
        for at in 0..3 {
            let name = format!("weir-{at}");
            let before = cluster.process(&name);
            cluster.kill(&name);
            cluster.started_again(&name, before).await;
            cluster.ready(at).await;
        }
    };
    in_sync(&client, "half", 3).await;
    half_messages_are_decided_or_checked(Topic { adapter, address, name: "half" }, kill_each).await;
    let decided = async || client.transactions(false).await.is_ok_and(|open| open.is_empty());
    eventually("all half messages are decided", decided).await;
    assert_eq!(read_all(&client, "half", 1).await.len(), 4, "each committed message once");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java: make clients"]
async fn the_java_client_behaves_as_with_rocketmq() {
    play("rocketmq-java").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Go: make clients"]
async fn the_go_client_behaves_as_with_rocketmq() {
    play("rocketmq-go").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python: make clients"]
async fn the_python_client_behaves_as_with_rocketmq() {
    play("rocketmq-python").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Node: make clients"]
async fn the_node_client_behaves_as_with_rocketmq() {
    play("rocketmq-node").await;
}

#[test]
#[ignore = "needs Python: make clients"]
fn the_declared_wire_format_is_that_of_the_official_client() {
    let start = super::built("rocketmq-python");
    let mut python = std::process::Command::new(start.with_file_name("venv/bin/python"));
    python.arg(start.with_file_name("descriptors.py"));
    python.arg(super::in_repository("broker/listeners/rocketmq/src/gen/descriptor.bin"));
    assert!(python.status().unwrap().success());
}
