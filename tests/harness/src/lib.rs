//! Starts, watches and ends brokers for tests and measurements. It links neither the broker nor
//! the client, so their tests can use it. Its functions panic where a test must fail.

pub mod azurite;
mod broker;
mod cluster;
pub mod command_lines;
mod disk;
mod environment;
pub mod foreign;
pub mod gcs;
pub mod manual;
pub mod mock_http;
pub mod options;
mod ports;
mod process;
pub mod prometheus;
pub mod requests;
pub mod s3;
pub mod stats;
mod wait;

pub use broker::{Addresses, Broker, MEMORY_LIMIT, broker_config, is_ready};
pub use cluster::{Builder, Cluster, Folder, disk_bytes};
pub use disk::SmallDisk;
pub use environment::{Need, cache_dir, program, programs, requires, setting, unmet};
pub use ports::{
    connections, console_page, free_address, free_ports, http_get, http_get_blocking, metric,
};
pub use process::{Process, Spawned};
pub use rustix::process::Signal;
pub use wait::{
    PATIENCE, Polled, eventually, eventually_blocking, eventually_is, try_eventually,
    try_eventually_blocking,
};
