//! Command-line options of a broker, and their validation.

use crate::{data_dir, processors};
use clap::Parser;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use weir_core::features::LEVEL_MAX;
use weir_engine::runtime::clock;
use weir_net::Deadlines;
use weir_proto::limits::RACK_CHARS_MAX;
use weir_proto::names::{self, host};
use weir_rpc::declare;
use weir_settings_file::Listener;

/// Highest feature level that this program supports.
pub const FEATURE_LEVEL_MAX: u32 = LEVEL_MAX.number();

/// Default interval of reading the settings and their files.
pub const RELOAD_EVERY: Duration = Duration::from_secs(1);

/// Default of [`Config::key_fetch_interval`].
pub const KEY_FETCH_INTERVAL: Duration = Duration::from_secs(10);

/// Default of [`Config::connections_max`].
pub const CONNECTIONS_MAX: usize = 8_192;

/// Shown below the help.
pub const EXAMPLE: &str = "Example for the first of three brokers on one machine:
  weir-broker --name b1 --data /var/lib/weir/b1 --peers b1=127.0.0.1:7421,b2=127.0.0.1:7431,b3=127.0.0.1:7441";

/// One broker of a Weir cluster.
#[derive(Parser, Clone, Debug)]
#[command(name = "weir-broker", version, after_help = EXAMPLE)]
// -1 is a wrong value, not an unknown argument
#[command(mut_args(|arg| arg.allow_negative_numbers(true)))]
pub struct Config {
    /// Name of this broker, as in --peers.
    #[arg(long, env = "WEIR_NAME", default_value = "weir-0", value_parser = names::part)]
    pub name: String,
    /// Folder of the data; created with mode 0700 if missing.
    #[arg(long, env = "WEIR_DATA")]
    pub data: PathBuf,
    /// File of listeners, certificates, authorization and quotas (broker.yaml); changes apply
    /// without a restart. Without it, every caller may do everything.
    #[arg(long, env = "WEIR_SETTINGS", value_name = "FILE")]
    pub settings: Option<PathBuf>,
    /// Interval of reading the settings and their files.
    #[arg(skip = RELOAD_EVERY)]
    pub reload_every: Duration,
    /// Shortest time between two fetches of a token issuer's keys.
    #[arg(skip = KEY_FETCH_INTERVAL)]
    pub key_fetch_interval: Duration,
    /// Listen address for clients (gRPC).
    #[arg(long, env = "WEIR_CLIENT_LISTEN", default_value = "127.0.0.1:7420", value_parser = listen_address)]
    pub client_listen: SocketAddr,
    /// Path of an additional Unix socket for clients, which is faster than a loopback address.
    #[arg(long, env = "WEIR_CLIENT_SOCKET")]
    pub client_socket: Option<PathBuf>,
    /// True if clients in this process can connect to `inproc:NAME`.
    #[arg(skip)]
    pub inproc: bool,
    /// Deadlines after which inactive connections are closed.
    #[arg(skip)]
    pub deadlines: Deadlines,
    /// Listen address for other brokers (gRPC).
    #[arg(long, env = "WEIR_PEER_LISTEN", default_value = "127.0.0.1:7421", value_parser = listen_address)]
    pub peer_listen: SocketAddr,
    /// Listen address for administration (gRPC).
    #[arg(long, env = "WEIR_ADMIN_LISTEN", default_value = "127.0.0.1:7422", value_parser = listen_address)]
    pub admin_listen: SocketAddr,
    /// Listen address for metrics and health (HTTP).
    #[arg(long, env = "WEIR_METRICS_LISTEN", default_value = "127.0.0.1:9464", value_parser = listen_address)]
    pub metrics_listen: SocketAddr,
    /// Host, without a port, at which clients and brokers reach this broker. Default: the listen
    /// addresses. Required if one of them is unspecified, such as 0.0.0.0 or [::].
    #[arg(long, env = "WEIR_ADVERTISE_HOST", value_parser = host)]
    pub advertise_host: Option<String>,
    /// Brokers that form the cluster, as name=host:port of their peer listeners. Omit it for a
    /// cluster of one broker.
    #[arg(long, env = "WEIR_PEERS", value_delimiter = ',', value_parser = peer)]
    pub peers: Vec<String>,
    /// Id of the cluster that this broker belongs to. A broker with an empty disk then joins this
    /// cluster and never forms another. One with the data of another cluster does not start.
    #[arg(long, env = "WEIR_CLUSTER_ID", default_value = "", value_parser = cluster_id)]
    pub cluster_id: String,
    /// Limit of connections to all client listeners together, and to each other gRPC port. By
    /// default, one address can have a quarter of them.
    #[arg(long, env = "WEIR_CONNECTIONS_MAX", default_value_t = CONNECTIONS_MAX, value_parser = at_least_one)]
    pub connections_max: usize,
    /// Number of shards, 1 to 64, which replicate and write their partitions in parallel. It may
    /// differ between starts and between brokers. Default: one for four processors, as far as the
    /// memory limit allows.
    #[arg(long, env = "WEIR_SHARDS", value_name = "COUNT", value_parser = processors::parse_shards)]
    pub shards: Option<usize>,
    /// Start although acknowledged records are lost. WRITE is the number from the error message of
    /// the failed start; the option has no effect on any other loss.
    #[arg(long, env = "WEIR_ACCEPT_LOSS", value_name = "WRITE", value_parser = lost_write)]
    pub accept_loss: Option<u64>,
    /// Continue from the newest remaining copies after a majority is lost for good. Start all
    /// remaining brokers with the same ID, such as outage-1. Each ID acts once; remove it afterwards.
    #[arg(long, env = "WEIR_ACCEPT_DATA_LOSS", value_name = "ID", value_parser = loss_id)]
    pub accept_data_loss: Option<String>,
    /// Names of the stopped brokers for which --accept-data-loss does not wait. Their data is never
    /// used again.
    #[arg(long, env = "WEIR_ABSENT_BROKERS", value_name = "NAMES", value_delimiter = ',')]
    #[arg(value_parser = names::part)]
    pub absent_brokers: Vec<String>,
    /// Failure domain, such as a zone. Default: the one that an administrator has set, if any.
    #[arg(long, env = "WEIR_RACK", default_value = "", value_parser = rack)]
    pub rack: String,
    /// Highest feature level that this broker supports. Tests of upgrades set it: a broker with a
    /// lower level behaves as an older version.
    #[arg(long, hide = true, default_value_t = FEATURE_LEVEL_MAX)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    pub feature_level_max: u32,
}

/// Longest path of a Unix socket in bytes: the system keeps it in 108, the last of which is 0.
const SOCKET_PATH_BYTES_MAX: usize = 107;

impl Config {
    /// `--peers` as pairs of name and address.
    pub fn peer_list(&self) -> Result<Vec<(String, String)>, String> {
        let mut list: Vec<(String, String)> = Vec::new();
        for peer in &self.peers {
            let (name, address) =
                name_and_address(peer).map_err(|right| format!("--peers: '{peer}': {right}"))?;
            if list.iter().any(|(other, _)| other == name) {
                return Err(format!("--peers names {name} twice; use one address for each broker"));
            }
            list.push((name.to_owned(), address.to_owned()));
        }
        Ok(list)
    }

    /// Refuses arguments that contradict each other or this machine.
    pub fn check(&self) -> Result<(), String> {
        if self.data.exists() && !self.data.is_dir() {
            return Err(format!("--data {} is not a folder", self.data.display()));
        }
        data_dir::check(&self.data)?;
        clock::check(SystemTime::now())?;
        let socket = self.client_socket.as_ref().map_or(0, |path| path.as_os_str().len());
        if socket > SOCKET_PATH_BYTES_MAX {
            return Err(format!(
                "the path of the Unix socket has {socket} bytes; use one of at most {SOCKET_PATH_BYTES_MAX}"
            ));
        }
        let listens = [
            ("--client-listen", self.client_listen),
            ("--peer-listen", self.peer_listen),
            ("--admin-listen", self.admin_listen),
            ("--metrics-listen", self.metrics_listen),
        ];
        for (at, (flag, address)) in listens.into_iter().enumerate() {
            if let Some((other, _)) =
                listens[..at].iter().find(|(_, other)| overlap(*other, address))
            {
                return Err(format!("{flag} {address} is taken by {other}; use another port"));
            }
        }
        // metrics are read at addresses that an administrator knows
        let unreachable =
            |(_, at): &&(_, SocketAddr)| at.ip().is_unspecified() && self.advertise_host.is_none();
        match listens[..3].iter().find(unreachable) {
            Some((flag, at)) => Err(format!("{flag} {at}: {UNREACHABLE}")),
            None => Ok(()),
        }
    }

    /// The address that clients use for a declared listener.
    pub(crate) fn advertised_for(&self, listener: &Listener, bound: SocketAddr) -> String {
        listener.advertise.get(&self.name).cloned().unwrap_or_else(|| self.advertised(bound))
    }

    /// The address others use for a listener.
    pub fn advertised(&self, bound: SocketAddr) -> String {
        match &self.advertise_host {
            Some(host) if host.contains(':') => format!("[{host}]:{}", bound.port()),
            Some(host) => format!("{host}:{}", bound.port()),
            None => bound.to_string(),
        }
    }
}

/// Returns true if two listeners cannot have these addresses.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let everywhere = one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() != 0 && one.port() == other.port() && (everywhere || one.ip() == other.ip())
}

/// The parts of `name=host:port`.
fn name_and_address(text: &str) -> Result<(&str, &str), String> {
    let form = || "use name=host:port, such as b1=192.0.2.7:7421".to_owned();
    let (of, address) = text.split_once('=').ok_or_else(form)?;
    let (at, port) = address.rsplit_once(':').ok_or_else(form)?;
    names::part(of)?;
    host(at)?;
    match port.parse::<u16>() {
        Ok(1..) => Ok((of, address)),
        _ => Err(format!("{}, with a port from 1 to 65535", form())),
    }
}

fn peer(text: &str) -> Result<String, String> {
    name_and_address(text).map(|_| text.to_owned())
}

fn cluster_id(text: &str) -> Result<String, String> {
    // brokers compare ids as text
    let is_id = uuid::Uuid::try_parse(text).is_ok_and(|id| id.to_string() == text);
    if text.is_empty() || is_id {
        return Ok(text.to_owned());
    }
    Err("use the id that `weir cluster status` prints, such as 67e55044-10b1-426f-9247-bb680e5fe0c8"
        .to_owned())
}

fn rack(text: &str) -> Result<String, String> {
    declare::rack(text.to_owned()).map_err(|_| {
        format!("use the name of a failure domain, at most {RACK_CHARS_MAX} characters on one line")
    })
}

/// The id becomes part of a file's name.
fn loss_id(text: &str) -> Result<String, String> {
    if names::is_label(text) {
        return Ok(text.to_owned());
    }
    Err("use at most 63 lower-case letters, digits and hyphens, such as outage-1".to_owned())
}

fn lost_write(text: &str) -> Result<u64, String> {
    text.parse()
        .map_err(|_| "use the whole number that the error of the last start names".to_owned())
}

fn at_least_one(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(0) => Err("nobody could connect; use 1 or more".to_owned()),
        Ok(count) => Ok(count),
        Err(_) => Err("use a whole number, 1 or more".to_owned()),
    }
}

/// Why an address without a host cannot be announced.
pub const UNREACHABLE: &str = "others cannot be sent to an address that names no machine; say by which host they reach this one, with --advertise-host";

/// An address to listen on: an IP address or a host of this machine, and a port.
pub fn listen_address(text: &str) -> Result<SocketAddr, String> {
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    let wrong = |why: String| {
        format!("use host:port, such as 127.0.0.1:7420, localhost:7420 or [::1]:7420: {why}")
    };
    let (host, port) = text
        .rsplit_once(':')
        .filter(|(host, _)| !host.is_empty())
        .ok_or_else(|| wrong("no port".into()))?;
    let port: u16 =
        port.parse().map_err(|_| wrong(format!("'{port}' is not a port, which is 0 to 65535")))?;
    let found: Vec<SocketAddr> =
        (host, port).to_socket_addrs().map_err(|e| wrong(e.to_string()))?.collect();
    // what clients try first for a name with addresses of both kinds
    let first = found.iter().find(|a| a.is_ipv4()).or(found.first());
    first.copied().ok_or_else(|| wrong(format!("'{host}' has no address")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_nobody_could_connect_with_are_refused() {
        let parse = |more: &[&str]| {
            Config::try_parse_from([&["weir-broker", "--data", "/nowhere"], more].concat())
        };
        for bad in ["0", "-1", "", "many", "99999999999999999999999"] {
            assert!(parse(&["--connections-max", bad]).is_err(), "{bad}");
        }
        assert_eq!(parse(&["--connections-max", "1"]).unwrap().connections_max, 1);
        for bad in ["", "B1", "b 1", "b/1", "b\n", &"b".repeat(254)] {
            assert!(parse(&["--name", bad]).is_err(), "{bad}");
        }
        assert_eq!(parse(&["--name", "b-1.zone-2"]).unwrap().check(), Ok(()));
    }

    #[test]
    fn arguments_that_contradict_each_other_are_refused_and_the_refusal_names_them() {
        let refusal = |more: &[&str]| {
            let line = [&["weir-broker", "--data", "/nowhere"], more].concat();
            let config = Config::try_parse_from(line).unwrap();
            config.peer_list().map(drop).and_then(|()| config.check()).expect_err(more[0])
        };
        for (line, says) in [
            (&["--peers", "b1=h:1,b2=h:2,b1=h:3"][..], "--peers names b1 twice"),
            (&["--peer-listen", "127.0.0.1:7420"], "is taken by --client-listen"),
            (&["--metrics-listen", "0.0.0.0:7422"], "is taken by --admin-listen"),
            (&["--client-socket", &"s".repeat(108)], "at most 107"),
        ] {
            let refused = refusal(line);
            assert!(refused.contains(says), "{refused}");
        }
        let free = ["client", "peer", "admin", "metrics"].map(|l| format!("--{l}-listen=[::1]:0"));
        let line = ["weir-broker", "--data=/nowhere"].map(str::to_owned).into_iter().chain(free);
        assert_eq!(Config::try_parse_from(line).unwrap().check(), Ok(()));
    }

    #[test]
    fn addresses_to_listen_on_may_name_this_machine() {
        assert_eq!(listen_address("127.0.0.1:7420"), Ok(SocketAddr::from(([127, 0, 0, 1], 7420))));
        assert!(
            listen_address("localhost:7420")
                .is_ok_and(|a| a.ip().is_loopback() && a.port() == 7420)
        );
        assert!(listen_address("[::1]:0").is_ok_and(|a| a.is_ipv6()));
        for bad in [
            "",
            "7420",
            ":7420",
            "127.0.0.1",
            "127.0.0.1:65536",
            "127.0.0.1:-1",
            "127.0.0.1:",
            "localhost:http",
        ] {
            assert!(listen_address(bad).is_err_and(|e| e.starts_with("use host:port")), "{bad}");
        }
    }

    #[test]
    fn an_announced_host_names_a_machine() {
        let config = |host: Option<&str>| {
            let mut arguments =
                vec!["weir-broker", "--data", "d", "--client-listen", "0.0.0.0:7420"];
            arguments.extend(host.iter().flat_map(|h| ["--advertise-host", *h]));
            Config::try_parse_from(arguments)
        };
        assert!(config(None).unwrap().check().unwrap_err().contains("--advertise-host"));
        let bound = SocketAddr::from(([0, 0, 0, 0], 7420));
        for (given, address) in [
            ("b1.example.com", "b1.example.com:7420"),
            ("::1", "[::1]:7420"),
            ("[::1]", "[::1]:7420"),
        ] {
            let config = config(Some(given)).unwrap();
            assert_eq!((config.check(), config.advertised(bound)), (Ok(()), address.to_owned()));
        }
        assert_eq!(host("b1.example.com."), Ok("b1.example.com.".to_owned()));
        let long = "b".repeat(254);
        for bad in
            ["0.0.0.0", "::", "", "b1:7420", "http://b1", "b 1", "-1", "b..1", ".", "999", &long]
        {
            assert!(config(Some(bad)).is_err(), "{bad}");
        }
    }
}
