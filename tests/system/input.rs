//! What the command line makes of users' input: it acts as meant or says why not, and it never
//! passes control characters to a terminal.

use weir_harness::Cluster;

struct Ran {
    code: Option<i32>,
    out: String,
    err: String,
}

fn run(cluster: &Cluster, line: &str, input: &str) -> Ran {
    let (code, out, err) = crate::cluster::run(cluster, &Vec::from_iter(line.split(' ')), input);
    Ran { code: Some(code), out, err }
}

fn apply(cluster: &Cluster, kind: &str, spec: &str) -> Ran {
    let head = "apiVersion: weir.dev/v1alpha1\nmetadata: {name: a}";
    run(cluster, "topic apply -f -", &format!("{head}\nkind: {kind}\nspec: {{{spec}}}\n"))
}

fn with_topic() -> Cluster {
    let cluster = Cluster::start(1);
    assert_eq!(apply(&cluster, "Topic", "replicas: 1").out, "topic default/a created\n");
    cluster
}

#[test]
fn apply_says_what_it_changed_and_what_has_no_effect() {
    let cluster = with_topic();
    assert_eq!(apply(&cluster, "Topic", "").out, "topic default/a unchanged\n");
    assert_eq!(apply(&cluster, "Topic", "partitions: 2").out, "topic default/a changed\n");
    for (spec, result, note) in [
        ("topic: a", "created", ""),
        ("topic: a, ackDeadline: 0.5 min", "unchanged", ""),
        ("topic: a, messageTtl: 45days", "changed", "message-ttl: default -> 45d"),
        ("topic: a, start: earliest", "changed", "weir subscription seek"),
        ("topic: a, start: earliest", "unchanged", ""),
        (
            "topic: a, start: earliest, rate: {burst: 5}",
            "changed",
            "spec.rate.burst: has no effect",
        ),
    ] {
        let Ran { out, err, .. } = apply(&cluster, "Subscription", spec);
        assert_eq!(out, format!("subscription default/a {result}\n"), "{spec}: {err}");
        assert!(err.contains(note) && err.is_empty() == note.is_empty(), "{spec}: {err}");
    }
}

#[test]
fn a_filter_is_refused_for_its_types_and_its_failures_are_shown() {
    let cluster = with_topic();
    let refused = apply(&cluster, "Subscription", "topic: a, filter: headers.n > 1");
    assert!(refused.code == Some(1) && refused.err.contains("int(…)"), "{}", refused.err);
    apply(&cluster, "Subscription", "topic: a, filter: int(headers.n) > 1");
    run(&cluster, "publish a --header n=many", "skipped\n");
    run(&cluster, "publish a --header n=2", "wanted\n");
    assert_eq!(run(&cluster, "consume --subscription a --max 1 -o raw", "").out, "wanted\n");
    let described = run(&cluster, "subscription describe a", "").out;
    assert!(described.contains("1 message skipped because the filter failed"), "{described}");
}

#[test]
fn a_time_in_seconds_is_not_taken_for_an_offset() {
    let cluster = with_topic();
    apply(&cluster, "Subscription", "topic: a, mode: group");
    run(&cluster, "publish a", "m\n");
    for command in [
        "group reset g --topic a --to",
        "subscription seek a --to",
        "consume --topic a --until-end --from",
    ] {
        let Ran { code, err, .. } = run(&cluster, &format!("{command} 1700000000"), "");
        assert!(code == Some(1) && err.contains("2023-11-14T22:13:20Z"), "{command}: {err}");
        let Ran { code, err, .. } = run(&cluster, &format!("{command} 2"), "");
        assert!(code == Some(0) && err.contains("beyond the end"), "{command}: {err}");
    }
    let line = "consume --topic a --until-end --from 2023-11-15T03:43:20+05:30 -o raw";
    assert_eq!(run(&cluster, line, "").out, "m\n");
}

#[test]
fn control_characters_are_escaped_in_all_output_that_is_not_raw() {
    let cluster = with_topic();
    let text = "\u{1b}[2J\u{9b}\r\u{202e}";
    apply(&cluster, "Subscription", r#"topic: a, routingKeys: ["\e[2J\x9b"]"#);
    run(&cluster, &format!("publish a --key {text}"), text);
    for line in [
        "subscription describe a",
        "subscription describe a -o json",
        "consume --topic a --until-end",
        "consume --topic a --until-end -o json",
        &format!("topic apply -f {text}"),
        &format!("topic apply -f {text} -o json"),
        &format!("consume --topic a --max {text}"),
    ] {
        let Ran { out, err, .. } = run(&cluster, line, "");
        let all = out + &err;
        assert!(!all.contains(['\u{1b}', '\u{9b}', '\r', '\u{202e}']), "{line:?}: {all:?}");
        assert!(all.contains("\\u009b"), "{line:?}: {all:?}");
    }
    let json = run(&cluster, "consume --topic a --until-end -o json", "").out;
    assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap()["value"], text);
    assert_eq!(run(&cluster, "consume --topic a --until-end -o raw", "").out, format!("{text}\n"));
}
