//! An installation of `weir-broker` processes with the certificates and the settings of
//! "Security without Kubernetes", and its Prometheus. Each broker has its own disk and clock.

use super::{arguments, first_words};
use crate::cluster::power::Power;
use crate::cluster::{in_sync, leader, make_topic, metadata_shows, refreshed, run_command};
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use weir_client::Client;
use weir_harness::manual::section;
use weir_harness::prometheus::Prometheus;
use weir_harness::{
    Addresses, Cluster, Folder, MEMORY_LIMIT, Signal, Spawned, eventually, eventually_blocking,
    foreign, free_address, is_ready, program, programs,
};

/// Starts a broker again if it asks for that.
const SUPERVISOR: &str = r#"while "$@"; code=$?; [ $code = 75 ]; do sleep 1; done; exit $code"#;

pub(super) struct Machine {
    pub(super) at: Addresses,
    pub(super) kafka: SocketAddr,
    pub(super) power: Power,
    /// Folder of the program for the next start.
    pub(super) programs: PathBuf,
}

pub(super) struct Site {
    running: BTreeMap<usize, Spawned>,
    /// The last machine is a spare.
    pub(super) machines: Vec<Machine>,
    pub(super) prometheus: Prometheus,
    /// The administrator.
    pub(super) client: Client,
    pub(super) data: Folder,
    servers: String,
}

/// Setting up.
impl Site {
    /// Starts brokers with the topic `t`, which has the record `kept`.
    pub(super) async fn running(brokers: usize) -> Self {
        let mut site = Self::stopped(brokers);
        site.open().await;
        site
    }

    pub(super) fn stopped(brokers: usize) -> Self {
        Self::in_folder(Cluster::builder().data, brokers)
    }

    pub(super) fn in_folder(data: Folder, brokers: usize) -> Self {
        let machine = |_| Machine {
            at: Addresses::free(),
            kafka: free_address(),
            power: Power::new(),
            programs: programs(),
        };
        let machines = Vec::from_iter((0..=brokers).map(machine));
        let prometheus = Prometheus::start(machines.iter().map(|machine| machine.at.metrics));

        let issue = "certificates --folder . --trust-domain prod.weir --lifetime 3000d \
            --broker weir-0,weir-1,weir-2,weir-3 --host 127.0.0.1 --client admin";
        foreign::run(Command::new(program()).args(arguments(issue)).current_dir(data.path()));

        let file = |name| data.path().join(name);
        let servers = machines[..brokers].iter().map(|machine| machine.at.client.to_string());
        let servers = Vec::from_iter(servers).join(",");
        let client = Client::builder().ca_file(file("ca.crt"));
        let client = client.certificate_files(file("admin.crt"), file("admin.key"));
        let client = client.build(&servers).unwrap();

        let site = Self { running: BTreeMap::new(), machines, prometheus, client, data, servers };
        site.configure("");
        site
    }

    /// Writes the manual's settings, with a Kafka listener and further sections.
    pub(super) fn configure(&self, sections: &str) {
        let printed = section("security/standalone.md", "Start the brokers").block("internal:");
        for (at, machine) in self.machines.iter().enumerate() {
            let kafka = format!(
                "- {{name: kafka, protocol: kafka, port: {}, authentication: [certificate], \
                 certificate: {{chain: serving.crt, key: serving.key}}}}\nclientCertificates:",
                machine.kafka.port()
            );
            fs::write(self.file("new"), printed.replace("clientCertificates:", &kafka) + sections)
                .unwrap();
            fs::rename(self.file("new"), self.file(&format!("{at}.yaml"))).unwrap();
        }
    }

    /// Turns a new stopped site into one like [`Self::running`].
    pub(super) async fn open(&mut self) {
        self.start(0..self.size()).await;
        self.create_topic("t").await;
        self.weir("publish t kept");
        self.is_healthy().await;
        self.prometheus.shows(&format!("sum(up) == {}", self.size())).await;
    }

    /// Returns the number of brokers without the spare.
    pub(super) fn size(&self) -> usize {
        self.machines.len() - 1
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.data.path().join(name)
    }

    pub(super) fn volume(&self, at: usize) -> PathBuf {
        self.file(&format!("weir-{at}"))
    }
}

/// Processes.
impl Site {
    /// Starts a broker after the shell commands `setup`, with a new log.
    pub(super) fn spawn(&mut self, at: usize, setup: &str) {
        let machine = &self.machines[at];
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{setup}\n{SUPERVISOR}"), "sh"]);
        shell.arg(machine.programs.join("weir-broker")).arg(format!("--name=weir-{at}"));
        shell.args(machine.at.arguments(&self.volume(at)));
        shell.arg("--settings").arg(self.file(&format!("{at}.yaml")));
        if self.size() > 1 {
            let peer = |peer: usize| format!("weir-{peer}={}", self.machines[peer].at.peer);
            let peers = Vec::from_iter((0..self.size().max(at + 1)).map(peer));
            shell.args(["--peers", &peers.join(",")]);
        }

        shell.envs(machine.power.variables(&self.volume(at)));
        shell.env("WEIR_LOG", "info").env("WEIR_MEMORY_LIMIT", MEMORY_LIMIT.to_string());
        let log = fs::File::create(self.file(&format!("{at}.log"))).unwrap();
        shell.stdout(log.try_clone().unwrap()).stderr(log);
        assert!(self.running.insert(at, Spawned::new(&mut shell)).is_none());
    }

    /// Starts brokers, and waits until they are ready.
    pub(super) async fn start(&mut self, brokers: impl IntoIterator<Item = usize> + Clone) {
        for at in brokers.clone() {
            self.spawn(at, "");
        }
        for at in brokers {
            eventually("the broker is ready", async || {
                is_ready(self.machines[at].at.metrics).await
            })
            .await;
        }
    }

    pub(super) fn stop(&mut self, brokers: impl IntoIterator<Item = usize>) {
        for at in brokers {
            let child = || self.running[&at].process().family().get(1).copied();
            eventually_blocking("the broker runs", child).signal(Signal::TERM);
            assert_eq!(self.exit_code(at), 0);
        }
    }

    pub(super) fn kill(&mut self, at: usize) {
        self.running.remove(&at);
    }

    /// Waits until a broker ends.
    pub(super) fn exit_code(&mut self, at: usize) -> i32 {
        self.running.remove(&at).unwrap().output().status.code().unwrap()
    }

    /// Restarts all brokers with clocks that are ahead by this time.
    pub(super) async fn restart_in(&mut self, seconds: i64) {
        self.stop(0..self.size());
        for machine in &self.machines {
            machine.power.jump(seconds);
        }
        self.start(0..self.size()).await;
    }

    /// Lets the spare join, runs a command that drains the broker `ID`, and switches that broker off.
    pub(super) async fn replace(&mut self, at: usize, drain: &str) {
        self.weir(&format!("cluster add weir-{}", self.size()));
        self.start([self.size()]).await;

        let id = self.id(at).await;
        self.weir(&drain.replace("ID", &id.to_string()));
        metadata_shows(&self.client, "the drained broker has left", |known| {
            known.metadata.brokers.iter().all(|broker| broker.id != id)
        })
        .await;
        self.kill(at);
    }

    pub(super) fn log(&self, at: usize) -> String {
        fs::read_to_string(self.file(&format!("{at}.log"))).unwrap_or_default()
    }

    /// Waits until a broker logs these words, and returns the line.
    pub(super) async fn logs(&self, words: &str) -> String {
        eventually(words, async || {
            let logs = String::from_iter((0..self.size()).map(|at| self.log(at)));
            logs.lines().find(|line| line.contains(words)).map(String::from)
        })
        .await
    }
}

/// What an administrator does and sees.
impl Site {
    pub(super) fn command(&self, line: &str) -> Command {
        let mut weir = Command::new(program());
        weir.args(arguments(line)).current_dir(self.data.path());
        weir.env("WEIR_SERVER", &self.servers).env("WEIR_CA_FILE", "ca.crt");
        weir.env("WEIR_CERT_FILE", "admin.crt").env("WEIR_KEY_FILE", "admin.key");
        weir
    }

    /// Returns exit code, standard output and standard error of a command line.
    pub(super) fn run(&self, line: &str) -> (i32, String, String) {
        run_command(&mut self.command(line), "")
    }

    /// Returns the output of a command line that must succeed.
    #[track_caller]
    pub(super) fn weir(&self, line: &str) -> String {
        let (code, output, errors) = self.run(line);
        assert_eq!(code, 0, "{line:.200}: {errors}");
        output
    }

    /// Repeats a command until its output or its errors have these words.
    pub(super) async fn prints(&self, line: &str, words: &str) {
        eventually(&format!("`{line}` prints {words}"), async || {
            let (_, output, errors) = self.run(line);
            let text = output + &errors;
            if text.contains(words) { Ok(()) } else { Err(text) }
        })
        .await;
    }

    pub(super) async fn create_topic(&self, name: &str) {
        make_topic(&self.client, name, 1, self.size() as u32).await;
        in_sync(&self.client, name, self.size()).await;
    }

    pub(super) async fn has_records(&self, topic: &str, expected: &[&str]) {
        first_words(|line| self.run(line), topic, expected).await;
    }

    /// Waits until every partition has a leader and all its replicas.
    pub(super) async fn is_healthy(&self) {
        let whole = " 0 without leader, 0 under-replicated, 0 moving";
        self.prints("cluster status", whole).await;
    }

    pub(super) async fn id(&self, at: usize) -> u64 {
        let known = refreshed(&self.client).await;
        let named = known.metadata.brokers.iter().filter(|b| b.name == format!("weir-{at}"));
        named.map(|broker| broker.id).max().unwrap()
    }

    /// Returns the machine that leads a topic.
    pub(super) async fn leader(&self, topic: &str) -> usize {
        leader(&self.client, topic).await.1.trim_start_matches("weir-").parse().unwrap()
    }

    pub(super) async fn fires(&self, alerts: &[&str]) {
        futures::future::join_all(alerts.iter().map(|alert| self.prometheus.fires(alert))).await;
    }

    pub(super) async fn is_quiet(&self, alerts: &[&str]) {
        for alert in alerts {
            self.prometheus.is_quiet(alert, self.running.len()).await;
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for at in 0..self.machines.len() {
                let log = self.log(at);
                let last = log.lines().skip(log.lines().count().saturating_sub(20));
                last.for_each(|line| println!("weir-{at}: {line}"));
            }
        }
    }
}
