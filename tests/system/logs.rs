//! The default log explains a failover, and why a client was disconnected.

use crate::cluster::{in_sync, launch, leader, make_topic, preferred_replicas_lead};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use tempfile::NamedTempFile;
use weir_harness::{Builder, Cluster, PATIENCE, Signal, eventually_blocking};

const STOMP_CONNECT: &str = "CONNECT\naccept-version:1.2\n\n\0";

/// The standard error of all brokers of a cluster.
struct Log(NamedTempFile);

impl Log {
    /// Also returns a cluster that writes this log at the default level, which the harness changes.
    fn new() -> (Self, Builder) {
        let file = NamedTempFile::new().unwrap();
        let builder = Cluster::builder().env("WEIR_LOG", "info").log(&file);
        (Self(file), builder)
    }

    fn lines_with(&self, parts: &[&str]) -> Vec<String> {
        let text = std::fs::read_to_string(&self.0).unwrap();
        let lines = text.lines().filter(|line| parts.iter().all(|part| line.contains(part)));
        lines.map(str::to_owned).collect()
    }

    fn wait_for(&self, parts: &[&str]) -> String {
        eventually_blocking(&format!("a line has {parts:?}"), || {
            self.lines_with(parts).pop().ok_or_else(|| self.lines_with(&[]))
        })
    }
}

/// Sends a signal to the leader of a partition, and waits until the log names its successor and
/// `cause`. Also returns the name of the old leader.
async fn replace_leader(signal: Signal, cause: &str) -> (Log, Cluster, String) {
    let (log, builder) = Log::new();
    let (cluster, client) = launch(builder.brokers(3).arg("--no-restart"));
    make_topic(&client, "t", 1, 3).await;
    in_sync(&client, "t", 3).await;
    preferred_replicas_lead(&client, Some("t")).await;
    let (_, old) = leader(&client, "t").await;

    cluster.signal(&old, signal);

    let takeover = format!(" took over leadership from {old}, {cause}");
    let line = log.wait_for(&[&takeover, "default/t/0 (term "]);
    let mut others = ["weir-0", "weir-1", "weir-2"].into_iter().filter(|name| *name != old);
    assert!(others.any(|name| line.contains(&format!("{name}{takeover}"))), "{line}");
    (log, cluster, old)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_names_a_killed_leader_its_successor_and_the_cause() {
    // On a busy machine, the election timeout may pass before the killed process has closed its
    // sockets, so either kind of failure is right.
    let (log, _cluster, old) = replace_leader(Signal::KILL, "whose").await;

    log.wait_for(&[&format!("lost its connection from {old}")]);
    log.wait_for(&["WARN", &format!("{old} is not responding")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_follows_a_frozen_leader_until_it_leads_again() {
    let (log, cluster, old) = replace_leader(Signal::STOP, "whose heartbeats stopped").await;
    log.wait_for(&[&format!("{old} is not responding")]);

    cluster.signal(&old, Signal::CONT);

    log.wait_for(&["WARN", &format!("{old} stalled for ")]);
    log.wait_for(&[&format!("{old} is available again")]);
    log.wait_for(&[&format!("{old} lost leadership"), "default/t/0"]);
    log.wait_for(&[&format!("handed leadership to {old}: the preferred leader has caught up")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_tells_a_planned_stop_from_a_failure() {
    let (log, _cluster, old) = replace_leader(Signal::TERM, "which handed it over").await;

    log.wait_for(&["INFO", &format!("{old} handed leadership to weir-"), "is stopping"]);
    log.wait_for(&[&format!("serving name={old} version=")]);
    log.wait_for(&["stopped broker="]);
}

/// Starts a broker. Also returns its protocols with their ports, STOMP last.
fn serve_all_protocols() -> (Log, Cluster, [(&'static str, u16); 6]) {
    let (log, builder) = Log::new();
    let first = builder.port;
    let [http, kafka, amqp, zmtp, stomp] = [3, 4, 5, 6, 7].map(|offset| first + offset);
    let flags = [format!("--amqp={amqp}"), format!("--zmtp=t={zmtp}"), format!("--stomp={stomp}")];
    let cluster = builder.http().kafka().args(flags).start();

    let ports = [
        ("grpc", first),
        ("http", http),
        ("kafka", kafka),
        ("amqp", amqp),
        ("zmtp", zmtp),
        ("stomp", stomp),
    ];
    (log, cluster, ports)
}

fn send(port: u16, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(text.as_bytes()).unwrap();
    stream
}

/// Waits until the broker has closed its side, too. It may do so with a reset.
fn close(mut stream: TcpStream) {
    let _ = stream.shutdown(Shutdown::Write);
    let _ = stream.read_to_end(&mut Vec::new());
}

#[test]
fn every_protocol_logs_the_client_that_it_disconnects_but_not_its_bytes() {
    let (log, _cluster, ports) = serve_all_protocols();
    let garbage = format!("({})\n\n\0", "secret".repeat(20));

    for (protocol, port) in ports {
        let _stream = send(port, &garbage);
        let span = format!("connection{{protocol={protocol} ");
        log.wait_for(&["WARN", &span, "address=127.0.0.1", "connection closed: "]);
    }

    log.wait_for(&["protocol=kafka", "invalid length of a frame: 678651235 bytes"]);
    assert_eq!(log.lines_with(&["secretsecret"]), [""; 0]);
}

#[test]
fn lost_clients_are_logged_but_probes_and_orderly_closes_are_not() {
    let (log, _cluster, ports) = serve_all_protocols();
    let [.., (_, stomp)] = ports;
    for (_, port) in ports {
        close(send(port, ""));
    }
    close(send(stomp, &format!("{STOMP_CONNECT}DISCONNECT\n\n\0")));

    let _silent = send(stomp, "CONNECT\naccept-version:1.2\nheart-beat:1000,0\n\n\0");
    let line = log.wait_for(&["WARN", "principal=", "the client missed its heartbeats"]);
    assert_eq!(log.lines_with(&["connection closed"]), [line]);

    close(send(stomp, STOMP_CONNECT));
    log.wait_for(&["INFO", "protocol=stomp", "the client left without a close frame"]);
}

#[test]
fn every_protocol_logs_tls_at_a_plaintext_port() {
    let (log, _cluster, ports) = serve_all_protocols();

    for (protocol, port) in ports {
        close(send(port, "\x16\x03\x01\x02\0\x01\0\x01"));
        log.wait_for(&[&format!("protocol={protocol} "), "sent TLS to a plaintext port"]);
    }
}

#[test]
fn clients_at_one_address_are_told_apart_and_a_stop_counts_those_left_out() {
    let (log, builder) = Log::new();
    let stomp = builder.port + 7;
    let cluster = builder.arg(format!("--stomp={stomp}")).arg("--no-restart").start();

    for number in 0..8 {
        let connect = format!("CONNECT\nclient-id:app\"{number}\n\n\0");
        let stream = send(stomp, &format!("{connect}SEND\n\n\0"));
        if number < 5 {
            let port = format!("port={} ", stream.local_addr().unwrap().port());
            log.wait_for(&["WARN", &port, &format!(r#"client="app\"{number}""#)]);
        }
        close(stream);
    }
    cluster.signal("weir-0", Signal::TERM);

    let count = log.wait_for(&["left out similar lines", "stomp 127.0.0.1", "left_out=3"]);
    assert_eq!(log.lines_with(&["stomp", "left_out"]), [count]);
    assert_eq!(log.lines_with(&["protocol=stomp", "connection closed: "]).len(), 5);
}
