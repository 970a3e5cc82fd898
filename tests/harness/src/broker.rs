//! Brokers without `weir serve`: `weir-broker` as a process, and the configuration of a broker in
//! the process of the test.

use crate::ports::{free_address, http_get};
use crate::process::Spawned;
use crate::wait::eventually;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

/// Bytes by which brokers size their pools, so that tests meet the same bounds on every machine.
pub const MEMORY_LIMIT: u64 = 2 << 30;

/// The addresses at which a broker listens.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    pub client: SocketAddr,
    pub peer: SocketAddr,
    pub admin: SocketAddr,
    pub metrics: SocketAddr,
}

impl Addresses {
    pub fn free() -> Self {
        Self::from_fn(free_address)
    }

    pub fn from_fn(mut next: impl FnMut() -> SocketAddr) -> Self {
        Self { client: next(), peer: next(), admin: next(), metrics: next() }
    }

    /// Returns the arguments of a broker that listens here, and has its data in a folder.
    pub fn arguments(self, data: &Path) -> [String; 5] {
        [
            format!("--data={}", data.display()),
            format!("--client-listen={}", self.client),
            format!("--peer-listen={}", self.peer),
            format!("--admin-listen={}", self.admin),
            format!("--metrics-listen={}", self.metrics),
        ]
    }

    /// Parses these and further arguments into `weir_broker::config::Config`.
    pub fn config<Config: clap::Parser>(self, data: &Path, more: &[&str]) -> Config {
        let own = self.arguments(data);
        Config::parse_from(
            [&["weir-broker"], &own.each_ref().map(String::as_str)[..], more].concat(),
        )
    }
}

/// Returns the configuration of a broker in this process, which chooses its ports.
pub fn broker_config<Config: clap::Parser>(data: &Path, more: &[&str]) -> Config {
    Addresses::from_fn(|| ([127, 0, 0, 1], 0).into()).config(data, more)
}

/// Returns true if the broker with this metrics address reports that it is ready.
pub async fn is_ready(metrics: impl tokio::net::ToSocketAddrs) -> bool {
    let response = http_get(metrics, "/readyz").await.unwrap_or_default();
    response.contains("200 OK") && response.ends_with("\r\nready\n")
}

/// A process of `weir-broker`. It is killed when it is dropped.
pub struct Broker {
    pub child: Spawned,
    pub at: Addresses,
}

impl Broker {
    /// Starts the program with its data in a folder.
    pub fn spawn(program: &mut Command, data: &Path, at: Addresses) -> Self {
        program.env("WEIR_LOG", "error").env("WEIR_MEMORY_LIMIT", MEMORY_LIMIT.to_string());
        Self { child: Spawned::new(program.args(at.arguments(data))), at }
    }

    /// Starts the program on free ports, and waits until it is ready.
    pub async fn start(mut program: Command, data: &Path) -> Self {
        let mut broker = Self::spawn(&mut program, data, Addresses::free());
        eventually("the broker is ready", async || {
            assert!(broker.child.runs(), "the broker has ended");
            is_ready(broker.at.metrics).await
        })
        .await;
        broker
    }

    /// Terminates the broker, which must end without an error.
    pub fn stop(&mut self) {
        assert!(self.child.terminate().status.success());
    }
}
