//! A cluster of Weir with its topics, and the loads of `weir bench`.

use crate::load::block_on;
use crate::whole::{Whole, lacking};
use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use weir_client::Client;
use weir_harness::foreign::run;
use weir_harness::{
    Builder, Cluster, Process, Signal, http_get_blocking, metric, try_eventually_blocking,
};

/// Longest wait until partitions have leaders, or all their replicas.
const START_MAX: Duration = Duration::from_secs(180);

/// A running `weir serve`.
pub(crate) struct Weir {
    pub(crate) cluster: Cluster,
    /// Has its manifests and its log.
    folder: tempfile::TempDir,
}

pub(crate) fn brokers(count: u32) -> Builder {
    Cluster::builder().brokers(count)
}

/// Sums the series with a prefix over all brokers.
pub(crate) fn sum(cluster: &Cluster, prefix: &str) -> anyhow::Result<f64> {
    let at = |address| Ok(metric(&http_get_blocking(address, "/metrics")?, prefix));
    cluster.addresses("metrics").into_iter().map(at).sum()
}

/// Manifest of a topic. Further fields of its spec begin with a comma.
pub(crate) fn topic(name: &str, partitions: u32, replicas: u32, more: &str) -> String {
    manifest("Topic", name, &format!("partitions: {partitions}, replicas: {replicas}{more}"))
}

/// Manifest of a shared subscription from the beginning of a topic.
pub(crate) fn subscription(name: &str, topic: &str, more: &str) -> String {
    manifest("Subscription", name, &format!("topic: {topic}, mode: shared, start: earliest{more}"))
}

fn manifest(kind: &str, name: &str, spec: &str) -> String {
    format!(
        "apiVersion: weir.dev/v1alpha1\nkind: {kind}\nmetadata: {{name: {name}}}\n\
         spec: {{{spec}}}\n---\n"
    )
}

/// Returns a field of what `weir bench` has printed, such as `/latency_us/p99`.
pub(crate) fn number(printed: &Value, pointer: &str) -> anyhow::Result<f64> {
    printed.pointer(pointer).and_then(Value::as_f64).with_context(|| format!("no {pointer}"))
}

pub(crate) fn rate(printed: Value) -> anyhow::Result<f64> {
    number(&printed, "/records_per_second")
}

/// Returns the largest value that one of some processes has.
pub(crate) fn largest(processes: Vec<Process>, value: impl FnMut(Process) -> f64) -> f64 {
    processes.into_iter().map(value).fold(0.0, f64::max)
}

/// Returns the processor time of some processes together.
pub(crate) fn cpu_seconds(processes: Vec<Process>) -> f64 {
    processes.into_iter().map(|process| process.cpu_time().as_secs_f64()).sum()
}

impl Weir {
    /// Starts brokers, and waits until they have all that the manifests declare, with leaders.
    pub(crate) fn start(builder: Builder, manifests: &str) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let declared = folder.path().join("manifests");
        std::fs::create_dir(&declared)?;
        std::fs::write(declared.join("all.yaml"), manifests)?;
        let cluster = builder.manifests(declared).log(folder.path().join("log")).start();
        let weir = Self { cluster, folder };
        try_eventually_blocking(START_MAX, || {
            let known = &weir.known()?.metadata;
            let mut partitions = known.topics.iter().flat_map(|topic| &topic.partitions);
            let count = known.topics.len() + known.subscriptions.len();
            ensure!(count >= manifests.matches("kind: ").count(), "only {count} objects exist");
            ensure!(partitions.all(|partition| partition.leader != 0), "a leader is missing");
            Ok(())
        })?;
        Ok(weir)
    }

    /// Kills all brokers, and returns how long they need to serve again.
    pub(crate) fn restart(self) -> Duration {
        let builder = self.cluster.kill_all();
        let begun = std::time::Instant::now();
        let cluster = builder.start();
        let took = begun.elapsed();
        drop((cluster, self.folder));
        took
    }

    /// With `--secure`, returns the files of the CA and of the administrator's token.
    pub(crate) fn credentials(&self) -> Option<[&str; 2]> {
        let file = |name: &str| self.cluster.printed[name].as_str();
        Some([file("ca_file")?, file("admin_token_file")?])
    }

    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        let client = match self.credentials() {
            Some([ca, token]) => Client::builder().ca_file(ca).token_file(token),
            None => Client::builder(),
        };
        Ok(client.build(&self.cluster.servers)?)
    }

    /// Returns the present metadata.
    pub(crate) fn known(&self) -> anyhow::Result<Arc<weir_client::Cluster>> {
        block_on(async { Ok(self.client()?.refresh().await?) })
    }

    /// Addresses for Kafka's clients, separated by commas.
    pub(crate) fn kafka_servers(&self) -> String {
        self.cluster.addresses("kafka").join(",")
    }

    /// Returns the processes of the brokers.
    pub(crate) fn processes(&self) -> Vec<Process> {
        let names = (0..self.cluster.addresses("client").len()).map(|at| format!("weir-{at}"));
        names.filter_map(|name| self.cluster.process(&name)).collect()
    }

    /// Returns the process of the broker with an id.
    pub(crate) fn process_of(&self, id: u64) -> anyhow::Result<Process> {
        let known = self.known()?;
        let broker = known.metadata.brokers.iter().find(|broker| broker.id == id);
        let process = broker.and_then(|broker| self.cluster.process(&broker.name));
        process.with_context(|| format!("broker {id} does not run"))
    }

    /// Sum of a metric over all brokers.
    pub(crate) fn metric(&self, name: &str) -> anyhow::Result<f64> {
        sum(&self.cluster, &format!("{name} "))
    }

    /// Runs `weir bench` with arguments that are separated by spaces, and returns what it prints.
    pub(crate) fn bench(&self, arguments: &str) -> anyhow::Result<Value> {
        let mut weir = self.cluster.weir();
        let text = run(weir.args(["-o", "json", "bench"]).args(arguments.split_whitespace()));
        let line = text.lines().find(|line| line.starts_with('{'));
        Ok(serde_json::from_str(line.with_context(|| format!("no JSON in: {text}"))?)?)
    }

    /// Publishes, and checks that the acknowledged offsets have no gap.
    pub(crate) fn produce(
        &self,
        topic: &str,
        bytes: usize,
        records: u64,
        more: &str,
    ) -> anyhow::Result<Value> {
        let arguments =
            format!("produce --topic {topic} --records {records} --size {bytes} {more}");
        let done = self.bench(&arguments)?;
        ensure!(done["gaps"] == 0, "acknowledged offsets of {topic} have gaps: {done}");
        Ok(done)
    }

    /// Reads `records` records, which are all that were acknowledged.
    pub(crate) fn consume(&self, topic: &str, records: u64) -> anyhow::Result<Value> {
        let done = self.bench(&format!("consume --topic {topic} --records {records}"))?;
        ensure!(done["records"] == records, "{topic} lacks some of {records} records: {done}");
        Ok(done)
    }

    /// Median latency of a single record in flight, µs.
    pub(crate) fn latency(&self, topic: &str, records: u64, until: &str) -> anyhow::Result<f64> {
        let arguments = format!("latency --topic {topic} --records {records} --until {until}");
        number(&self.bench(&arguments)?, "/latency_us/p50")
    }

    /// Deletes the data of a broker, and waits until others lead all partitions.
    pub(crate) fn lose_disk(&self, name: &str) -> anyhow::Result<()> {
        let lost = self.id_of(name)?;
        let folder = self.cluster.data.path().join(name);
        self.cluster.kill_and(name, || std::fs::remove_dir_all(folder))?;
        self.until_led_without(lost)
    }

    pub(crate) fn id_of(&self, name: &str) -> anyhow::Result<u64> {
        Ok(self.known()?.metadata.brokers.iter().find(|b| b.name == name).context("no member")?.id)
    }

    pub(crate) fn until_led_without(&self, broker: u64) -> anyhow::Result<()> {
        try_eventually_blocking(START_MAX, || {
            let known = self.known()?;
            let mut partitions = known.metadata.topics.iter().flat_map(|topic| &topic.partitions);
            ensure!(partitions.all(|p| p.leader != 0 && p.leader != broker), "it still leads");
            Ok(())
        })
    }

    /// Waits until every partition and the metadata group have all their replicas, in sync.
    pub(crate) fn until_whole(&self) -> anyhow::Result<Whole> {
        Whole::wait(START_MAX, || {
            block_on(async {
                let client = self.client()?;
                let statuses = client.describe(&[]).await?;
                Ok(lacking(&client.cluster().metadata, &statuses))
            })
        })
    }

    /// Kills the leader of a topic's partition after some seconds of publishing, and returns the
    /// longest wait for an acknowledgement, ms. Compares the records read afterwards with the
    /// acknowledged ones.
    pub(crate) fn failover(&self, topic: &str, _: Whole, seconds: u64) -> anyhow::Result<f64> {
        let id = self.known()?.topic(topic).context("no topic")?.partitions[0].leader;
        let leader = self.process_of(id)?;
        std::thread::scope(|scope| {
            scope.spawn(|| {
                std::thread::sleep(Duration::from_secs(seconds));
                leader.signal(Signal::KILL);
            });
            let load = format!("--topic {topic} --seconds {} --keys 1 --rate 500", 3 * seconds - 1);
            number(&self.bench(&format!("verify {load}"))?, "/longest_pause_ms")
        })
    }
}
