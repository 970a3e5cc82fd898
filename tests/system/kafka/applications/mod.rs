//! Applications that keep their own state in Kafka, run unchanged against Weir and Kafka.
//! "Kafka's applications" in tests/clients/README.md describes their programs.

mod connect;
mod flink;
mod mirror;
mod registry;
mod streams;

use super::system::{System, is_against_kafka};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::time::timeout;
use weir_harness::{PATIENCE, eventually};

/// Returns the program that starts the applications of Apache Kafka.
fn java() -> PathBuf {
    crate::clients::built("kafka-applications-java")
}

/// A running program. Dropping it kills the process.
struct Application {
    child: Child,
}

impl Application {
    /// Its standard error is kept after the test.
    fn start(name: &str, command: &mut Command) -> Self {
        let run = if is_against_kafka() { "kafka" } else { "weir" };
        let log = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{run}-{name}.log"));
        println!("{name} logs to {}", log.display());
        std::fs::create_dir_all(log.parent().unwrap()).unwrap();
        command.stdin(Stdio::piped()).stderr(std::fs::File::create(&log).unwrap());
        Self { child: command.kill_on_drop(true).spawn().unwrap() }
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
    eventually(call, async || rest(port, call, body).await).await
}
