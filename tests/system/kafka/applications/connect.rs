//! Kafka Connect in distributed mode copies a file to a topic, and that topic to another file.

use super::{Application, System, accepted, java, rest};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::Write as _;
use std::ops::Range;
use std::path::Path;
use tokio::process::Command;
use weir_harness::{eventually, eventually_is, free_ports};

/// Apart from the names, these only shorten the waits for failures, commits and compaction.
const WORKER: &str = "group.id=connect
config.storage.topic=connect-configs
offset.storage.topic=connect-offsets
status.storage.topic=connect-status
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
plugin.discovery=service_load
session.timeout.ms=10000
consumer.session.timeout.ms=10000
scheduled.rebalance.max.delay.ms=0
offset.flush.interval.ms=500
config.storage.max.compaction.lag.ms=1000
offset.storage.max.compaction.lag.ms=1000
status.storage.max.compaction.lag.ms=1000";

fn worker(java: &Path, system: &System, port: u16) -> Application {
    let name = format!("connect-{}", port % 10);
    let (file, servers) = (system.folder.path().join(&name), &system.bootstrap);
    let own = format!("bootstrap.servers={servers}\nlisteners=http://127.0.0.1:{port}");
    std::fs::write(&file, format!("{WORKER}\n{own}")).unwrap();
    Application::start(&name, Command::new(java).arg("connect").arg(file))
}

/// Appends numbers to the file `in`. Waits until `out` has all, and both connectors have committed.
async fn copy(system: &System, folder: &Path, port: u16, numbers: Range<usize>) {
    let lines: String = numbers.clone().map(|number| format!("{number}\n")).collect();
    let mut file = std::fs::File::options().append(true).open(folder.join("in")).unwrap();
    file.write_all(lines.as_bytes()).unwrap();
    eventually_is("all lines are copied", numbers.end, async || {
        let out = std::fs::read_to_string(folder.join("out")).unwrap_or_default();
        out.lines().collect::<BTreeSet<_>>().len()
    })
    .await;
    let committed = async |connector: &str, field: &str| {
        let call = format!("GET /connectors/{connector}/offsets");
        accepted(port, &call, &Value::Null).await["offsets"][0]["offset"][field].as_u64()
    };
    let bytes = Some(file.metadata().unwrap().len());
    eventually_is("the source commits", bytes, async || committed("source", "position").await)
        .await;
    eventually_is("the sink commits", true, async || {
        committed("sink", "kafka_offset").await == Some(system.read("copied").await.len() as u64)
    })
    .await;
}

/// Returns how often the first line occurs in the topic and in the file `out`.
async fn copies_of_first_line(system: &System, folder: &Path) -> (usize, usize) {
    let (records, out) = (system.read("copied").await, std::fs::read_to_string(folder.join("out")));
    let in_topic = records.iter().filter(|record| record.value == "0");
    (in_topic.count(), out.unwrap().lines().filter(|line| *line == "0").count())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java: make kafka-clients"]
async fn connect_keeps_connectors_and_offsets_through_compaction_and_restarts() {
    let java = java();
    let (system, folder) = (System::start().await, tempfile::tempdir().unwrap());
    let (folder, port) = (folder.path(), free_ports());
    system.create("copied", 1).await;
    std::fs::write(folder.join("in"), "").unwrap();
    let mut workers = Vec::from([0, 1, 2].map(|at| worker(&java, &system, port + at)));
    // The connector withholds the end of a file that exceeds one batch, so batches are large.
    let source = |batch: &str| {
        json!({"name": "source", "connector.class": "FileStreamSource", "topic": "copied",
            "file": folder.join("in"), "batch.size": batch})
    };
    let sink = |file: &str| {
        let file = folder.join(file);
        json!({"connector.class": "FileStreamSink", "topics": "copied", "file": file})
    };
    accepted(port, "PUT /connectors/source/config", &source("5000")).await;
    accepted(port + 1, "PUT /connectors/sink/config", &sink("out")).await;
    accepted(port + 2, "PUT /connectors/deleted/config", &sink("other")).await;
    copy(&system, folder, port, 0..1_000).await;
    accepted(port, "DELETE /connectors/deleted", &Value::Null).await;
    system.kill_leader("connect-configs", 0).await;
    accepted(port, "PUT /connectors/source/config", &source("6000")).await;
    copy(&system, folder, port, 1_000..2_000).await;

    let status = accepted(port, "GET /connectors/source/status", &Value::Null).await;
    let owner = status["tasks"][0]["worker_id"].as_str().unwrap().rsplit(':').next().unwrap();
    let owner = owner.parse::<u16>().unwrap() - port;
    workers.remove(owner.into()).kill().await;
    copy(&system, folder, port + (owner + 1) % 3, 2_000..3_000).await;

    for topic in ["connect-configs", "connect-offsets", "connect-status"] {
        system.await_compaction(topic).await;
    }
    futures::future::join_all(workers.into_iter().map(Application::kill)).await;
    let before = copies_of_first_line(&system, folder).await;
    let (system, port) = (system.kill_all().await, port + 3);
    let _worker = worker(&java, &system, port);
    copy(&system, folder, port, 3_000..4_000).await;
    assert_eq!(copies_of_first_line(&system, folder).await, before, "a connector began again");
    assert_eq!(accepted(port, "GET /connectors/source/config", &Value::Null).await, source("6000"));
    eventually("only the deleted connector is missing", async || {
        let names = rest(port, "GET /connectors", &Value::Null).await?;
        let is_right = names == json!(["sink", "source"]) || names == json!(["source", "sink"]);
        is_right.then_some(()).ok_or(names.to_string())
    })
    .await;
}
