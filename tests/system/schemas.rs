//! Filters that read values, and the command line with schemas from files. `tests/console` has the
//! tests with a registry.

use crate::cluster;
use serde_json::{Value, json};
use std::process::Command;
use weir_harness::{Broker, Cluster, programs};

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../cli/schemas/tests/data");
const ORDERS: &str = "{\"id\": 1, \"total\": 99}\r\n\r\n{\"id\": 2, \"total\": 120.25}\n";
const CREATE_LARGE: &str = "subscription create large --topic orders --filter value.total>100";

fn run(cluster: &Cluster, line: &str, input: &str) -> (i32, String, String) {
    let words = Vec::from_iter(line.split(' ').map(|word| word.replace("$DATA", DATA)));
    cluster::run(cluster, &Vec::from_iter(words.iter().map(String::as_str)), input)
}

fn output(cluster: &Cluster, line: &str, input: &str) -> String {
    let (code, out, err) = run(cluster, line, input);
    assert_eq!(code, 0, "{line}: {err}");
    out
}

fn with_orders() -> Cluster {
    let cluster = Cluster::start(1);
    output(&cluster, "topic create orders", "");
    cluster
}

#[test]
fn a_subscription_and_the_command_line_select_the_same_values() {
    let cluster = with_orders();
    output(&cluster, CREATE_LARGE, "");
    let long = format!("{{\"pad\": \"{}\", \"total\": 101}}", "x".repeat(100_000));
    output(&cluster, "publish orders", &format!("{ORDERS}text\n{long}\n"));

    for line in ["--subscription large --max 2", "orders --until-end --filter value.total>100"] {
        assert_eq!(output(&cluster, &format!("consume {line} --format %o"), ""), "2\n4\n");
    }

    let (_, _, err) = run(&cluster, "consume orders --until-end --filter value.totl>100", "");
    assert!(err.contains("the filter failed, such as default/orders/0/0"), "{err}");
}

#[tokio::test]
async fn a_filter_that_reads_values_is_neither_stored_nor_restored_below_level_11() {
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup").display().to_string();
    let cluster = with_orders();
    output(&cluster, CREATE_LARGE, "");
    output(&cluster, &format!("backup {backup}"), "");

    let mut program = Command::new(programs().join("weir-broker"));
    program.arg("--feature-level-max=10");
    let older = Broker::start(program, &folder.path().join("data")).await;
    let at_older = |line: &str| run(&cluster, &format!("{line} --server {}", older.at.client), "");

    let (code, _, err) = at_older(&format!("restore {backup}"));
    assert!(code == 1 && err.contains("default/large reads `value`"), "{err}");

    assert_eq!(at_older("topic create orders").0, 0);
    let (code, _, err) = at_older(&format!("{CREATE_LARGE} -o json"));
    assert!(code == 1 && err.contains("FEATURE_NOT_ENABLED"), "{err}");
    assert_eq!(at_older("subscription create a --topic orders --filter has(headers.value)").0, 0);
}

#[test]
fn json_is_published_in_the_format_of_a_schema_and_filtered_by_its_fields() {
    let cluster = Cluster::start(1);
    for (topic, file) in [("avro", "order.avsc"), ("protobuf", "shop/order.proto#Order")] {
        let schema = format!("--schema $DATA/{file}");
        output(&cluster, &format!("topic create {topic}"), "");
        output(&cluster, &format!("subscription create {topic} --topic {topic}"), "");
        output(&cluster, &format!("publish {topic} {schema}"), ORDERS);

        for command in [
            format!("consume {topic} --last 1 --filter value.total<100&&size<20"),
            format!("subscription peek {topic} --max 1"),
            format!("consume --subscription {topic} --max 1"),
        ] {
            let line = output(&cluster, &format!("{command} {schema} -o json"), "");
            let message: Value = serde_json::from_str(&line).unwrap();
            assert_eq!(message["decodedValue"]["total"], json!(99.0), "{command}");
            assert!(message["valueBase64"].is_string(), "the stored bytes are kept: {line}");
        }
    }
}

#[test]
fn a_value_that_does_not_fit_its_schema_is_refused_or_shown_as_bytes() {
    let cluster = with_orders();
    let schema = "--schema orders=$DATA/order.avsc";
    let input = format!("{ORDERS}{{\"id\": 3}}\n{ORDERS}");
    let (code, _, err) = run(&cluster, &format!("publish orders {schema}"), &input);
    assert!(code == 1 && err.contains("line 4") && err.contains("`total` is missing"), "{err}");

    output(&cluster, "publish orders text", "");
    let line = format!("consume orders --until-end --format %v --filter value.id==2 {schema}");
    let (_, out, err) = run(&cluster, &line, "");
    assert_eq!(out, "{\"id\":2,\"total\":120.25,\"note\":null,\"state\":\"NEW\"}\n0x74657874\n");
    assert!(err.contains("cannot decode default/orders/0/2: it does not fit"), "{err}");
}

#[test]
fn a_key_that_does_not_decode_passes_only_filters_on_the_key_and_is_reported_once() {
    let cluster = with_orders();
    let folder = tempfile::tempdir().unwrap();
    let schema = folder.path().join("text.avsc");
    std::fs::write(&schema, r#""string""#).unwrap();
    let input = "\0\0\0\0\x02\x06ann:\0\0\0\0\x01\x04hi\n".repeat(2);
    output(&cluster, "publish orders --key-separator :", &input);

    let consume = format!("consume orders --until-end --format %v --schema {}", schema.display());
    let (_, out, err) = run(&cluster, &format!("{consume} --filter key=='ann'"), "");
    assert_eq!(out, "\"hi\"\n\"hi\"\n");
    assert_eq!(err.matches("cannot decode the key of default/orders/0/").count(), 1, "{err}");
    assert_eq!(output(&cluster, &format!("{consume} --filter has(headers.key)"), ""), "");
}

#[test]
fn the_example_of_the_manual_runs_as_printed() {
    let section = weir_harness::manual::section("guides/schemas.md", "With a file");
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("order.proto"), section.block("message Order")).unwrap();

    let cluster = Cluster::start(1);
    let mut shell = Command::new("/bin/sh");
    shell.args(["-ec", &section.block("weir publish")]).current_dir(&folder);
    let ran = shell.env("PATH", programs()).env("WEIR_SERVER", &cluster.servers).output().unwrap();
    assert!(ran.stdout.ends_with(b"{\"customer\":\"ann\",\"total\":120.5}\n"), "{ran:?}");
}
