//! A single broker in the process of the test, on free ports.

use clap::Parser as _;
use std::net::SocketAddr;
use std::path::Path;
use tonic::transport::{Channel, Endpoint};
use weir_broker::Running;
use weir_broker::config::Config;

/// Returns its configuration, with additional arguments.
pub(crate) fn config(data: &Path, more: &[&str]) -> Config {
    let mut arguments = vec!["weir-broker".to_owned(), format!("--data={}", data.display())];
    arguments.extend(
        ["client", "peer", "admin", "metrics"].map(|l| format!("--{l}-listen=127.0.0.1:0")),
    );
    arguments.extend(more.iter().map(|&argument| argument.to_owned()));
    Config::parse_from(arguments)
}

/// Starts a broker and waits until it is ready.
pub(crate) async fn broker(data: &Path) -> Running {
    let running = weir_broker::start(config(data, &[])).await.unwrap();
    running.ready().await;
    running
}

pub(crate) async fn connect(to: SocketAddr) -> Channel {
    Endpoint::from_shared(format!("http://{to}")).unwrap().connect().await.unwrap()
}
