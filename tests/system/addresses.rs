//! Brokers that start at other addresses, without `--peers`, or without their folders.

use crate::cluster::*;
use crate::replicas::{files, halve};
use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;
use weir_client::Client;
use weir_harness::{Addresses, PATIENCE, Signal, Spawned, eventually, is_ready, programs};
use weir_store::keys::incarnations::IDENTITY;
use weir_store::rocks::RocksStore;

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

    async fn formed_by_two() -> Self {
        let mut brokers = Self::new();
        (0..2).for_each(|broker| brokers.start(broker, &[0, 1]));
        brokers.succeeds("topic create single --replicas 1").await;
        brokers.succeeds("cluster health").await;
        brokers
    }

    async fn add_third(&mut self) {
        self.succeeds("cluster add b2").await;
        self.start(2, &[0, 1, 2]);
        self.fill().await;
    }

    /// The first broker has no peers, and the second one does not know the third.
    async fn grown() -> Self {
        let mut brokers = Self::new();
        brokers.grow().await;
        brokers
    }

    async fn grow(&mut self) {
        self.start(0, &[]);
        for (added, peers) in [(1, &[0, 1][..]), (2, &[0, 1, 2])] {
            self.succeeds(&format!("cluster add b{added}")).await;
            self.start(added, peers);
        }
        self.fill().await;
    }

    fn kill_and_copy(&mut self, broker: usize) -> PathBuf {
        self.running.remove(&broker);
        let copy = self.folder.path().join(format!("copy-{broker}"));
        crate::archive_moves::copy(&self.volume(broker), &copy);
        copy
    }

    /// Returns the folder that has the former volume.
    fn kill_and_mount(&mut self, broker: usize, other: &Path) -> PathBuf {
        self.running.remove(&broker);
        let former = other.with_added_extension("replaced");
        fs::rename(self.volume(broker), &former).unwrap();
        fs::rename(other, self.volume(broker)).unwrap();
        former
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

    /// Returns the command of a broker whose settings have an archive in this folder, or none.
    fn archiving(&self, broker: usize, folder: Option<&Path>) -> Command {
        let mut file = serde_json::json!(weir_settings_file::Settings::open());
        file["listeners"][0]["port"] = self.at[broker].client.port().into();
        if let Some(folder) = folder {
            let url = format!("file://{}", folder.display());
            file["archive"] = serde_json::json!({"url": url, "interval": "1s"});
        }

        let settings = self.volume(broker).with_extension("yaml");
        fs::write(&settings, file.to_string()).unwrap();
        let mut command = self.command(broker, &[0, 1, 2]);
        command.arg("--settings").arg(settings);
        command
    }

    /// Starts a broker whose archive has the same URL wherever it is, like a mounted folder.
    fn start_with_store(&mut self, broker: usize, store: &str) {
        let mount = self.folder.path().join(store);
        fs::create_dir_all(mount.join("bucket")).unwrap();
        let mut command = self.archiving(broker, Some(Path::new("/proc/self/cwd/bucket")));
        command.current_dir(mount);
        self.start_logged(broker, command);
    }

    async fn archived() -> Self {
        let mut brokers = Self::new();
        (0..3).for_each(|broker| brokers.start_with_store(broker, "right"));
        brokers.succeeds("topic create t --replicas 3 --partitions 3").await;
        let third = brokers.folder.path().join("right/bucket").join(format!("points/{:020}", 3));
        eventually("there are points", async || fs::metadata(&third)).await;
        brokers
    }

    fn start(&mut self, broker: usize, peers: &[usize]) {
        self.running.remove(&broker);
        self.running.insert(broker, Spawned::new(&mut self.command(broker, peers)));
    }

    fn start_logged(&mut self, broker: usize, mut command: Command) {
        self.running.remove(&broker);
        let log = fs::File::create(self.volume(broker).with_extension("log")).unwrap();
        self.running.insert(broker, Spawned::new(command.env("WEIR_LOG", "info").stderr(log)));
    }

    fn accept_loss(&mut self, broker: usize, peers: &[usize], absent: &str) {
        let mut command = self.command(broker, peers);
        command.args(["--accept-data-loss=outage", "--absent-brokers", absent]);
        self.start_logged(broker, command);
    }

    async fn logs(&self, broker: usize, text: &str) {
        eventually(text, async || {
            let log = fs::read_to_string(self.volume(broker).with_extension("log")).unwrap();
            if log.contains(text) { Ok(()) } else { Err(log) }
        })
        .await;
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

    async fn id_of(&self, name: &str) -> Option<u64> {
        let status = self.succeeds("cluster status -o json").await;
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();
        let broker = status["brokers"].as_array().unwrap().iter().find(|at| at["name"] == name)?;
        Some(broker["id"].as_u64().unwrap())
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
async fn copies_of_a_majority_never_call_the_member_that_was_not_copied() {
    let mut brokers = Brokers::formed().await;
    brokers.succeeds("topic create later --replicas 3").await;
    brokers.running.clear();
    let original = TcpListener::bind(brokers.at[2].peer).unwrap();

    brokers.at = [(); 3].map(|()| Addresses::free());
    for _restart in 0..2 {
        (0..2).for_each(|broker| brokers.start(broker, &[0, 1]));
        brokers.succeeds("publish t copied").await;
        brokers.has_finding("has not announced an address").await;
    }
    original.set_nonblocking(true).unwrap();
    assert_eq!(original.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);

    // It was a move after all.
    brokers.start(2, &[0, 1, 2]);
    brokers.succeeds("cluster health").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_was_tried_beside_its_cluster_counts_as_rolled_back() {
    let mut live = Brokers::formed().await;
    live.running.clear();
    let mut copies = Brokers::new();
    for broker in 0..3 {
        fs::rename(live.kill_and_copy(broker), copies.volume(broker)).unwrap();
    }
    for _start in 0..2 {
        (0..3).for_each(|broker| copies.start(broker, &[0, 1, 2]));
        copies.succeeds("publish t tried").await;
        copies.succeeds("cluster health").await;
    }
    copies.running.clear();

    (0..3).for_each(|broker| live.start(broker, &[0, 1, 2]));
    live.succeeds("publish t later").await;
    live.succeeds("cluster health").await;
    live.kill_and_mount(2, &copies.volume(2));
    let (code, _, error) = run_command(&mut live.command(2, &[0, 1, 2]), "");
    assert!(code == 75 && error.contains("rolled back"), "{code}: {error}");

    live.running.clear();
    (0..3).for_each(|broker| live.start(broker, &[0, 1, 2]));
    live.succeeds("cluster health").await;
    let records = live.succeeds("consume --topic t --until-end").await;
    assert!(records.contains("later") && !records.contains("tried"), "{records}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_gives_its_clients_no_address_of_the_original() {
    let mut live = Brokers::formed().await;
    let mut copies = Brokers::new();
    fs::rename(live.kill_and_copy(0), copies.volume(0)).unwrap();
    live.start(0, &[0, 1, 2]);
    copies.start(0, &[0, 1, 2]);

    copies.has_finding("has not announced an address").await;
    assert_ne!(copies.run("topic delete t --yes").0, 0);
    assert!(live.succeeds("consume --topic t --until-end").await.contains("kept"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_process_on_a_copy_of_a_volume_is_refused_while_the_member_runs() {
    let mut live = Brokers::formed().await;
    let mut copies = Brokers::new();
    fs::rename(live.kill_and_copy(2), copies.volume(2)).unwrap();
    live.start(2, &[0, 1, 2]);
    live.succeeds("cluster health").await;

    copies.start_logged(2, copies.command(2, &[]));
    copies.logs(2, "is a copy of its volume").await;
    assert_eq!(live.run("cluster health").0, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_cluster_forms_while_a_broker_answers_under_another_name() {
    let mut brokers = Brokers::new();
    (1..3).for_each(|broker| brokers.start(broker, &[0, 1, 2]));
    brokers.at.swap(1, 2);

    brokers.start_logged(0, brokers.command(0, &[0, 1, 2]));
    brokers.logs(0, "b2 answers there").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_another_url_of_the_archive_is_named() {
    let mut brokers = Brokers::new();
    let [bucket, alias] = ["bucket", "alias"].map(|name| brokers.folder.path().join(name));
    fs::create_dir(&bucket).unwrap();
    std::os::unix::fs::symlink(&bucket, &alias).unwrap();

    for (broker, folder) in [&bucket, &bucket, &alias].into_iter().enumerate() {
        let command = brokers.archiving(broker, Some(folder));
        brokers.start_logged(broker, command);
    }
    brokers.succeeds("topic create t --replicas 3 --partitions 3").await;
    brokers.has_finding("and the cluster's archive is").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_does_not_begin_the_archive_again_in_a_store_that_only_it_reaches() {
    let mut brokers = Brokers::archived().await;
    brokers.start_with_store(0, "empty");
    brokers.has_finding("so they reach different stores").await;
    assert_eq!(fs::read_dir(brokers.folder.path().join("empty/bucket")).unwrap().count(), 0);

    brokers.start_with_store(0, "right");
    brokers.succeeds("cluster health").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_writes_its_journals_to_a_copy_of_the_archive_is_noticed() {
    let mut brokers = Brokers::archived().await;
    brokers.running.clear();
    crate::archive_moves::copy(
        &brokers.folder.path().join("right"),
        &brokers.folder.path().join("copy"),
    );
    for (broker, store) in ["right", "right", "copy"].into_iter().enumerate() {
        brokers.start_with_store(broker, store);
    }

    eventually("it is named", async || {
        (0..3).for_each(|at| drop(brokers.run(&format!("publish t x --partition {at}"))));
        let (_, output, _) = brokers.run("cluster health");
        if output.contains("give all brokers the same endpoint") { Ok(()) } else { Err(output) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_alone_is_demoted_is_named() {
    let brokers = Brokers::archived().await;
    let settings = brokers.volume(2).with_extension("yaml");
    let mut file: serde_json::Value =
        serde_json::from_slice(&fs::read(&settings).unwrap()).unwrap();
    file["archive"]["demoted"] = true.into();
    fs::write(settings, file.to_string()).unwrap();

    brokers.has_finding("b2: its settings have demoted").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_without_the_section_archive_is_named() {
    let mut brokers = Brokers::archived().await;
    brokers.start_logged(0, brokers.archiving(0, None));
    brokers.has_finding("the controller b0 has no archive").await;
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
    // A start writes the log to tables.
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
async fn the_first_broker_of_a_grown_cluster_notices_a_copy_from_after_a_crash() {
    let mut brokers = Brokers::grown().await;
    brokers.succeeds("topic create single --replicas 1 --partitions 3").await;
    let copy = brokers.kill_and_copy(0);
    brokers.start(0, &[]);
    brokers.succeeds("topic create later --replicas 3 --partitions 1").await;
    brokers.succeeds("cluster health").await;

    brokers.kill_and_mount(0, &copy);
    brokers.start(0, &[]);
    brokers.has_finding("VolumeRolledBack").await;

    let client = || Client::new(&brokers.at[0].client.to_string()).unwrap();
    eventually("it knows that it was rolled back", async || {
        let metadata = &client().refresh().await.ok()?.metadata;
        (!metadata.rolled_back_brokers.is_empty()).then_some(())
    })
    .await;
    assert!(client().connect(PATIENCE).await.unwrap().topic("default/later").is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_on_the_volume_of_another_cluster_does_not_count_as_a_member() {
    let mut other = Brokers::formed().await;
    other.running.clear();

    let mut brokers = Brokers::formed().await;
    brokers.kill_and_mount(1, &other.volume(1));
    brokers.start(1, &[0, 1, 2]);

    let server = format!("--server={}", brokers.at[0].client);
    eventually("the cause is named", async || {
        let mut weir = Command::new(programs().join("weir"));
        let (_, output, _) = run_command(weir.args(["cluster", "health", &server]), "");
        if output.contains("check its volume") { Ok(()) } else { Err(output) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_from_before_the_cluster_has_grown_is_not_served_alone() {
    for has_used_their_ids in [false, true] {
        let mut brokers = Brokers::new();
        brokers.start(0, &[]);
        brokers.succeeds("topic create single --replicas 1").await;
        brokers.succeeds("cluster add b1").await;
        let copy = brokers.kill_and_copy(0);
        brokers.grow().await;

        brokers.running.clear();
        let newest = brokers.kill_and_mount(0, &copy);
        brokers.start(0, &[0, 1, 2]);
        if has_used_their_ids {
            brokers.succeeds("topic create later --replicas 1 --partitions 8").await;
            brokers.succeeds("topic delete later --yes").await;
        }

        (1..3).for_each(|broker| brokers.start(broker, &[0, 1, 2]));
        let marker = brokers.volume(0).join("db/outgrown");
        eventually("it stops", async || fs::metadata(&marker)).await;
        brokers.start(0, &[0, 1, 2]);
        brokers.has_finding("VolumeRolledBack").await;

        brokers.kill_and_mount(0, &newest);
        brokers.start(0, &[]);
        brokers.succeeds("cluster health").await;
        assert!(brokers.succeeds("consume --topic t --until-end").await.contains("kept"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_copies_of_all_founders_are_noticed_by_a_later_member() {
    let mut brokers = Brokers::formed_by_two().await;
    brokers.running.clear();
    let copies = [0, 1].map(|broker| brokers.kill_and_copy(broker));
    (0..2).for_each(|broker| brokers.start(broker, &[0, 1]));
    brokers.add_third().await;

    brokers.running.retain(|broker, _| *broker == 2);
    for (broker, copy) in copies.iter().enumerate() {
        brokers.kill_and_mount(broker, copy);
    }
    (0..2).for_each(|broker| brokers.start(broker, &[0, 1, 2]));
    eventually("both count as rolled back", async || {
        let (_, output, _) = brokers.run("cluster health -o json");
        if output.matches("VolumeRolledBack").count() == 2 { Ok(()) } else { Err(output) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_loss_is_accepted_without_a_waiting_member_that_the_metadata_lacks() {
    let mut brokers = Brokers::formed_by_two().await;
    let copy = brokers.kill_and_copy(0);
    brokers.start(0, &[0, 1]);
    brokers.add_third().await;
    brokers.running.clear();
    brokers.kill_and_mount(0, &copy);

    brokers.accept_loss(2, &[0, 1, 2], "b1");
    brokers.logs(2, "no answer from b0").await;
    brokers.accept_loss(0, &[0, 1], "b1");
    brokers.logs(0, "b2 waits as well").await;

    brokers.accept_loss(0, &[0, 1, 2], "b1");
    brokers.logs(2, "loss of data accepted").await;
}

/// Drill: TwoHistories
#[tokio::test(flavor = "multi_thread")]
async fn brokers_that_have_each_accepted_a_loss_neither_fence_nor_join_each_other() {
    let mut brokers = Brokers::formed().await;
    for (broker, absent) in [(0, "b1,b2"), (1, "b0,b2")] {
        brokers.running.clear();
        brokers.accept_loss(broker, &[0, 1, 2], absent);
        brokers.succeeds(&format!("publish t from-b{broker}")).await;
    }
    let (code, _, error) = run_command(&mut brokers.command(0, &[0, 1, 2]), "");
    assert!(code == 1 && error.contains("b1 serves this cluster"), "{code}: {error}");

    // It starts while it cannot reach the other.
    let mut second = brokers.running.remove(&1).unwrap();
    second.process().signal(Signal::STOP);
    brokers.start(0, &[0, 1, 2]);
    brokers.succeeds("publish t unseen").await;
    second.process().signal(Signal::CONT);
    brokers.has_finding("TwoHistories").await;

    fs::remove_dir_all(brokers.volume(2)).unwrap();
    brokers.start_logged(2, brokers.command(2, &[0, 1, 2]));
    brokers.logs(2, "b0 and b1 have each accepted a loss").await;
    assert!(second.runs() && brokers.running.get_mut(&0).unwrap().runs());

    brokers.running.remove(&0);
    brokers.running.insert(1, second);
    let given_up = brokers.folder.path().join("given-up");
    fs::rename(brokers.volume(0).join("db"), &given_up).unwrap();
    let mut export = Command::new(programs().join("weir-broker"));
    export.arg("export").arg(&given_up).arg(given_up.with_extension("backup"));
    assert_eq!(run_command(&mut export, "").0, 0);
    brokers.start(0, &[0, 1, 2]);
    brokers.succeeds("cluster health").await;
    let records = brokers.succeeds("consume --topic t --until-end").await;
    assert!(records.contains("from-b1") && !records.contains("from-b0"), "{records}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_loss_is_accepted_on_the_volume_of_another_member() {
    let mut brokers = Brokers::formed().await;
    brokers.running.clear();
    brokers.kill_and_mount(0, &brokers.volume(1));

    let mut command = brokers.command(0, &[0, 1, 2]);
    command.args(["--accept-data-loss=outage", "--absent-brokers=b1,b2"]);
    let (code, _, error) = run_command(&mut command, "");
    assert!(code == 1 && error.contains("has the data of b1"), "{code}: {error}");
}

/// Drill: StrayBroker
#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_has_formed_its_own_cluster_is_reported_and_blocks_no_join() {
    let mut brokers = Brokers::new();
    brokers.start(0, &[]);
    brokers.succeeds("cluster status").await;
    let stray = brokers.running.remove(&0).unwrap();

    brokers.start(1, &[]);
    brokers.succeeds("cluster add b0").await;
    brokers.start(1, &[0, 1, 2]);
    brokers.has_finding("StrayBroker").await;

    brokers.start_logged(2, brokers.command(2, &[0, 1, 2]));
    brokers.logs(2, "weir cluster add b2").await;
    brokers.succeeds("cluster add b2").await;
    brokers.logs(2, "joined").await;

    drop(stray);
    fs::remove_dir_all(brokers.volume(0)).unwrap();
    brokers.start(0, &[0, 1, 2]);
    brokers.fill().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_port_among_the_peers_is_named() {
    let mut brokers = Brokers::new();
    brokers.start(1, &[]);
    brokers.at[1].peer = brokers.at[1].client;

    brokers.start_logged(0, brokers.command(0, &[0, 1]));
    brokers.logs(0, "that is no peer port").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_was_removed_before_it_got_metadata_joins_again() {
    let mut brokers = Brokers::grown().await;
    brokers.succeeds("topic delete t --yes").await;
    brokers.running.remove(&2);

    let store = brokers.volume(2).join("db");
    let identity = RocksStore::open(&store).unwrap().own(IDENTITY).unwrap().unwrap();
    fs::remove_dir_all(&store).unwrap();
    RocksStore::open(&store).unwrap().put_own(IDENTITY, &identity).unwrap();

    brokers.succeeds("cluster drain b2").await;
    eventually("it is removed", async || brokers.id_of("b2").await.map_or(Ok(()), Err)).await;

    brokers.succeeds("cluster add b2").await;
    let (code, _, error) = run_command(&mut brokers.command(2, &[0, 1, 2]), "");
    assert!(code == 75 && error.contains("was removed from the cluster"), "{code}: {error}");
    brokers.start(2, &[0, 1, 2]);
    brokers.fill().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_whose_folder_is_emptied_reports_a_damaged_store() {
    let brokers = Brokers::formed().await;
    brokers.succeeds("topic create single --replicas 1 --partitions 3").await;
    fs::remove_dir_all(brokers.volume(0).join("db")).unwrap();
    brokers.has_finding("StoreDamaged").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clean_up_of_log_files_under_a_running_broker_loses_nothing() {
    let mut brokers = Brokers::new();
    brokers.start_logged(0, brokers.command(0, &[]));
    brokers.succeeds("topic create t --replicas 1 --partitions 1").await;

    for log in files(&brokers.volume(0).join("db"), "log") {
        fs::remove_file(log).unwrap();
    }
    brokers.succeeds("publish t kept").await;
    brokers.logs(0, "its writes are saved").await;

    brokers.start(0, &[]);
    assert!(brokers.succeeds("consume --topic t --until-end").await.contains("kept"));
}
