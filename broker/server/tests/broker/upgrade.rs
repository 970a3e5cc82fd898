//! Brokers of two versions in one cluster, as during an upgrade. `--feature-level-max` makes a
//! broker behave as an older or a newer version.

use crate::node::connect;
use bytes::Bytes;
use std::process::{Command, Stdio};
use tonic_types::StatusExt as _;
use weir_core::machine::metadata::command::{self, CommandKind};
use weir_core::machine::metadata::state;
use weir_harness::{Addresses, Broker, eventually, eventually_is, is_ready};
use weir_proto::v1;

const NAMES: [&str; 3] = ["b-1", "b-2", "b-3"];

struct Cluster {
    running: [Option<Broker>; 3],
    data: tempfile::TempDir,
    addresses: [Addresses; 3],
}

impl Cluster {
    /// Starts brokers that support these levels.
    async fn with_levels(levels: [u32; 3]) -> Self {
        let addresses = NAMES.map(|_| Addresses::free());
        let data = tempfile::tempdir().unwrap();
        let mut cluster = Self { running: Default::default(), data, addresses };
        (0..3).for_each(|at| cluster.start(at, levels[at]));
        cluster.has_levels(levels).await;
        cluster
    }

    fn spawn(&self, at: usize, level: u32, log: Stdio) -> Broker {
        let peers = NAMES.iter().zip(&self.addresses).map(|(name, a)| format!("{name}={}", a.peer));
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir-broker"));
        command.args(["--name", NAMES[at], "--peers", &peers.collect::<Vec<_>>().join(",")]);
        command.arg(format!("--feature-level-max={level}")).stderr(log);
        Broker::spawn(&mut command, &self.data.path().join(NAMES[at]), self.addresses[at])
    }

    fn start(&mut self, at: usize, level: u32) {
        self.running[at] = Some(self.spawn(at, level, Stdio::inherit()));
    }

    fn stop(&mut self, at: usize) {
        self.running[at].take().unwrap().stop();
    }

    async fn metadata(&self) -> v1::GetMetadataResponse {
        self.metadata_at(2).await
    }

    async fn metadata_at(&self, at: usize) -> v1::GetMetadataResponse {
        let channel = connect(self.addresses[at].client).await;
        let mut client = v1::metadata_client::MetadataClient::new(channel);
        client.get(v1::GetMetadataRequest::default()).await.unwrap().into_inner()
    }

    /// Waits until all brokers are ready, and each knows that they support these levels.
    async fn has_levels(&self, levels: [u32; 3]) {
        for (at, addresses) in self.addresses.iter().enumerate() {
            eventually("the broker is ready", async || is_ready(addresses.metrics).await).await;
            eventually_is("it knows the levels", levels.to_vec(), async || {
                let brokers = self.metadata_at(at).await.brokers;
                brokers.iter().take(3).map(|b| b.feature_level_max).collect()
            })
            .await;
        }
    }

    async fn finalize_upgrade(&self) -> u32 {
        let mut admin = v1::admin_client::AdminClient::new(connect(self.addresses[0].admin).await);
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
        let cluster_id = metadata.cluster_id.clone();
        let hello =
            v1::PeerHello { cluster_id, broker_id: from, to_broker_id: to, ..Default::default() };
        let mut peer = v1::peer_client::PeerClient::new(connect(self.addresses[at].peer).await);
        let answer = peer.propose(v1::ProposeRequest { command, hello: Some(hello) }).await;
        let reason = |status: tonic::Status| status.get_details_error_info().unwrap().reason;
        answer.err().map(reason)
    }
}

#[tokio::test]
async fn new_records_wait_for_the_final_upgrade_and_older_brokers_refuse_to_start_after_it() {
    let mut cluster = Cluster::with_levels([1, 1, 2]).await;

    // a known command with a field of the newer version, and a command that only the newer version
    // knows
    let kind =
        Some(CommandKind::Expect(state::Broker { name: "b-4".into(), ..Default::default() }));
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
    eventually_is("the others learn of it", 2, async || cluster.metadata().await.feature_level)
        .await;
    assert_eq!(cluster.propose(newer).await, None);

    cluster.stop(1);
    let old = cluster.spawn(1, 1, Stdio::piped()).child.output();
    let text = String::from_utf8(old.stderr).unwrap();
    assert_eq!(old.status.code(), Some(76), "{text}");
    assert!(text.contains("feature level 2, this broker supports levels up to 1"), "{text}");
    assert!(text.contains("upgrade this broker"), "{text}");
    cluster.start(1, 2);
    cluster.has_levels([2, 2, 2]).await;
}

#[tokio::test]
async fn a_new_cluster_begins_at_the_highest_level_that_all_its_brokers_support() {
    for (levels, common) in [([2, 2, 2], 2), ([2, 2, 1], 1)] {
        let cluster = Cluster::with_levels(levels).await;
        assert_eq!(cluster.metadata().await.feature_level, common);
    }
}
