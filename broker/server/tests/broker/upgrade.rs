//! Brokers of two versions in one cluster, as during an upgrade. `--feature-level-max` makes a
//! broker behave as an older or a newer version.

use crate::process::{PATIENCE, answers_ready, free};
use bytes::Bytes;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tonic::transport::Endpoint;
use tonic_types::StatusExt as _;
use weir_core::machine::metadata::command::{self, CommandKind};
use weir_core::machine::metadata::state::Broker;
use weir_proto::v1;

const NAMES: [&str; 3] = ["b-1", "b-2", "b-3"];

/// Addresses of a broker for clients, peers, administrators and metrics.
type Addresses = [SocketAddr; 4];

struct Cluster<'a> {
    data: &'a Path,
    addresses: [Addresses; 3],
    running: [Option<Child>; 3],
}

impl Cluster<'_> {
    fn command(&self, at: usize, level: u32) -> Command {
        let peers = NAMES.iter().zip(&self.addresses).map(|(name, a)| format!("{name}={}", a[1]));
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir-broker"));
        command.arg("--data").arg(self.data.join(NAMES[at])).args(["--name", NAMES[at]]);
        command.arg(format!("--peers={}", peers.collect::<Vec<_>>().join(",")));
        command.arg(format!("--feature-level-max={level}")).env("WEIR_LOG", "error");
        for (listener, address) in
            ["client", "peer", "admin", "metrics"].iter().zip(self.addresses[at])
        {
            command.arg(format!("--{listener}-listen={address}"));
        }
        command
    }

    fn start(&mut self, at: usize, level: u32) {
        self.running[at] = Some(self.command(at, level).spawn().unwrap());
    }

    fn stop(&mut self, at: usize) {
        let mut process = self.running[at].take().unwrap();
        let pid = process.id().to_string();
        assert!(Command::new("kill").args(["-TERM", &pid]).status().unwrap().success());
        assert!(process.wait().unwrap().success());
    }

    async fn metadata(&self) -> v1::GetMetadataResponse {
        self.metadata_at(2).await
    }

    async fn metadata_at(&self, at: usize) -> v1::GetMetadataResponse {
        let channel = connect(self.addresses[at][0]).await;
        let mut client = v1::metadata_client::MetadataClient::new(channel);
        client.get(v1::GetMetadataRequest::default()).await.unwrap().into_inner()
    }

    /// Waits until all brokers are ready, and each knows that they support these levels.
    async fn has_levels(&self, levels: [u32; 3]) {
        let end = Instant::now() + PATIENCE;
        loop {
            let mut ready = true;
            for [.., metrics] in self.addresses {
                ready &= answers_ready(metrics).await;
            }
            let mut known = Vec::new();
            for at in (0..3).filter(|_| ready) {
                let brokers = self.metadata_at(at).await.brokers;
                known.push(Vec::from_iter(brokers.iter().take(3).map(|b| b.feature_level_max)));
            }
            if known == [levels; 3] {
                return;
            }
            assert!(Instant::now() < end, "ready: {ready}, {known:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn finalize_upgrade(&self) -> u32 {
        let mut admin = v1::admin_client::AdminClient::new(connect(self.addresses[0][2]).await);
        let answer = admin.finalize_upgrade(v1::FinalizeUpgradeRequest {}).await;
        answer.unwrap().into_inner().feature_level
    }

    /// Forwards a command to the metadata leader, as another broker does. Returns the reason of a
    /// refusal.
    async fn propose(&self, command: Bytes) -> Option<String> {
        let metadata = self.metadata().await;
        let (to, brokers) = (metadata.controller, &metadata.brokers);
        let from = brokers.iter().find(|b| b.id != to).unwrap().id;
        let at = brokers.iter().position(|b| b.id == to).unwrap();
        let (cluster_id, incarnation) = (metadata.cluster_id.clone(), 0);
        let hello = v1::PeerHello { cluster_id, broker_id: from, to_broker_id: to, incarnation };
        let mut peer = v1::peer_client::PeerClient::new(connect(self.addresses[at][1]).await);
        let answer = peer.propose(v1::ProposeRequest { command, hello: Some(hello) }).await;
        let reason = |status: tonic::Status| status.get_details_error_info().unwrap().reason;
        answer.err().map(reason)
    }
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        for process in self.running.iter_mut().flatten() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

async fn connect(to: SocketAddr) -> tonic::transport::Channel {
    Endpoint::from_shared(format!("http://{to}")).unwrap().connect().await.unwrap()
}

#[tokio::test]
async fn new_records_wait_for_the_final_upgrade_and_older_brokers_refuse_to_start_after_it() {
    let folder = tempfile::tempdir().unwrap();
    let addresses = std::array::from_fn(|_| std::array::from_fn(|_| free()));
    let mut cluster = Cluster { data: folder.path(), addresses, running: Default::default() };
    [(0, 1), (1, 1), (2, 2)].into_iter().for_each(|(at, level)| cluster.start(at, level));
    cluster.has_levels([1, 1, 2]).await;

    // a known command with a field of the newer version, and a command that only the newer version
    // knows
    let kind = Some(CommandKind::Expect(Broker { name: "b-4".into(), ..Default::default() }));
    let newer = command::Command { kind, level: 2, ..Default::default() }.to_bytes();
    let unknown = Bytes::from_static(&[0xfa, 0x3f, 0]);
    for command in [&newer, &unknown] {
        let refused = cluster.propose(command.clone()).await;
        assert_eq!(refused.as_deref(), Some("FEATURE_NOT_ENABLED"));
    }
    assert_eq!(cluster.finalize_upgrade().await, 1, "two brokers do not support more");

    for at in [0, 1] {
        cluster.stop(at);
        cluster.start(at, 2);
        cluster.has_levels(if at == 0 { [2, 1, 2] } else { [2, 2, 2] }).await;
    }
    assert_eq!(cluster.finalize_upgrade().await, 2);
    let end = Instant::now() + PATIENCE;
    while cluster.metadata().await.feature_level != 2 {
        assert!(Instant::now() < end, "the other brokers do not learn of the new level");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(cluster.propose(newer).await, None);

    cluster.stop(1);
    let old = cluster.command(1, 1).stderr(Stdio::piped()).spawn().unwrap().wait_with_output();
    let (old, text) = old.map(|o| (o.status, String::from_utf8(o.stderr).unwrap())).unwrap();
    assert_eq!(old.code(), Some(76), "{text}");
    assert!(text.contains("feature level 2, this broker supports levels up to 1"), "{text}");
    assert!(text.contains("upgrade this broker"), "{text}");
    cluster.start(1, 2);
    cluster.has_levels([2, 2, 2]).await;
}

#[tokio::test]
async fn a_new_cluster_begins_at_the_highest_level_that_all_its_brokers_support() {
    for (levels, common) in [([2, 2, 2], 2), ([2, 2, 1], 1)] {
        let folder = tempfile::tempdir().unwrap();
        let addresses = std::array::from_fn(|_| std::array::from_fn(|_| free()));
        let mut cluster = Cluster { data: folder.path(), addresses, running: Default::default() };
        (0..3).for_each(|at| cluster.start(at, levels[at]));
        cluster.has_levels(levels).await;
        assert_eq!(cluster.metadata().await.feature_level, common);
    }
}
