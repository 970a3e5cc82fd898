//! Drills of the runbook on secure brokers. Each causes the trouble of a section, waits for the
//! metric of its alert, and runs the remedy. A command that the section prints is taken from there.
//!
//! The drills of CI use `weir serve --secure` and the helpers below. Those of `make remedies` use a
//! [`site::Site`], whose Prometheus evaluates the alerts of the chart.

mod archive;
mod availability;
mod damage;
mod groups;
mod latency;
mod load;
mod messages;
mod mistakes;
mod revocations;
mod site;
mod space;
mod stores;
mod subscriptions;
mod transactions;
mod unrepaired;
mod upgrades;
mod volumes;

use crate::cluster::{administrator, good, in_sync, make_topic, run};
use std::path::{Path, PathBuf};
use std::process::Command;
use weir_harness::{Builder, Cluster, eventually, programs};

/// Splits a command line, which may begin with `weir`.
fn arguments(line: &str) -> Vec<&str> {
    line.trim_start_matches("weir ").split_whitespace().collect()
}

fn weir(cluster: &Cluster, line: &str) -> String {
    good(cluster, &arguments(line), "")
}

/// Three brokers with the topic `t`.
async fn secure() -> Cluster {
    let cluster = Cluster::builder().brokers(3).secure().start();
    make_topic(&administrator(&cluster), "t", 1, 3).await;
    cluster
}

async fn started(down: Builder) -> Cluster {
    let cluster = down.start();
    in_sync(&administrator(&cluster), "t", 3).await;
    cluster
}

/// Waits until a metric is above 0 at some broker, or at none.
async fn alert(cluster: &Cluster, metric: &str, fires: bool) {
    eventually(metric, async || {
        let values = futures::future::join_all((0..3).map(|at| cluster.metric(at, metric))).await;
        values.iter().any(|value| *value > 0.0) == fires
    })
    .await;
}

/// Waits until the records of a topic begin with these words.
async fn has_records(cluster: &Cluster, topic: &str, expected: &[&str]) {
    first_words(|line| run(cluster, &arguments(line), ""), topic, expected).await;
}

/// [`has_records`] with a function that runs a command line.
async fn first_words(run: impl Fn(&str) -> (i32, String, String), topic: &str, expected: &[&str]) {
    eventually("the topic has its records", async || {
        let (_, out, notes) = run(&format!("consume {topic} --until-end -o raw"));
        let found = Vec::from_iter(out.lines().filter_map(|line| line.split(' ').next()));
        if found == expected { Ok(()) } else { Err(format!("{found:?} {notes}")) }
    })
    .await;
}

fn folders(data: &Path) -> [PathBuf; 3] {
    [0, 1, 2].map(|broker| data.join(format!("weir-{broker}")))
}

fn export(folders: &[PathBuf], to: &Path) {
    let mut broker = Command::new(programs().join("weir-broker"));
    assert!(broker.arg("export").args(folders).arg(to).status().unwrap().success());
}
