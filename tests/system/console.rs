//! How the console is started. `tests/console` tests its pages in a browser.

use crate::cluster::{self, run};
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use weir_harness::{Cluster, Spawned, console_page, eventually_blocking, program};
use weir_proto::v1;

/// Starts a command, and returns the address that it prints first.
fn started(command: &mut Command) -> (Spawned, String) {
    let mut console = Spawned::new(command.stdout(Stdio::piped()));
    let mut line = String::new();
    BufReader::new(console.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let url = line.trim().strip_prefix("console (read-only): ").expect(&line).to_owned();
    (console, url)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_console_shows_what_its_credentials_may_see() {
    let secure = Cluster::builder().secure().start();
    let admin = cluster::administrator(&secure);
    cluster::make_topic(&admin, "own", 1, 1).await;
    cluster::make_topic(&admin, "bank/secret", 1, 1).await;
    let of_serve = &std::fs::read_to_string(secure.file("console_url_file")).unwrap();
    let (_, token) = of_serve.split_once("?token=").unwrap();
    assert!(!secure.printed.to_string().contains(token), "the output may end up in a log");
    assert!(console_page(of_serve, "/messages?topic=bank/secret").starts_with("HTTP/1.0 200"));
    let mut weir = secure.weir();
    let (mut console, url) =
        started(weir.arg("console").env("WEIR_TOKEN_FILE", secure.file("token_file")));
    let topics = console_page(&url, "/topics");
    assert!(topics.contains("default%2Fown") && !topics.contains("secret"), "{topics}");
    assert!(console_page(&url, "/messages?topic=bank/secret").starts_with("HTTP/1.0 403"));
    let transactions = console_page(&url, "/transactions");
    assert!(transactions.contains("No transactions."), "{transactions}");
    for (name, topic) in [("events", "own"), ("bank/secret", "secret")] {
        let binding =
            v1::Binding { key: "<a>".into(), destination: topic.into(), ..Default::default() };
        let request = v1::ApplyExchangeRequest {
            name: name.into(),
            spec: Some(Default::default()),
            bindings: vec![binding],
            ..Default::default()
        };
        admin.exchange_admin().await.unwrap().apply_exchange(request).await.unwrap();
    }
    let exchanges = console_page(&url, "/exchanges");
    assert!(exchanges.contains("default%2Fevents") && !exchanges.contains("secret"), "{exchanges}");
    let events = console_page(&url, "/exchange?exchange=events");
    assert!(events.contains("topic=default%2Fown") && events.contains("&lt;a&gt;"), "{events}");
    assert!(console_page(&url, "/exchange?exchange=bank/secret").starts_with("HTTP/1.0 403"));
    assert!(console.terminate().status.success());
}

#[test]
fn a_console_that_cannot_start_says_why_and_serve_can_do_without() {
    let served = Cluster::builder().arg("--no-console").start();
    assert!(served.printed["console"].is_null());
    for (arguments, code, remedy) in [
        (["--listen", served.servers.as_str()], 1, "choose another address with --listen"),
        (["--console-token-file", "/dev/null"], 1, "a token has 16 to 256"),
        (["--allowed-host", "https://a.org"], 2, "without a scheme"),
    ] {
        let (ended, _, said) = run(&served, &[&["console"][..], &arguments].concat(), "");
        assert!(ended == code && said.contains(remedy), "{arguments:?}: {said}");
    }
}

/// Answers like kubectl. The first forwarding ends at once.
const KUBECTL: &str = r#"#!/bin/sh
case "$*" in
  "create token"*) cat "$TOKEN" ;;
  "get streamclusters"*) echo localhost:7420 ;;
  "get configmap"*) cat "$CA" ;;
  "get pods"*) echo 127.0.0.1 ;;
  "port-forward 127.0.0.1 :7420 "*) echo "Forwarding from $TO -> 7420" ;;
  "port-forward 127.0.0.1 ${TO#*:}:7420 "*) : > again; echo "Forwarding from $TO -> 7420"; exec sleep 600 ;;
esac"#;

#[tokio::test(flavor = "multi_thread")]
async fn the_kubectl_plugin_serves_the_console_and_renews_a_forwarding_that_ends() {
    let secure = Cluster::builder().secure().start();
    cluster::make_topic(&cluster::administrator(&secure), "own", 1, 1).await;
    let folder = tempfile::tempdir().unwrap();
    let line = r#"printf '%s\n' "$SCRIPT" > kubectl; chmod +x kubectl; ln -s "$WEIR" kubectl-weir
        PATH=$PWD:$PATH; exec kubectl-weir -n default console"#;
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).current_dir(&folder).env("WEIR", program()).env("SCRIPT", KUBECTL);
    shell.env("CA", secure.file("ca_file")).env("TOKEN", secure.file("token_file"));
    let (mut console, url) = started(shell.env("TO", &secure.servers));
    assert!(console_page(&url, "/topics").contains("default%2Fown"));
    eventually_blocking("the port is forwarded again", || folder.path().join("again").exists());
    assert!(console.terminate().status.success());
}
