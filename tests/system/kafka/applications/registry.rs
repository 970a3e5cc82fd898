//! The schema registry Karapace 3. It keeps its state in the compacted topic `_schemas`, and its
//! instances elect their primary in a consumer group.

use super::{Application, System, accepted};
use crate::kafka::probe;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tokio::process::Command;
use weir_harness::{Need, eventually_is, free_ports, requires};

fn instance(system: &System, port: u16) -> Application {
    let name = format!("registry-{}", port % 10);
    let config = json!({"karapace_registry": true, "bootstrap_uri": system.bootstrap, "port": port,
        "advertised_hostname": "127.0.0.1", "client_id": name, "replication_factor": 3,
        "log_level": "INFO"});
    let file = system.folder.path().join(&name);
    std::fs::write(&file, config.to_string()).unwrap();
    Application::start(&name, Command::new("karapace").arg(file))
}

/// Returns an Avro schema that differs for each number.
fn schema(number: usize) -> Value {
    json!({"type": "fixed", "name": format!("s{number}"), "size": 1})
}

/// Registers a schema under the subject `s<number>`, and returns its id.
async fn register(port: u16, number: usize) -> u64 {
    let body = json!({"schema": schema(number).to_string()});
    let answer = accepted(port, &format!("POST /subjects/s{number}/versions"), &body).await;
    answer["id"].as_u64().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Karapace 3: make schema-registry"]
async fn a_schema_registry_keeps_its_schemas_through_killed_leaders_and_compaction() {
    requires(Need::Program("karapace"));
    let (system, port, none) = (System::start().await, free_ports(), &Value::Null);
    let [primary, second] = [0, 1].map(|at| instance(&system, port + at));
    let mut ids = Vec::new();
    for number in 0..30 {
        let registered = register(port + number as u16 % 2, number);
        ids.push(match number % 10 {
            5 => tokio::join!(system.kill_leader("_schemas", 0), registered).1,
            _ => registered.await,
        });
    }
    primary.kill().await;
    ids.push(register(port + 1, 30).await);
    assert_eq!(BTreeSet::from_iter(&ids).len(), ids.len(), "an id was given twice: {ids:?}");
    accepted(port + 1, "DELETE /subjects/s0", none).await;
    accepted(port + 1, "DELETE /subjects/s0?permanent=true", none).await;
    for level in ["NONE", "FULL"] {
        accepted(port + 1, "PUT /config", &json!({"compatibility": level})).await;
    }

    probe(&["set", &system.bootstrap, "_schemas", "max.compaction.lag.ms=1000"]).await;
    if system.weir.is_none() {
        // Kafka compacts only closed segments, and closes one when it appends a record
        accepted(port + 1, "PUT /config", &json!({"compatibility": "FULL"})).await;
    }
    system.await_compaction("_schemas").await;
    second.kill().await;

    let (_new, port) = (instance(&system, port + 2), port + 2);
    let get = async |path: &str| accepted(port, &format!("GET {path}"), none).await;
    eventually_is("the last record is read", json!("FULL"), async || {
        get("/config").await["compatibilityLevel"].take()
    })
    .await;
    assert_eq!(get("/subjects?deleted=true").await.as_array().unwrap().len(), ids.len() - 1);
    for (number, id) in ids.iter().enumerate().skip(1) {
        let found = get(&format!("/subjects/s{number}/versions/latest")).await;
        let stored: Value = serde_json::from_str(found["schema"].as_str().unwrap()).unwrap();
        assert_eq!((found["id"].as_u64(), stored), (Some(*id), schema(number)));
    }
    assert!(!ids.contains(&register(port, 31).await));
}
