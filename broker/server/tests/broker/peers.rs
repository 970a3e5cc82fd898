//! Three brokers with mutual TLS.

use crate::secured::{self, Files};
use crate::trio::{NAMES, Trio};
use futures::future::join_all;
use tonic::transport::Channel;
use tonic_types::StatusExt as _;
use weir_broker::Running;
use weir_harness::{PATIENCE, eventually};
use weir_proto::v1;
use weir_proto::v1::admin_client::AdminClient;
use weir_proto::v1::metadata_client::MetadataClient;
use weir_settings_file::Mechanism;
use weir_tls::dial::Dialer;
use weir_tls::internal::Role;

async fn start() -> (Files, Vec<Running>) {
    let trio = Trio::start(secured::settings(&[Mechanism::Certificate])).await;
    (trio.files, trio.brokers)
}

fn channel_of_b(files: &Files, to: std::net::SocketAddr) -> Channel {
    let dialer = Dialer::default();
    dialer.set(Some(files.member(&Role::Broker("b".into()))));
    secured::channel(to, dialer.connector(None))
}

/// Returns the term of the metadata group.
async fn term(files: &Files, brokers: &[Running]) -> u64 {
    let mut term = 0;
    eventually("the metadata group has a leader", async || {
        for broker in brokers {
            let mut client = MetadataClient::new(channel_of_b(files, broker.admin));
            let led = client.describe(v1::DescribeRequest::default()).await.unwrap().into_inner();
            term = led.partitions.iter().map(|group| group.term).fold(term, u64::max);
        }
        term > 0
    })
    .await;
    term
}

#[tokio::test(flavor = "multi_thread")]
async fn the_certificate_of_one_broker_cannot_speak_or_join_for_another() {
    let (files, brokers) = start().await;
    let [a, b, c] = &brokers[..] else { unreachable!() };
    let cluster_id = c.view.metadata().cluster_id.clone();
    let hello = |from: &Running| {
        let (cluster_id, broker_id) = (cluster_id.clone(), from.broker.0);
        Some(v1::PeerHello {
            cluster_id,
            broker_id,
            to_broker_id: c.broker.0,
            ..Default::default()
        })
    };
    let mut peer = v1::peer_client::PeerClient::new(channel_of_b(&files, c.peer));
    peer.committed(v1::CommittedRequest { hello: hello(b) }).await.unwrap();
    let (from, to) = (a.broker.0, c.broker.0);
    let heartbeat = v1::RaftMessage { kind: 8, from, to, term: 1_000, ..Default::default() };
    let frames = [
        v1::PeerFrame { hello: hello(a), ..Default::default() },
        v1::PeerFrame { raft: vec![heartbeat], ..Default::default() },
    ];
    let join =
        v1::JoinRequest { name: "a".into(), cluster_id: cluster_id.clone(), ..Default::default() };
    for refusal in [
        peer.committed(v1::CommittedRequest { hello: hello(a) }).await.unwrap_err(),
        peer.group_positions(v1::GroupPositionsRequest { hello: hello(a), names: vec![] })
            .await
            .unwrap_err(),
        peer.exchange(futures::stream::iter(frames)).await.unwrap_err(),
        peer.join(join).await.unwrap_err(),
    ] {
        assert_eq!(refusal.get_details_error_info().unwrap().reason, "NOT_A_PEER");
        assert_eq!(refusal.message(), "broker:b cannot act as broker a");
    }
    assert!(term(&files, &brokers).await < 1_000);
    join_all(brokers.into_iter().map(Running::stop)).await;
}

/// The same happens if the controller is too slow for the first connection.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_joins_without_the_address_of_the_controller_asks_for_it() {
    let trio = Trio::start(secured::settings(&[Mechanism::Certificate])).await;
    let mut admin = AdminClient::new(trio.operator());
    let add = async || admin.add_broker(v1::AddBrokerRequest { name: "d".into() }).await;
    crate::node::available(add).await.unwrap();
    let follows = |b: &Running| b.view.controller().is_some_and(|id| id != b.broker);
    let at = eventually("a broker follows", async || trio.brokers.iter().position(follows)).await;
    let peers = format!("--peers={}={}", NAMES[at], trio.brokers[at].peer);
    let joiner = crate::node::begin(trio.files.config("d", &[&peers])).await.unwrap();
    tokio::time::timeout(PATIENCE, joiner.ready()).await.expect("the broker gets the metadata");
    tokio::join!(joiner.stop(), trio.stop());
}
