//! The flags of `weir serve`.

use super::listeners;
use crate::args;
use clap::Args;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use weir_broker::config;

/// Largest number of brokers.
pub(super) const BROKERS_MAX: u16 = 9;
/// Default of `--token-lifetime`.
pub(super) const TOKEN_LIFETIME: &str = "1h";

#[derive(Args, Clone)]
#[command(after_help = "Examples:
  weir serve --manifests examples --data /tmp/weir
  weir serve --brokers 3 --data /tmp/weir3 -o json
  weir serve --manifests examples --http-port 7423 --apis pubsub,rocketmq
  weir serve --kafka
  weir serve --secure --listen 0.0.0.0:7420 --advertise-host laptop.example.com
When all brokers are ready, their addresses and that of the console are printed on standard output.")]
pub(crate) struct Serve {
    /// Folder with manifests of topics, subscriptions, policies and users. They are applied again
    /// when they change.
    #[arg(long)]
    pub(super) manifests: Option<PathBuf>,
    /// Folder for the data; it is created with mode 0700 if it does not exist. Only one `weir serve`
    /// can use it at a time.
    #[arg(long, default_value = "weir-data")]
    pub(super) data: PathBuf,
    /// Number of brokers. Several brokers run as separate processes, which end with this one.
    /// The limit is 9. If the folder has data of more brokers, the start is refused.
    #[arg(long, default_value_t = 1)]
    #[arg(value_parser = args::number::<u16>(1..=BROKERS_MAX.into()))]
    pub(super) brokers: u16,
    /// Address at which the first broker serves clients. Its peer and admin ports are the next two,
    /// always on loopback. The ports of each further broker are higher by ten. With port 0, free
    /// ports are chosen. An address other than loopback needs --secure or --insecure.
    #[arg(long, default_value = "127.0.0.1:7420", value_parser = config::listen_address)]
    pub(super) listen: SocketAddr,
    /// Address at which the first broker serves metrics. Each further broker uses the next port.
    /// With port 0, free ports are chosen. Default: 127.0.0.1:9464, or free ports if --listen has
    /// port 0.
    #[arg(long, value_parser = config::listen_address)]
    pub(super) metrics_listen: Option<SocketAddr>,
    /// Host, without a port, at which clients reach this machine. Required if --listen
    /// has an unspecified address, such as 0.0.0.0.
    #[arg(long, value_parser = weir_proto::names::host)]
    pub(super) advertise_host: Option<String>,
    /// Path of a Unix socket for clients, which use it with `--server unix:PATH`. Only for a single
    /// broker.
    #[arg(long)]
    pub(super) socket: Option<PathBuf>,
    #[command(flatten)]
    pub(super) listeners: listeners::Flags,
    /// Require TLS, a credential and a grant. A CA and the tokens of an application and of an
    /// administrator are written to the folder `security` of --data.
    #[arg(long)]
    pub(super) secure: bool,
    /// Let everybody who reaches --listen read, write and administer everything.
    #[arg(long, conflicts_with = "secure")]
    pub(super) insecure: bool,
    /// Lifetime of the tokens of --secure. Their files are replaced after half of it.
    #[arg(long, default_value = TOKEN_LIFETIME, value_parser = args::token_lifetime)]
    pub(super) token_lifetime: Duration,
    /// File with sections of broker.yaml, such as listeners, authorization and quotas. It is read
    /// again when it changes.
    #[arg(long, value_name = "FILE")]
    pub(super) settings: Option<PathBuf>,
    /// Archive to which the brokers upload the cluster: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX,
    /// az://CONTAINER/PREFIX or a folder. It replaces the section archive of --settings.
    #[arg(long, value_name = "URL", value_parser = weir_broker::archive::bucket::url_of)]
    pub(super) archive: Option<String>,
    /// Time between two points of --archive, 1s to 1h. Default: 10s.
    #[arg(long, value_name = "TIME", requires = "archive")]
    pub(super) archive_interval: Option<String>,
    /// Time for which the points of --archive remain, 10s to 365d. Default: 24h.
    #[arg(long, value_name = "TIME", requires = "archive")]
    pub(super) archive_history: Option<String>,
    /// Do not serve the console. It has a free port of loopback, and an administrator's rights.
    #[arg(long)]
    pub(super) no_console: bool,
    /// Let the console publish, seek and redrive.
    #[arg(long, conflicts_with = "no_console")]
    pub(super) console_allow_changes: bool,
    /// Do not restart broker processes that have ended.
    #[arg(long)]
    pub(super) no_restart: bool,
    /// Number of shards of each broker, 1 to 64, which replicate and write their partitions in
    /// parallel. Default: one for four processors.
    #[arg(long, env = "WEIR_SHARDS", value_name = "COUNT")]
    #[arg(value_parser = weir_broker::processors::parse_shards)]
    pub(super) shards: Option<usize>,
    /// Start although acknowledged records are lost. WRITE is the number from the error message of
    /// the failed start; the option has no effect on any other loss.
    #[arg(long, env = "WEIR_ACCEPT_LOSS", value_name = "WRITE")]
    #[arg(value_parser = args::number::<u64>(0..=u64::MAX))]
    pub(super) accept_loss: Option<u64>,
    #[command(flatten)]
    pub(super) log: weir_stderr::log::Flags,
}
