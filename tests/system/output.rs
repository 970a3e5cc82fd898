//! Commands whose standard output is a terminal, or a pipe that nobody reads.

use crate::cluster::good;
use std::io::Write as _;
use std::process::{Command, Stdio};
use weir_harness::{Cluster, PATIENCE, Spawned, program};

/// Runs a command whose output is closed, and whose input stays open after one line. Returns the
/// exit code and standard error.
pub(crate) fn with_closed_output(cluster: &Cluster, args: &[&str]) -> (i32, String) {
    let (input, mut lines) = std::io::pipe().unwrap();
    lines.write_all(b"first\n").unwrap();
    let (_, output) = std::io::pipe().unwrap();

    let mut weir = cluster.weir();
    weir.args(args).stdin(input).stdout(output).stderr(Stdio::piped());
    let ended = Spawned::new(&mut weir).output_within(PATIENCE);
    (ended.status.code().unwrap(), String::from_utf8(ended.stderr).unwrap())
}

#[test]
fn publish_fails_if_a_closed_output_leaves_input_unpublished() {
    let cluster = Cluster::start(1);
    good(&cluster, &["topic", "create", "t"], "");

    for delay in [&[][..], &["--delay", "1h"]] {
        let publish = [&["publish", "t", "-o", "json"], delay].concat();
        let (code, error) = with_closed_output(&cluster, &publish);
        assert_eq!(code, 1, "{error}");
        assert!(error.contains("FAILED") && error.contains("before the end of"), "{error}");

        let complete = with_closed_output(&cluster, &[&publish[..], &["value"]].concat());
        assert_eq!(complete, (141, String::new()));
    }
}

#[test]
fn apply_finishes_and_reports_its_errors_if_its_output_is_closed() {
    let cluster = Cluster::start(1);
    let file = cluster.data.path().join("topics.yaml");
    let apply = |topics: [(&str, u32); 2]| {
        let manifests = topics.map(|(name, partitions)| {
            format!(
                "apiVersion: weir.dev/v1alpha1\nkind: Topic\nmetadata: {{name: {name}}}\n\
                 spec: {{partitions: {partitions}, replicas: 1}}\n"
            )
        });
        std::fs::write(&file, manifests.join("---\n")).unwrap();
        with_closed_output(&cluster, &["apply", "-f", file.to_str().unwrap()])
    };

    assert_eq!(apply([("a", 2), ("b", 2)]).0, 141);
    good(&cluster, &["topic", "describe", "b"], "");

    let (code, error) = apply([("a", 2), ("b", 1)]);
    assert_eq!(code, 1, "{error}");
    assert!(error.contains("topic default/b"), "{error}");
}

#[test]
fn groups_are_listed_in_one_table_on_a_terminal() {
    let cluster = Cluster::start(1);
    good(&cluster, &["topic", "create", "t"], "");
    for group in ["a", "b"] {
        good(&cluster, &["group", "reset", group, "--topic", "t", "--to", "earliest"], "");
    }

    let mut terminal = Command::new("script");
    terminal.args(["--quiet", "--return", "--command", r#""$WEIR" group list"#, "/dev/null"]);
    terminal.env("WEIR", program()).env("WEIR_SERVER", &cluster.servers);
    terminal.stdin(Stdio::piped()).stdout(Stdio::piped());
    let screen = Spawned::new(&mut terminal).output_within(PATIENCE).stdout;

    let screen = String::from_utf8(screen).unwrap();
    let names = Vec::from_iter(screen.lines().filter_map(|line| line.split(' ').next()));
    assert_eq!(names, ["NAME", "default/a", "default/b"], "{screen}");
}
