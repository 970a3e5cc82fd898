//! How the Rust client finds a new leader.

use crate::trio::Trio;
use std::time::Duration;
use weir_client::Client;
use weir_client::follow::Links as _;
use weir_harness::{PATIENCE, eventually};
use weir_proto::v1::{self, metadata_client::MetadataClient};

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_finds_a_new_leader_without_the_whole_metadata() {
    let mut trio = Trio::open().await;
    trio.topic("t", 1).await;
    let client = Client::new(&trio.brokers[0].client.to_string()).unwrap();
    client.connect(PATIENCE).await.unwrap();
    trio.topic("later", 1).await;

    let leader = trio.leader("t", 0).await;
    trio.stop_broker(leader).await;
    eventually("the client knows the successor", async || {
        client.refresh_routes("t", Duration::ZERO).await;
        let successor = trio.brokers[trio.leader("t", 0).await].client;
        client.cluster().leader("t", 0) == Some(successor.to_string())
    })
    .await;
    assert!(client.cluster().topic("later").is_none());

    let topics = vec!["t".into()];
    let request = v1::GetMetadataRequest { topics, only_routes: true, ..Default::default() };
    let routes = MetadataClient::new(trio.channel(0).await).get(request).await.unwrap();
    assert!(routes.get_ref().brokers.len() < 3);

    trio.topic("t", 2).await;
    client.refresh_routes("t", Duration::ZERO).await;
    assert_eq!(client.cluster().topic("t").unwrap().partitions.len(), 2);
    trio.stop().await;
}
