//! Brokers that start at other addresses, without `--peers`, or without their folders.

use crate::cluster::*;
use crate::replicas::{files, halve};
use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;
use weir_harness::{Addresses, Spawned, eventually, is_ready, programs};

/// Three brokers that a test starts one by one.
struct Brokers {
    running: BTreeMap<usize, Spawned>,
    at: [Addresses; 3],
    folder: TempDir,
}

impl Brokers {
    fn new() -> Self {
        let at = [(); 3].map(|()| Addresses::free());
        Self { running: BTreeMap::new(), at, folder: tempfile::tempdir().unwrap() }
    }

    async fn formed() -> Self {
        let mut brokers = Self::new();
        (0..3).for_each(|broker| brokers.start(broker, &[0, 1, 2]));
        brokers.fill().await;
        brokers
    }

    /// The first broker has no peers, and the second one does not know the third.
    async fn grown() -> Self {
        let mut brokers = Self::new();
        brokers.start(0, &[]);
        for (added, peers) in [(1, &[0, 1][..]), (2, &[0, 1, 2])] {
            brokers.succeeds(&format!("cluster add b{added}")).await;
            brokers.start(added, peers);
        }
        brokers.fill().await;
        brokers
    }

    async fn fill(&self) {
        self.succeeds("topic create t --replicas 3 --partitions 1").await;
        self.succeeds("publish t kept").await;
        self.succeeds("cluster health").await;
    }

    fn volume(&self, broker: usize) -> PathBuf {
        self.folder.path().join(broker.to_string())
    }

    fn command(&self, broker: usize, peers: &[usize]) -> Command {
        let mut command = Command::new(programs().join("weir-broker"));
        command
            .arg(format!("--name=b{broker}"))
            .args(self.at[broker].arguments(&self.volume(broker)));
        let peers =
            Vec::from_iter(peers.iter().map(|peer| format!("b{peer}={}", self.at[*peer].peer)));
        if !peers.is_empty() {
            command.arg(format!("--peers={}", peers.join(",")));
        }
        command
    }

    fn start(&mut self, broker: usize, peers: &[usize]) {
        self.running.remove(&broker);
        self.running.insert(broker, Spawned::new(&mut self.command(broker, peers)));
    }

    fn run(&self, line: &str) -> (i32, String, String) {
        let servers = Vec::from_iter(self.running.keys().map(|at| self.at[*at].client.to_string()));
        let mut weir = Command::new(programs().join("weir"));
        run_command(weir.args(line.split(' ')).args(["--server", &servers.join(",")]), "")
    }

    async fn succeeds(&self, line: &str) -> String {
        eventually(line, async || match self.run(line) {
            (0, output, _) => Ok(output),
            failed => Err(failed),
        })
        .await
    }

    async fn has_finding(&self, reason: &str) {
        eventually(reason, async || {
            let (_, output, _) = self.run("cluster health -o json");
            if output.contains(reason) { Ok(()) } else { Err(output) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_all_volumes_at_other_addresses_never_call_the_original() {
    let mut brokers = Brokers::formed().await;
    for broker in 0..3 {
        // Its store then has the commits of all addresses.
        brokers.succeeds(&format!("topic create later-{broker} --replicas 3")).await;
    }
    brokers.running.clear();
    let originals = brokers.at.map(|at| TcpListener::bind(at.peer).unwrap());

    brokers.at = [(); 3].map(|()| Addresses::free());
    (0..3).for_each(|broker| brokers.start(broker, &[0, 1, 2]));
    brokers.succeeds("cluster health").await;
    assert!(brokers.succeeds("consume --topic t --until-end").await.contains("kept"));

    for original in originals {
        original.set_nonblocking(true).unwrap();
        assert_eq!(original.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_no_other_has_among_its_peers_returns_at_another_address() {
    let mut brokers = Brokers::grown().await;
    brokers.at[2] = Addresses::free();
    brokers.start(2, &[0, 1, 2]);

    eventually("it is ready", async || is_ready(brokers.at[2].metrics).await).await;
    brokers.succeeds("cluster health").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_peers_counts_as_rolled_back_after_an_accepted_loss() {
    let mut brokers = Brokers::grown().await;
    brokers.succeeds("topic create single --replicas 1 --partitions 3").await;
    // A stop writes a checkpoint with all members, and a start writes the log to tables.
    brokers.running.get_mut(&0).unwrap().terminate();
    brokers.start(0, &[]);
    brokers.succeeds("cluster health").await;
    brokers.succeeds("publish t last").await;
    brokers.running.remove(&0);
    let log = files(&brokers.volume(0).join("db"), "log").pop().unwrap();
    halve(&log);

    let (_, _, error) = run_command(&mut brokers.command(0, &[]), "");
    let write = error.split(' ').skip_while(|word| *word != "--accept-loss").nth(1).expect(&error);
    let accepting = Spawned::new(brokers.command(0, &[]).args(["--accept-loss", write]));
    brokers.running.insert(0, accepting);
    brokers.has_finding("VolumeRolledBack").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_whose_folder_is_emptied_reports_a_damaged_store() {
    let brokers = Brokers::formed().await;
    brokers.succeeds("topic create single --replicas 1 --partitions 3").await;
    fs::remove_dir_all(brokers.volume(0).join("db")).unwrap();
    brokers.has_finding("StoreDamaged").await;
}
