//! grpcurl and curl, which know one address and nothing of leaders, publish and consume.

use crate::security::certificates::containers;
use crate::security::direct::SERVICE;
use crate::{Kubernetes, LONG, NAMESPACE, faults, invalid, tool};
use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use weir_crds::Subscription;

const HTTP_PORT: u16 = 7423;
/// Number of keys in each publish, which reach all partitions.
const KEYS: usize = 24;

struct Caller {
    ca: PathBuf,
    /// the header with the token
    authorization: String,
    rounds: Cell<u32>,
    retries: Cell<u32>,
    /// partition and offset of each published message, with true once it is acknowledged
    published: RefCell<BTreeMap<(String, String), bool>>,
}

/// Uses each broker through a port-forward, and the ClusterIP, also while leaders are killed.
pub async fn run(k: &Kubernetes, home: &Path) -> anyhow::Result<()> {
    k.apply(&invalid::topic("reach", "partitions: 3")).await?;
    k.apply(&invalid::subscription("reach", "topic: reach, mode: shared, start: earliest")).await?;
    k.topic_ready("reach").await?;
    k.ready::<Subscription>("reach").await?;
    let authorization = format!("authorization: Bearer {}", k.token(NAMESPACE, "default").await?);
    let (rounds, retries, published) = Default::default();
    let caller = Caller { ca: home.join("ca.crt"), authorization, rounds, retries, published };
    std::fs::write(&caller.ca, k.published_ca().await?)?;
    let service = k.api::<Service>().get("default").await?.spec;
    let ip = service.and_then(|spec| spec.cluster_ip).context("a ClusterIP")?;
    over_http(k, &caller, &ip).await?;
    let brokers = k.brokers().await?;
    for (at, victim) in brokers.iter().enumerate() {
        let pod = brokers[(at + 1) % 3].name_any();
        let (kubectl, forwarded) = forward(&pod, "").await?;
        let both = async || {
            caller.round(&forwarded).await?;
            caller.round(&format!("{ip}:7420")).await
        };
        let kill = async {
            tokio::time::sleep(Duration::from_millis(100 * at as u64)).await;
            faults::kill_in_pod(&victim.uid().context("a uid")?, "weir-broker")
        };
        let rounds = async {
            both().await?;
            tokio::try_join!(both(), kill).map(drop)
        };
        tokio::select! {
            done = rounds => done?,
            failed = keep_forwarding(kubectl, &pod, &forwarded) => failed?,
        }
        k.restarted(victim).await?;
        k.settled(3, LONG).await?;
    }
    let open = caller.published.borrow().values().filter(|is_acked| !**is_acked).count();
    ensure!(open <= 3 * KEYS, "three kills do not explain {open} failed acknowledgements");
    println!(
        "grpcurl published, pulled and acknowledged {} times {KEYS} keys with three kills and {} \
         retries",
        caller.rounds.get(),
        caller.retries.get()
    );
    Ok(())
}

/// Adds an HTTP listener, which restarts no broker, and uses it through the Service.
async fn over_http(k: &Kubernetes, caller: &Caller, ip: &str) -> anyhow::Result<()> {
    let before = containers(k).await?;
    let grpc = json!({"name": "grpc", "port": 7420, "apis": ["weir", "pubsub", "rocketmq"]});
    let http = json!({"name": "web", "port": HTTP_PORT, "protocol": "http"});
    k.change_cluster(json!({"listeners": [grpc, http]})).await?;
    let curl = async |path: &str, body: Value| {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "--connect-timeout", "2"]);
        curl.args(["--resolve", &format!("{SERVICE}:{HTTP_PORT}:{ip}"), "--cacert"]);
        curl.arg(&caller.ca).args(["-H", &caller.authorization, "--json", &body.to_string()]);
        let said = curl.arg(format!("https://{SERVICE}:{HTTP_PORT}/v1/{path}")).output().await?;
        ensure!(said.status.success(), "{path}: {said:?}");
        Ok(serde_json::from_slice::<Value>(&said.stdout)?)
    };
    let publish = async || curl("topics/reach/messages", json!([{"value": "hello"}])).await.ok();
    k.until("the Service accepts a publish over HTTP", LONG, publish).await?;
    let pulled = curl("subscriptions/reach/pull?wait=30s", json!({})).await?;
    assert_eq!(pulled["messages"][0]["value"], "hello");
    curl("subscriptions/reach/ack", json!({"ackIds": [pulled["messages"][0]["ackId"]]})).await?;
    assert_eq!(containers(k).await?, before);
    k.change_cluster(json!({"listeners": null})).await?;
    k.settings_are_loaded().await.map(drop)
}

/// Starts kubectl again on its address. It ends whenever the pod resets one of its connections.
async fn keep_forwarding(mut kubectl: Child, pod: &str, address: &str) -> anyhow::Result<()> {
    let (_, port) = address.split_once(':').context("a port")?;
    loop {
        kubectl.wait().await?;
        kubectl = forward(pod, port).await?.0;
    }
}

/// Runs `kubectl port-forward`, on a free port if `port` is empty. Also returns its local address.
async fn forward(pod: &str, port: &str) -> anyhow::Result<(Child, String)> {
    let mut kubectl = Command::new(tool("kubectl"));
    kubectl.args(["port-forward", "-n", NAMESPACE, "--address=127.0.0.1", pod]);
    kubectl.arg(format!("{port}:7420"));
    let mut child = kubectl.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().context("a pipe")?).read_line(&mut line).await?;
    Ok((child, line.split(' ').nth(2).context("a port-forward")?.to_owned()))
}

impl Caller {
    /// Publishes a message for each key, and pulls until it has received and acknowledged them.
    async fn round(&self, address: &str) -> anyhow::Result<()> {
        // four digits are valid Base64
        let id = format!("{:04}", self.rounds.replace(self.rounds.get() + 1));
        let messages: Vec<_> =
            (0..KEYS).map(|key| json!({"key": format!("{key:04}"), "value": id})).collect();
        let publish = json!({"topic": "reach", "messages": messages, "messageId": id});
        let published = self.call(address, "Publisher/Publish", publish).await?;
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let place = |of: &Value| (of["partition"].to_string(), of["offset"].to_string());
        let stored: BTreeSet<_> = list(&published["positions"]).iter().map(place).collect();
        let partitions: BTreeSet<_> = stored.iter().map(|(partition, _)| partition).collect();
        assert_eq!((stored.len(), partitions.len()), (KEYS, 3), "{published}");
        self.published.borrow_mut().extend(stored.iter().map(|at| (at.clone(), false)));
        let (begun, mut missing) = (Instant::now(), stored);
        while !missing.is_empty() {
            ensure!(begun.elapsed() < LONG, "{missing:?} were not delivered");
            let pull = json!({"subscription": "reach", "messagesMax": 100, "waitMs": 2_000});
            let pulled = list(&self.call(address, "Subscriber/Pull", pull).await?["messages"]);
            let ids: Vec<_> = pulled.iter().map(|message| &message["ackId"]).collect();
            if ids.is_empty() {
                continue;
            }
            let ack = json!({"subscription": "reach", "ackIds": ids});
            let acked = self.call(address, "Subscriber/AcknowledgeIds", ack).await?;
            let (failures, mut published) = (list(&acked["failures"]), self.published.borrow_mut());
            for (index, message) in pulled.iter().enumerate() {
                let known = published.get_mut(&place(message));
                let is_acked = known.with_context(|| format!("{message} was stored twice"))?;
                ensure!(!*is_acked, "{message} came again after its acknowledgement");
                // A lease ends with its leader. The message then returns in a later round, unless
                // the acknowledgement took effect just before.
                *is_acked = failures.iter().all(|failure| failure["index"] != index);
                missing.remove(&place(message));
            }
        }
        Ok(())
    }

    /// Repeats a call only while the address is unavailable.
    async fn call(&self, address: &str, method: &str, request: Value) -> anyhow::Result<Value> {
        let mut grpcurl = Command::new(tool("grpcurl"));
        grpcurl.env_clear().arg("-cacert").arg(&self.ca).args(["-servername", SERVICE]);
        grpcurl.args(["-emit-defaults", "-H", &self.authorization, "-d", &request.to_string()]);
        grpcurl.args([address, &format!("weir.v1.{method}")]);
        let begun = Instant::now();
        loop {
            let said = grpcurl.output().await?;
            if said.status.success() {
                return Ok(serde_json::from_slice(&said.stdout)?);
            }
            let error = String::from_utf8_lossy(&said.stderr);
            // If a kill interrupts its reflection, grpcurl tries `v1alpha`, which no broker serves.
            let outages = ["Unavailable", "Failed to dial", "does not support the reflection API"];
            let is_unavailable = outages.iter().any(|text| error.contains(text));
            ensure!(is_unavailable && begun.elapsed() < LONG, "{method} at {address}: {error}");
            self.retries.set(self.retries.get() + 1);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}
