//! The broker processes of a run. Unlike those of `weir serve`, they stay down until told to start.

use crate::scenario::arrangement::Arrangement;
use crate::scenario::steps::Fault;
use serde_json::json;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use tempfile::TempDir;
use weir_harness::{
    Addresses, Broker, Signal, SmallDisk, eventually, free_address, http_get, is_ready, metric,
    programs,
};

const ZONES: usize = 3;
const DISK_MIB: u32 = 800;
/// With this much free space and no reserve, a broker refuses publishes but keeps running.
const FULL_MIB: u64 = 32;

#[derive(Clone, Copy)]
pub(super) struct Ports {
    pub native: Addresses,
    pub amqp: SocketAddr,
}

pub(super) struct Brokers {
    pub ports: Vec<Ports>,
    processes: Vec<Option<Broker>>,
    /// Empty unless the run fills disks.
    disks: Vec<SmallDisk>,
    has_archive: bool,
    folder: TempDir,
}

impl Brokers {
    pub(super) async fn start(arrangement: &Arrangement, has_small_disks: bool) -> Self {
        let count = arrangement.brokers;
        let folder = tempfile::tempdir().unwrap();
        let mount = |index| SmallDisk::mount(folder.path().join(format!("weir-{index}")), DISK_MIB);
        let disks = if has_small_disks { (0..count).map(mount).collect() } else { Vec::new() };

        let ports = (0..count).map(|_| Ports { native: Addresses::free(), amqp: free_address() });
        let mut brokers = Self {
            ports: ports.collect(),
            processes: (0..count).map(|_| None).collect(),
            disks,
            has_archive: arrangement.has_archive,
            folder,
        };
        brokers.recover().await;
        brokers
    }

    fn spawn(&self, index: usize) -> Broker {
        let name = format!("weir-{index}");
        let ports = self.ports[index];
        let listener = |protocol: &str, address: SocketAddr| {
            json!({
                "name": protocol, "protocol": protocol, "port": address.port(),
                "tls": "Off", "authentication": ["anonymous"],
            })
        };
        let mut settings = json!({
            "listeners": [listener("grpc", ports.native.client), listener("amqp", ports.amqp)],
            "authorization": {"mode": "Off"},
            "declare": "all",
        });
        if self.has_archive {
            let url = format!("file://{}/archive", self.folder.path().display());
            settings["archive"] = json!({"url": url, "interval": "1s"});
        }
        let file = self.folder.path().join(format!("{name}.yaml"));
        std::fs::write(&file, settings.to_string()).unwrap();

        let peers = self.ports.iter().enumerate();
        let peers = peers.map(|(index, ports)| format!("weir-{index}={}", ports.native.peer));
        let mut command = Command::new(programs().join("weir-broker"));
        command.args(["--name", &name, "--peers", &Vec::from_iter(peers).join(",")]);
        command.args(["--rack", &format!("zone-{}", index % ZONES)]);
        command.env("WEIR_TEST_SMALL_ARCHIVE", "1");
        command.arg("--settings").arg(file).stderr(Stdio::piped());
        let mut broker = Broker::spawn(&mut command, &self.folder.path().join(&name), ports.native);

        // The audit log has a line for each declaration, which would bury the errors.
        let log = BufReader::new(broker.child.stderr.take().unwrap()).lines().map_while(Result::ok);
        let errors = log.filter(|line| !line.contains(r#""target":"audit""#));
        std::thread::spawn(move || errors.for_each(|line| eprintln!("{name}: {line}")));
        broker
    }

    /// Returns once the brokers no longer run, or their disks are full.
    pub(super) async fn fail(&mut self, brokers: &[usize], fault: Fault) {
        self.assert_running();
        let signal = match fault {
            Fault::Stop => Signal::TERM,
            Fault::Kill => Signal::KILL,
            Fault::Freeze => Signal::STOP,
            Fault::FullDisk => return self.fill_disks(brokers).await,
        };
        for index in brokers {
            self.processes[*index].as_ref().unwrap().child.process().signal(signal);
        }

        for index in brokers.iter().filter(|_| fault != Fault::Freeze) {
            let mut child = self.processes[*index].take().unwrap().child;
            let status = eventually("the broker ends", async || child.try_wait().unwrap()).await;
            assert!(status.success() || fault == Fault::Kill, "broker {index} stops: {status}");
        }
    }

    async fn fill_disks(&self, brokers: &[usize]) {
        for index in brokers {
            let reserve = self.folder.path().join(format!("weir-{index}/reserve"));
            self.disks[*index].leave(FULL_MIB);
            eventually("the broker gives up its reserve", async || !reserve.exists()).await;
            self.disks[*index].leave(FULL_MIB);
        }
    }

    /// Starts or continues all brokers, and waits until they are ready.
    pub(super) async fn recover(&mut self) {
        self.disks.iter().for_each(SmallDisk::free);
        for index in 0..self.ports.len() {
            match &self.processes[index] {
                Some(broker) => broker.child.process().signal(Signal::CONT),
                None => self.processes[index] = Some(self.spawn(index)),
            }
        }

        for ports in self.ports.clone() {
            eventually("the broker is ready", async || {
                self.assert_running();
                is_ready(ports.native.metrics).await
            })
            .await;
        }
    }

    /// Prints how often gateways have added records from their replicas, since the last starts.
    pub(super) async fn print_offers(&self) {
        let mut pages = String::new();
        for ports in &self.ports {
            pages += &http_get(ports.native.metrics, "/metrics").await.unwrap();
        }

        let count = |outcome: &str| {
            metric(&pages, &format!("weir_zone_offers_total{{outcome=\"{outcome}\""))
        };
        println!("offers: {} accepted, {} refused", count("accepted"), count("refused"));
    }

    pub(super) fn assert_running(&mut self) {
        for broker in self.processes.iter_mut().flatten() {
            assert_eq!(broker.child.try_wait().unwrap(), None, "a broker has ended by itself");
        }
    }
}
