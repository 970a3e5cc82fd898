//! `weir import rabbitmq`, with an export that RabbitMQ has written.

use crate::cluster::{good, run};
use serde_json::{Value, json};
use weir_amqp_client::Client;
use weir_harness::Cluster;

const EXPORT: &str = include_str!("../../cli/src/admin/import/tests/rabbitmq-4.2.5.json");
const IMPORT: [&str; 4] = ["import", "rabbitmq", "-", "--accept-differences"];
/// The exchanges, queues, bindings, policies and permissions of the export.
const ALL: [u64; 5] = [5, 7, 7, 4, 3];

/// Imports an export, and returns the numbers of the created objects.
fn created(cluster: &Cluster, export: &str, flags: &[&str]) -> [u64; 5] {
    let printed = good(cluster, &[&IMPORT[..], &["-o", "json"], flags].concat(), export);
    assert!(!printed.contains("other settings"), "{printed}");

    let result: Value = serde_json::from_str(&printed).unwrap();
    ["exchanges", "queues", "bindings", "policies", "permissions"]
        .map(|kind| result[kind]["created"].as_u64().unwrap())
}

#[tokio::test]
async fn an_import_is_checked_whole_can_be_repeated_and_lets_clients_redeclare() {
    let cluster = &Cluster::builder().arg("--amqp=0").start();
    let refuses = |arguments: &[&str], export: &str, expected: &str| {
        let (code, _, said) = run(cluster, arguments, export);
        assert!(code == 1 && said.contains(expected), "{said}");
        assert!(said.contains("nothing was imported"), "{said}");
    };

    refuses(&IMPORT[..3], EXPORT, "shovel default/move");
    refuses(&IMPORT, &EXPORT.replace("my_app", "weir_system"), "reserved");
    good(cluster, &["topic", "create", "taken"], "");
    refuses(&IMPORT, &EXPORT.replace("hello", "taken"), "queue default/taken");

    assert_eq!(created(cluster, EXPORT, &["--dry-run"]), ALL);
    assert_eq!(created(cluster, EXPORT, &[]), ALL);
    assert_eq!(created(cluster, EXPORT, &[]), [0; 5]);

    // `tasks` is a quorum queue only by the default of its virtual host.
    for (virtual_host, queue) in [("my_app", "tasks"), ("/prod", "billing.archive")] {
        let stream = tokio::net::TcpStream::connect(&cluster.addresses("amqp")[0]).await.unwrap();
        let mut client = Client::open(stream, "PLAIN", "\0a\0a", virtual_host).await.unwrap();
        client.declare(queue, &[]).await.unwrap();
        client.consume(queue, 1).await.unwrap();
    }
}

#[test]
fn an_import_adds_nothing_to_its_applied_manifests() {
    let cluster = &Cluster::start(1);
    let manifests = good(cluster, &[&IMPORT[..], &["-o", "yaml"]].concat(), EXPORT);
    good(cluster, &["apply", "--with-policies", "-f", "-"], manifests);

    assert_eq!(created(cluster, EXPORT, &[]), [0; 5]);
}

#[test]
fn an_import_that_needs_several_requests_is_complete() {
    let binding = |n: u32| {
        json!({"source": "x", "destination": "q", "destination_type": "queue",
            "routing_key": n.to_string()})
    };
    let export = json!({"exchanges": [{"name": "x", "type": "direct"}], "queues": [{"name": "q"}],
        "bindings": Vec::from_iter((0..600).map(binding))});

    let cluster = &Cluster::start(3);
    assert_eq!(created(cluster, &export.to_string(), &["--vhost=/"]), [1, 1, 600, 0, 0]);
    assert_eq!(created(cluster, &export.to_string(), &["--vhost=/"]), [0; 5]);
}

#[test]
fn an_import_that_exceeds_a_limit_only_as_a_whole_creates_nothing() {
    let queue = |n: u32| json!({"name": format!("q{n}")});
    let permission =
        |n: u32| json!({"user": format!("u{n}"), "configure": "", "write": ".*", "read": ""});
    let export = |queues, users| {
        json!({
            "vhosts": [{"name": "/"}],
            "policies": [{"name": "p", "pattern": "", "definition": {"max-length": 1}}],
            "queues": Vec::from_iter((0..queues).map(queue)),
            "permissions": Vec::from_iter((0..users).map(permission)),
        })
        .to_string()
    };

    let cluster = &Cluster::start(1);
    for (export, limit) in
        [(export(16_001, 0), "16000 replicas"), (export(1, 2_501), "2500 policies")]
    {
        let (code, _, said) = run(cluster, &IMPORT, export);
        assert!(
            code == 1 && said.contains("nothing was imported") && said.contains(limit),
            "{said}"
        );
    }
    assert_eq!(created(cluster, &export(1, 1), &[]), [0, 1, 0, 1, 1]);
}
