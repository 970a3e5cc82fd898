//! Every line of a server with `--log-format json` is a JSON object.

use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Command, Stdio};
use weir_stderr::log::{Flags, Format};
use weir_stderr::output;

/// Environment variable that makes [`server`] run, in a child process of the test.
const SERVER: &str = "WEIR_TEST_SERVER";
const AUDIT: &str = r#"{"target":"audit","seq":1}"#;

/// Writes each kind of line, and then more than may wait for a reader.
#[test]
fn server() {
    if std::env::var_os(SERVER).is_none() {
        return;
    }
    Flags { log_format: Format::Json }.start(("info".into(), Some("it is wrong".into())));
    tracing::info_span!("reconciling", object = "a")
        .in_scope(|| tracing::info!(offset = 7, topic = "\"\n\x1b", "stored"));
    tracing::debug!("filtered");
    weir_stderr::line(AUDIT);
    output::note("{ not\nJSON");
    let _ = std::thread::spawn(|| panic!("injected\nfault")).join();
    output::error("the end");
    (0..4_000).for_each(|_| output::note("x".repeat(1_000)));
    println!("\nlogged");
    let _ = std::io::stdin().read(&mut [0]);
}

#[test]
fn events_notes_panics_errors_and_the_count_of_dropped_lines_are_json() {
    let mut server = Command::new(std::env::current_exe().unwrap());
    server.args(["--exact", "server", "--nocapture"]).env(SERVER, "").env("RUST_BACKTRACE", "0");
    server.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut server = server.spawn().unwrap();
    let mut said = BufReader::new(server.stdout.take().unwrap()).lines();
    assert!(said.any(|line| line.unwrap() == "logged"));
    let mut log = BufReader::new(server.stderr.take().unwrap()).lines().map(Result::unwrap);
    let entry = |line: String| {
        let mut entry: Value = serde_json::from_str(&line).expect(&line);
        let timestamp = entry.as_object_mut().unwrap().remove("timestamp").expect(&line);
        assert!(timestamp.as_str().unwrap().ends_with('Z'), "{line}");
        entry
    };
    let has = |entry: &Value, text: &str| entry["message"].as_str().unwrap().contains(text);

    let refusal = entry(log.next().unwrap());
    assert!(refusal["level"] == "WARN" && has(&refusal, "WEIR_LOG is ignored"), "{refusal}");
    let event = json!({"level": "INFO", "message": "stored", "offset": 7, "topic": "\"\n\x1b",
        "target": "json_log", "span": {"name": "reconciling", "object": "a"}});
    assert_eq!(entry(log.next().unwrap()), event);
    assert_eq!(log.next().unwrap(), AUDIT);
    assert_eq!(entry(log.next().unwrap()), json!({"level": "INFO", "message": "{ not\nJSON"}));
    let panic = entry(log.next().unwrap());
    assert!(panic["level"] == "ERROR" && has(&panic, "injected\nfault"), "{panic}");
    assert_eq!(entry(log.next().unwrap()), json!({"level": "ERROR", "message": "the end"}));
    let dropped = log.by_ref().map(entry).find(|entry| !has(entry, "xxx")).unwrap();
    assert!(dropped["level"] == "WARN" && has(&dropped, "lines were dropped"), "{dropped}");
    assert!(server.wait().unwrap().success());
}
