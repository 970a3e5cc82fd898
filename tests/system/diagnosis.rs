//! `cluster health`, `doctor` and `top` against brokers, and the kubectl plugin's `status` and
//! `support-bundle` against a script.

use crate::cluster::{good, run};
use serde_json::{Value, json};
use std::process::Command;
use weir_harness::{Cluster, Signal, eventually_blocking, free_address, program};

const MANIFESTS: &str = "
{apiVersion: weir.dev/v1alpha1, kind: Topic, metadata: {name: orders}, spec: {partitions: 3}}
---
{apiVersion: weir.dev/v1alpha1, kind: Subscription, metadata: {name: mail},
  spec: {topic: orders, start: earliest}}";

/// Returns the exit code and the JSON of a command.
fn ask(cluster: &Cluster, line: &str) -> (i32, Value) {
    let words = Vec::from_iter(line.split(' ').chain(["-o", "json"]));
    let (code, out, said) = run(cluster, &words, "");
    (code, serde_json::from_str(&out).unwrap_or_else(|_| panic!("weir {line}: {out}{said}")))
}

/// Returns the names of the checks with a result.
fn checks<'a>(report: &'a Value, result: &str) -> Vec<&'a str> {
    let all = report["checks"].as_array().unwrap().iter();
    all.filter(|c| c["result"] == result).map(|c| c["name"].as_str().unwrap()).collect()
}

#[test]
fn health_fails_while_a_broker_hangs_and_names_it_first() {
    let served = Cluster::start(3);
    good(&served, &["topic", "apply", "-f", "-"], MANIFESTS);
    let text = good(&served, &["cluster", "health", "--wait", "2m"], "");
    assert!(text.starts_with("healthy: 3 of 3 brokers answer, 1 topic, 1 subscription"), "{text}");
    served.signal("weir-2", Signal::STOP);
    let (code, health) = ask(&served, "cluster health");
    let first = &health["findings"][0];
    assert_eq!(
        (code, &first["reason"], &first["name"]),
        (1, &json!("BrokerDown"), &json!("weir-2"))
    );
    let (code, report) = ask(&served, "doctor");
    assert_eq!((code, checks(&report, "failed")), (1, vec!["address"]), "{report}");
    served.signal("weir-2", Signal::CONT);
    good(&served, &["cluster", "health", "--wait", "2m"], "");
}

#[test]
fn top_measures_rates_and_a_backlog_without_consumers_is_explained() {
    let served = Cluster::start(1);
    good(&served, &["topic", "apply", "-f", "-"], MANIFESTS);
    good(&served, &["publish", "orders"], "a\nb\n");
    let lines = good(&served, &["top", "--samples=2", "--interval=500ms", "-o", "json"], "");
    assert_eq!(lines.lines().count(), 2);
    let sample: Value = serde_json::from_str(lines.lines().next().unwrap()).unwrap();
    assert_eq!(sample["topics"][0]["messagesPerSecond"], 0.0);
    assert_eq!(sample["subscriptions"][0]["backlog"], 2);
    std::thread::scope(|scope| {
        let top = scope.spawn(|| ask(&served, "top").1);
        while !top.is_finished() {
            good(&served, &["publish", "orders"], "c\n");
        }
        assert!(top.join().unwrap()["topics"][0]["messagesPerSecond"].as_f64().unwrap() > 0.0);
    });
    let code = eventually_blocking("the backlog counts as a lag", || {
        let (code, health) = ask(&served, "cluster health");
        (health["findings"][0]["reason"] == "NoConsumers").then_some(code)
    });
    assert_eq!(code, 0, "the cluster itself is healthy");
    let text = good(&served, &["top", "--interval=500ms"], "");
    assert!(
        text.contains("no consumer is connected") && text.contains("\ndefault/orders"),
        "{text}"
    );
}

#[test]
fn a_failing_endpoint_and_a_pause_are_named_as_causes() {
    let served = Cluster::start(1);
    let push = format!("start: earliest, push: {{endpoint: 'http://{}/'}}", free_address());
    good(&served, &["topic", "apply", "-f", "-"], MANIFESTS.replace("start: earliest", &push));
    good(&served, &["publish", "orders"], "a\n");
    let is_named = |reason: &str| {
        eventually_blocking(reason, || {
            let (_, health) = ask(&served, "cluster health");
            if health["findings"][0]["reason"] == reason { Ok(()) } else { Err(health) }
        })
    };
    is_named("PushFails");
    good(&served, &["subscription", "pause", "mail"], "");
    is_named("Paused");
}

#[test]
fn doctor_names_the_step_that_fails() {
    let served = Cluster::builder().secure().start();
    let (code, report) = ask(&served, "doctor");
    let all = ["context", "connection", "tls", "credentials", "address", "clock", "version"];
    assert_eq!((code, checks(&report, "ok")), (0, all.to_vec()), "{report}");
    assert!(report.to_string().contains("is valid until"), "{report}");
    let file = |name: &str, text: &str| {
        std::fs::write(served.data.path().join(name), text).unwrap();
        served.data.path().join(name).display().to_string()
    };
    let hour = std::time::Duration::from_secs(3_600);
    let other = weir_tls::Identity::authority("other", weir_proto::now_ms(), hour).unwrap();
    for (flag, step, words) in [
        (format!("--ca-file={}.absent", file("x", "")), "context", "x.absent"),
        (format!("--server={}", free_address()), "connection", "start the broker"),
        (format!("--ca-file={}", file("other.crt", &other.chain)), "tls", "unknown CA"),
        (format!("--token-file={}", file("wrong", "wrong")), "credentials", "audience"),
    ] {
        let (code, report) = ask(&served, &format!("doctor {flag}"));
        assert_eq!((code, checks(&report, "failed")), (1, vec![step]), "{report}");
        assert!(report.to_string().contains(words), "{report}");
    }
}

/// Answers like kubectl for a cluster without an operator, whose nodes the user may not read.
const KUBECTL: &str = r#"#!/bin/sh
echo "$*" >> calls
case "$*" in
  "get streamclusters.weir.dev/default "*) cat cluster ;;
  "get streamclusters.weir.dev -A"*) cat cluster ;;
  "get pods -n weir"*) cat pod ;;
  "get topics"*) cat subscription ;;
  "get nodes"*) echo "nodes is forbidden" >&2; exit 1 ;;
  logs*) cat log ;;
  port-forward*) echo "error copying from local connection: broken pipe" >&2
    echo "Forwarding from $METRICS -> 9464"; exec sleep 600 ;;
esac"#;

const LOG: &str = r#"started
value HIDDEN-of-env, authorization: Bearer HIDDEN-bearer, eyJHIDDEN.eyJHIDDEN.HIDDEN
password=HIDDEN {"token":"a HIDDEN"} url=http://u:HIDDEN@host?key=HIDDEN
-----BEGIN PRIVATE KEY-----
HIDDEN
-----END PRIVATE KEY-----
ended"#;

#[test]
fn the_plugin_works_without_an_operator_and_its_bundle_has_no_secret() {
    let served = Cluster::start(1);
    let folder = tempfile::tempdir().unwrap();
    let metadata = |name: &str| {
        json!({"name": name, "namespace": "weir", "annotations": {"note": "HIDDEN",
            "kubectl.kubernetes.io/last-applied-configuration": "HIDDEN"}})
    };
    let spec = json!({"nodeName": "n", "containers": [
        {"name": "broker", "args": ["--kept"], "env": [{"name": "A", "value": "HIDDEN-of-env"}]},
        {"name": "agent", "args": ["HIDDEN"], "env": [{"name": "B", "value": "HIDDEN"}]}]});
    let cluster = json!({"metadata": metadata("default"),
        "spec": {"brokers": 1, "template": {"spec": spec}}});
    let mut pod = json!({"metadata": metadata("default-broker-0"), "spec": spec, "status": {
        "containerStatuses": [{"name": "broker", "restartCount": 1, "state": {"running": {}}}]}});
    pod["metadata"]["deletionTimestamp"] = json!("2020-01-01T00:00:00Z");
    let subscription = json!({"kind": "Subscription", "metadata": metadata("mail"),
        "spec": {"push": {"endpoint": "https://u:HIDDEN@hooks.example/HIDDEN?key=HIDDEN"}}});
    for (name, text) in [
        ("cluster", cluster.to_string()),
        ("pod", json!({"items": [pod]}).to_string()),
        ("subscription", subscription.to_string()),
        ("log", LOG.to_owned()),
    ] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let shell = |line: &str| {
        let mut shell = Command::new("sh");
        shell.current_dir(&folder).args(["-c", &format!("PATH=$PWD:$PATH; exec 2>&1; {line}")]);
        shell.env("SCRIPT", KUBECTL).env("WEIR", program());
        let output = shell.env("METRICS", &served.addresses("metrics")[0]).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
    };
    shell(r#"printf %s "$SCRIPT" > kubectl; chmod +x kubectl; ln -s "$WEIR" kubectl-weir"#);

    let (code, page) = shell("kubectl-weir status");
    let lines = Vec::from_iter(page.lines());
    assert_eq!((code, lines[0]), (1, "StreamCluster weir/default needs attention"));
    assert!(lines[1].contains("OperatorGone") && lines[1].contains("stale"), "{page}");
    assert!(lines[2].contains("pod default-broker-0 is stuck in Terminating"), "{page}");
    assert!(page.contains("cannot read nodes: nodes is forbidden"), "{page}");
    let (code, said) = shell("kubectl-weir status --cluster a/b");
    assert!(code == 1 && said.contains("set --cluster to one of [weir/default]"), "{said}");

    let (code, said) = shell("kubectl-weir support-bundle --file b.tar.gz");
    assert!(code == 0 && said.ends_with("b.tar.gz\n") && !said.contains("broken pipe"), "{said}");
    let (_, content) = shell("tar -tzf b.tar.gz; tar -xzOf b.tar.gz");
    let kept =
        ["previous.log", "started\n", "\nended", "--kept", "hooks.example", "\nweir_disk_full"];
    for part in kept.into_iter().chain(["missing.txt", "OperatorGone"]) {
        assert!(content.contains(part), "{part} is missing");
    }
    assert_eq!(Vec::from_iter(content.lines().filter(|line| line.contains("HIDDEN"))), [""; 0]);
    assert_eq!(shell("grep -ciE 'secret|configmap' calls").1, "0\n");
    assert!(shell("kubectl-weir support-bundle --file b.tar.gz").1.contains("exists"));
}
