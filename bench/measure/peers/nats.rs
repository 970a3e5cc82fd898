//! NATS JetStream: three servers with a stream in files. By default they sync it every two minutes.
//! `nats bench` publishes asynchronously, and awaits 500 acknowledgements at a time.

use super::output::{number_after, number_before};
use crate::costs::{Cost, Publishing, SERVERS_US, WARM_UP_DIVISOR};
use crate::load::{Load, flush_disk};
use crate::native::{ACKNOWLEDGED, PEAK_MEMORY};
use crate::table::{Figures, Table, summary, take_turns};
use crate::weir::{brokers, largest};
use anyhow::{Context as _, ensure};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use weir_harness::foreign::{Servers, cache, run};
use weir_harness::{PATIENCE, Process, free_address, try_eventually_blocking};

const SERVER: &str = "github.com/nats-io/nats-server/v2@v2.15.2";
const CLIENT: &str = "github.com/nats-io/natscli/nats@v0.5.1";
// Further settings of JetStream.
const DEFAULT: &str = "";
const SYNCED: &str = ", sync_interval: always";

pub(crate) fn figures(load: &Load) -> anyhow::Result<Figures> {
    Nats::start(DEFAULT)?.figures(load)
}

pub(crate) fn synced_figures(load: &Load) -> anyhow::Result<Figures> {
    Nats::start(SYNCED)?.figures(load)
}

/// Each system has its own client, because none serves both. A stream has one leader, so Weir's
/// topic has one partition.
pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    let names = ["Weir", "NATS", "NATS with `sync_interval: always`"];
    let records = load.scaled(200_000);
    let mut turns = take_turns(load.rounds, &names, |at| match at {
        0 => turn_of_weir(records, load.singles()),
        1 => Nats::start(DEFAULT)?.turn(records, load.singles()),
        _ => Nats::start(SYNCED)?.turn(records, load.singles()),
    })?;
    let latency = |turn: &Figures| turn.get(ACKNOWLEDGED).context("no latency");
    let (weir, others) = turns.split_first_mut().context("no turns")?;
    for nats in others {
        for (ours, theirs) in weir.iter().zip(nats) {
            let ratio = latency(ours)? / latency(theirs)?;
            theirs.put("ratio of Weir's latency to NATS's", ratio);
        }
    }
    Ok(summary(&names, &turns))
}

fn turn_of_weir(records: u64, singles: u64) -> anyhow::Result<Figures> {
    let publishing = Publishing { partitions: 1, replicas: 3, bytes: 1_024, records };
    let (weir, cost) = publishing.on_new(brokers(3))?;
    weir.latency(Publishing::TOPIC, singles.div_ceil(WARM_UP_DIVISOR), "acked")?;
    let latency_us = weir.latency(Publishing::TOPIC, singles, "acked")?;
    Ok(compared(latency_us, &cost, weir.processes()))
}

fn compared(latency_us: f64, cost: &Cost, servers: Vec<Process>) -> Figures {
    let mut out = Figures::default();
    out.put(ACKNOWLEDGED, latency_us);
    out.put("publish 1 KiB to three brokers, records/s", cost.rate);
    out.put(SERVERS_US, cost.cpu_us);
    out.put(PEAK_MEMORY, largest(servers, Process::peak_mib));
    out
}

/// Returns the path of a program, which it builds the first time.
fn installed(module: &str, name: &str) -> PathBuf {
    let bin = cache("nats-2.15.2");
    if !bin.join(name).exists() {
        run(Command::new("go").args(["install", module]).env("GOBIN", &bin).env("GOFLAGS", ""));
    }
    bin.join(name)
}

/// Starts one server with the default settings, and returns it with its address.
pub(crate) fn single() -> (Servers, SocketAddr) {
    let servers = Servers::default();
    let address = free_address();
    let text = format!("listen: {address}\njetstream {{store_dir: {:?}}}\n", servers.path("data"));
    let config = servers.file("nats.conf", &text);

    servers.start("nats", Command::new(installed(SERVER, "nats-server")).arg("-c").arg(config));
    servers.until_open("nats", address);
    (servers, address)
}

/// Three running servers.
struct Nats {
    servers: Servers,
    /// The program `nats`.
    client: PathBuf,
    /// Address at which the client connects.
    address: SocketAddr,
}

impl Nats {
    fn start(settings: &str) -> anyhow::Result<Self> {
        let server = installed(SERVER, "nats-server");
        let client = installed(CLIENT, "nats");
        flush_disk();
        let servers = Servers::default();
        let [clients, peers] = [(); 2].map(|()| [(); 3].map(|()| free_address()));
        let routes = peers.map(|peer| format!("nats://{peer}")).join(",");
        for (at, (client, peer)) in clients.into_iter().zip(peers).enumerate() {
            let name = format!("nats-{at}");
            let text = format!(
                "listen: {client}\nserver_name: {name}\n\
                 jetstream {{store_dir: {:?}, max_file: 100GB{settings}}}\n\
                 cluster {{name: bench, listen: {peer}, routes: [{routes}]}}\n",
                servers.path(&name)
            );
            let config = servers.file(&format!("{name}.conf"), &text);
            servers.start(&name, Command::new(&server).arg("-c").arg(config));
        }
        for (at, client) in clients.into_iter().enumerate() {
            servers.until_open(&format!("nats-{at}"), client);
        }
        let nats = Self { servers, client, address: clients[0] };
        // No stream can be created until the metadata has a leader.
        try_eventually_blocking(PATIENCE, || {
            let output = nats.bench("sync", "probe", 100, 1).output()?;
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            Ok(())
        })?;
        Ok(nats)
    }

    fn figures(&self, load: &Load) -> anyhow::Result<Figures> {
        let mut out = Figures::default();
        for (size, bytes, records) in load.sizes() {
            let rate = self.publish(&format!("three{bytes}"), bytes, records / 5)?;
            out.put(format!("publish {size} to three brokers, records/s"), rate);
        }
        out.put(ACKNOWLEDGED, self.latency("latency", load.singles())?);
        out.put(PEAK_MEMORY, largest(self.servers.processes(), Process::peak_mib));
        Ok(out)
    }

    /// Does the same as [`turn_of_weir`].
    fn turn(&self, records: u64, singles: u64) -> anyhow::Result<Figures> {
        self.publish("warmload", 1_024, records.div_ceil(WARM_UP_DIVISOR))?;
        let publish = || self.publish("load", 1_024, records);
        let cost = Cost::of_writing(&self.servers.processes(), records, publish)?;
        self.latency("warmlatency", singles.div_ceil(WARM_UP_DIVISOR))?;
        let latency_us = self.latency("latency", singles)?;
        Ok(compared(latency_us, &cost, self.servers.processes()))
    }

    /// Records per second.
    fn publish(&self, stream: &str, bytes: usize, records: u64) -> anyhow::Result<f64> {
        let mut bench = self.bench("async --batch 500", stream, bytes, records);
        number_before(&run(&mut bench), " msgs/sec")
    }

    /// Median latency of a single record in flight, µs.
    fn latency(&self, stream: &str, records: u64) -> anyhow::Result<f64> {
        number_after(&run(&mut self.bench("sync", stream, 100, records)), "P50: ")
    }

    /// Returns the command that publishes to a new stream.
    fn bench(&self, how: &str, stream: &str, bytes: usize, records: u64) -> Command {
        let arguments = format!(
            "--server nats://{} bench js pub {how} --stream {stream} --size {bytes} --msgs \
             {records} --no-progress --replicas 3 --storage file --create --purge {stream}.subject",
            self.address
        );
        let mut command = Command::new(&self.client);
        command.args(arguments.split(' '));
        command
    }
}
