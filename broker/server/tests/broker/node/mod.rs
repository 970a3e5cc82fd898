//! A single broker in the process of the test, on free ports.

use std::net::SocketAddr;
use std::path::Path;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};
use weir_broker::Running;
use weir_broker::config::Config;
use weir_harness::{broker_config, eventually, http_get, requests};
use weir_proto::v1::{self, admin_client::AdminClient};

/// Starts a broker whose pools have the same sizes on every machine.
pub(crate) async fn begin(config: Config) -> anyhow::Result<Running> {
    weir_broker::start_within(config, weir_harness::MEMORY_LIMIT).await
}

/// Starts a broker and waits until it is ready.
pub(crate) async fn start(config: Config) -> Running {
    let running = begin(config).await.unwrap();
    running.ready().await;
    running
}

/// Starts a broker with the default configuration.
pub(crate) async fn broker(data: &Path) -> Running {
    start(broker_config(data, &[])).await
}

/// Returns a broker's page of metrics.
pub(crate) async fn metrics(running: &Running) -> String {
    http_get(running.metrics, "/metrics").await.unwrap()
}

pub(crate) async fn connect(to: SocketAddr) -> Channel {
    Endpoint::from_shared(format!("http://{to}")).unwrap().connect().await.unwrap()
}

/// Creates a topic with one replica, through the channel of an administrator.
pub(crate) async fn make_topic(admin: Channel, name: &str, partitions: u32) {
    apply_topic(admin, name, v1::TopicSpec { partitions, replicas: 1, ..Default::default() }).await;
}

pub(crate) async fn apply_topic(admin: Channel, name: &str, spec: v1::TopicSpec) -> u64 {
    let mut admin = AdminClient::new(admin);
    available(async || admin.apply_topic(requests::topic(name, spec)).await).await.unwrap().version
}

pub(crate) async fn subscribe(admin: Channel, name: &str, spec: v1::SubscriptionSpec) -> u64 {
    let mut admin = AdminClient::new(admin);
    let apply = async || admin.apply_subscription(requests::subscription(name, spec.clone())).await;
    available(apply).await.unwrap().version
}

/// Repeats a call while it fails with UNAVAILABLE.
pub(crate) async fn available<T>(
    mut call: impl AsyncFnMut() -> Result<Response<T>, Status>,
) -> Result<T, Status> {
    eventually("the call is available", async || match call().await {
        Err(status) if status.code() == Code::Unavailable => Err(status),
        result => Ok(result.map(Response::into_inner)),
    })
    .await
}
