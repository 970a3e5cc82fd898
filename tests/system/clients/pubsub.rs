//! The official Pub/Sub clients on subscriptions that they create, without exactly-once delivery.

use super::adapter::{Adapter, Answer, text};
use super::{built, in_repository, start};
use crate::cluster;
use futures::future::{BoxFuture, join_all};
use serde_json::{Value, json};
use std::collections::HashSet;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{sleep, timeout};
use weir_client::Client;
use weir_harness::{Cluster, PATIENCE, eventually, eventually_is, setting};

const ADAPTERS: [&str; 4] = ["pubsub-python", "pubsub-go", "pubsub-node", "pubsub-java"];
/// Message `n` has the key `n % KEYS`.
const KEYS: usize = 250;
const IDLE: Duration = Duration::from_millis(300);

/// A client library with a topic and a subscription of its name.
struct Library<'a> {
    name: &'static str,
    adapter: Adapter,
    client: &'a Client,
    /// Index of the leader of partition 0, and the address of another broker.
    leader: usize,
    address: Value,
}

impl<'a> Library<'a> {
    async fn start(name: &'static str, cluster: &Cluster, client: &'a Client) -> Self {
        let (adapter, dead) = (Adapter::process(&built(name)), format!("{name}-dead"));
        cluster::make_topic(client, name, 3, 3).await;
        cluster::make_topic(client, &dead, 1, 3).await;
        cluster::in_sync(client, name, 3).await;
        cluster::preferred_replicas_lead(client, Some(name)).await;
        let leader = cluster::leader(client, name).await.0 as usize - 1;
        let address = cluster.printed["brokers"][(leader + 1) % 3]["client"].clone();
        let this = Self { name, adapter, client, leader, address };
        this.call(json!({"do": "subscribe", "dead": dead})).await.unwrap();
        this
    }

    fn call(&self, mut request: Value) -> BoxFuture<'static, Answer> {
        for field in ["client", "topic", "subscription"] {
            request[field] = self.name.into();
        }
        request["address"] = self.address.clone();
        self.adapter.call(request)
    }

    async fn publish(&self, key: impl ToString, value: impl ToString) {
        let request = json!({"do": "publish", "key": key.to_string(), "value": value.to_string()});
        let once = async || timeout(PATIENCE, self.call(request.clone())).await.unwrap().map(drop);
        eventually("the message is published", once).await;
    }

    async fn receive(&self) -> UnboundedReceiver<Value> {
        let (to, lines) = unbounded_channel();
        self.adapter.listen(self.name, to);
        let request = json!({"do": "receive", "outstanding": 1_000, "deadline_ms": 10_000});
        self.call(request).await.unwrap();
        lines
    }

    fn settle(&self, line: &Value, how: &str) {
        drop(self.call(json!({"do": "settle", "ack": line["message"]["ack"], "as": how})));
    }

    async fn backlog(&self) -> u64 {
        cluster::backlog(self.client, self.name, &[self.name]).await
    }

    /// Receives until all numbers have arrived and nothing is left. It refuses some numbers once,
    /// and other values always.
    async fn consume(&self, lines: &mut UnboundedReceiver<Value>, count: usize, half: impl Fn()) {
        let (mut seen, mut acked, mut progress) = (HashSet::new(), HashSet::new(), Instant::now());
        loop {
            assert!(progress.elapsed() < PATIENCE, "{}: only {} arrive", self.name, acked.len());
            let line = match timeout(IDLE, lines.recv()).await {
                Ok(line) => line.expect("the adapter runs"),
                Err(_) if acked.len() == count && self.backlog().await == 0 => return,
                Err(_) => continue,
            };
            let Ok(n) = text(&line["message"], "value").parse::<usize>() else {
                self.settle(&line, "nack");
                continue;
            };
            assert!(n < KEYS || seen.contains(&(n - KEYS)), "{}: {n} is early", self.name);
            let is_refused = seen.insert(n) && n % 997 == 0;
            self.settle(&line, if is_refused { "nack" } else { "ack" });
            if !is_refused && acked.insert(n) {
                progress = Instant::now();
                (acked.len() == count / 2).then(&half);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python, Go, Node and Java: make clients"]
async fn messages_stay_complete_and_in_order_through_nacks_a_killed_leader_and_a_seek() {
    let count: usize = setting("PUBSUB_MESSAGES", 100_000);
    for name in super::selected(ADAPTERS) {
        let (cluster, client) = start();
        let library = Library::start(name, &cluster, &client).await;
        let (mut lines, begun) = (library.receive().await, Instant::now());
        library.publish("poison", "poison").await;
        let publishers = (0..KEYS).map(async |key| {
            for n in (key..count).step_by(KEYS) {
                library.publish(key, n).await;
            }
        });
        let kill = || cluster.kill(&format!("weir-{}", library.leader));
        tokio::join!(join_all(publishers), library.consume(&mut lines, count, kill));
        let dead = cluster::read_all(&client, &format!("{name}-dead"), 1).await;
        assert_eq!(Vec::from_iter(dead.into_iter().flat_map(|m| m.record.value)), ["poison"]);
        library.call(json!({"do": "rewind"})).await.unwrap();
        library.consume(&mut lines, count, || ()).await;
        println!(
            "{name}: {count} messages published and received twice in {:.1?}",
            begun.elapsed()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python, Go, Node and Java: make clients"]
async fn a_message_is_delivered_once_while_its_handler_runs_far_beyond_the_deadline() {
    let handling = Duration::from_secs(setting("PUBSUB_HANDLER_SECONDS", 300));
    let ((cluster, client), mut libraries) = (start(), Vec::new());
    for name in super::selected(ADAPTERS) {
        libraries.push(Library::start(name, &cluster, &client).await);
    }
    join_all(libraries.iter().map(async |library| {
        let mut lines = library.receive().await;
        library.publish("k", "slow").await;
        let line = timeout(PATIENCE, lines.recv()).await.unwrap().unwrap();
        sleep(handling).await;
        // Only the first lease accepts this id, even if the library hides a second delivery.
        library.settle(&line, "ack");
        eventually_is(library.name, 0, async || library.backlog().await).await;
        let dead = cluster::read_all(&client, &format!("{}-dead", library.name), 1).await;
        assert_eq!((lines.try_recv().ok(), dead.len()), (None, 0), "{}", library.name);
        println!("{}: delivered once in {handling:?}", library.name);
    }))
    .await;
}

#[test]
#[ignore = "needs Python: make clients"]
fn the_declared_protocol_equals_that_of_the_official_client() {
    let program = built("pubsub-python");
    let ours = in_repository("broker/listeners/pubsub/src/gen/descriptor.bin");
    assert!(std::process::Command::new(program).arg(ours).status().unwrap().success());
}
