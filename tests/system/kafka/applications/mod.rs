//! Applications that keep their own state in Kafka, run unchanged against three brokers.
//! "Kafka's applications" in tests/clients/README.md describes their programs.

mod connect;
mod mirror;
mod registry;
mod streams;

use super::Brokers;
use crate::cluster::{self, PATIENCE, until};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::time::timeout;
use weir_client::consumer::Message;
use weir_proto::v1;

/// Returns the program that starts the applications of Apache Kafka, unless Java is missing.
fn java() -> Option<PathBuf> {
    crate::clients::built("kafka-applications-java")
}

impl Brokers {
    /// Waits until a topic exists.
    async fn described(&self, name: &str) -> v1::Topic {
        let find = async || cluster::refreshed(&self.client).await.topic(name).cloned();
        until(name, async || find().await.map(drop).ok_or("the topic is missing")).await;
        find().await.unwrap()
    }

    /// Returns the records of a topic by partition.
    async fn read(&self, topic: &str) -> Vec<Message> {
        let partitions = self.described(topic).await.partitions.len() as u32;
        cluster::read_all(&self.client, topic, partitions).await
    }

    /// Kills the leader of a partition, and waits until it runs again.
    async fn kill_leader(&self, topic: &str, partition: usize) {
        cluster::in_sync(&self.client, topic, 3).await;
        let leader = self.described(topic).await.partitions[partition].leader.max(1);
        let name = format!("weir-{}", leader - 1);
        let before = self.cluster.pid(&name);
        self.cluster.kill(&name);
        self.cluster.started_again(&name, before).await;
    }

    /// Waits until compaction has left a gap in the offsets of a topic.
    async fn await_compaction(&self, topic: &str) {
        until(&format!("{topic} is compacted"), async || {
            let records = self.read(topic).await;
            let mut partitions = records.chunk_by(|a, b| a.partition == b.partition);
            let has_gap = partitions.any(|all| all[all.len() - 1].offset >= all.len() as u64);
            has_gap.then_some(()).ok_or(records.len())
        })
        .await;
    }
}

/// Returns the key or the value of a record.
fn text(bytes: Option<&bytes::Bytes>) -> String {
    String::from_utf8(bytes.unwrap().to_vec()).unwrap()
}

/// A running program. Dropping it kills the process.
struct Application {
    child: Child,
    /// Its standard error, which is kept after the test.
    log: PathBuf,
}

impl Application {
    fn start(name: &str, command: &mut Command) -> Self {
        let log = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("kafka-{name}.log"));
        println!("{name} logs to {}", log.display());
        std::fs::create_dir_all(log.parent().unwrap()).unwrap();
        command.stdin(Stdio::piped()).stderr(std::fs::File::create(&log).unwrap());
        Self { child: command.kill_on_drop(true).spawn().unwrap(), log }
    }

    /// Ends the input, after which the Java programs shut down.
    async fn stop(mut self) -> ExitStatus {
        timeout(PATIENCE, self.child.wait()).await.unwrap().unwrap()
    }

    async fn kill(mut self) {
        self.child.kill().await.unwrap();
    }
}

/// Calls the REST API of an application, such as `GET /connectors`. A `body` of null is omitted.
async fn rest(port: u16, call: &str, body: &Value) -> Result<Value, String> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let request = format!(
        "{call} HTTP/1.0\r\nHost: 127.0.0.1:{port}\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut response = String::new();
    let exchange = async {
        let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await?;
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_string(&mut response).await
    };
    timeout(PATIENCE, exchange).await.expect(call).map_err(|error| error.to_string())?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.split(' ').nth(1).is_some_and(|code| code.starts_with('2')) => {
            Ok(serde_json::from_str(body).unwrap_or_default())
        }
        _ => Err(response),
    }
}

/// Repeats a call until it succeeds, because applications refuse calls while they elect a leader.
async fn accepted(port: u16, call: &str, body: &Value) -> Value {
    let answer = std::cell::Cell::new(Value::Null);
    until(call, async || rest(port, call, body).await.map(|value| answer.set(value))).await;
    answer.into_inner()
}
