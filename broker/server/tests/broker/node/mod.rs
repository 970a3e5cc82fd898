//! A single broker in the process of the test, on free ports.

use std::net::SocketAddr;
use std::path::Path;
use tonic::transport::{Channel, Endpoint};
use weir_broker::Running;
use weir_broker::config::Config;
use weir_harness::{broker_config, http_get};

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
