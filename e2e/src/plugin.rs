//! `kubectl weir`, run on this machine, and the tests of `status` and `support-bundle`.

use crate::deployment::scale_operator;
use crate::{Kubernetes, LONG, NAMESPACE, faults, invalid, tool};
use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::DeleteParams;
use serde_json::json;
use tokio::process::Command;

/// Number of lines of the status among which the cause must be.
const FIRST_LINES: usize = 3;

/// Returns the command `kubectl weir`.
pub fn command() -> anyhow::Result<Command> {
    let path = format!("{}:{}", tool("").display(), std::env::var("PATH")?);
    let mut plugin = Command::new(weir_harness::program());
    plugin.arg0("kubectl-weir").env("PATH", path).kill_on_drop(true);
    Ok(plugin)
}

async fn run(arguments: &[&str]) -> anyhow::Result<std::process::Output> {
    Ok(tokio::time::timeout(LONG, command()?.args(arguments).output()).await??)
}

/// Runs the plugin with the words of a line, and returns its output. An error has its messages.
pub async fn plugin(line: &str) -> anyhow::Result<String> {
    let said = run(&Vec::from_iter(line.split(' '))).await?;
    let [notes, output] = [&said.stderr, &said.stdout].map(|text| String::from_utf8_lossy(text));
    print!("$ kubectl weir {line}\n{notes}{output}");
    ensure!(said.status.success(), "{notes}");
    Ok(output.into_owned())
}

/// Waits until one of the first lines of a cluster's status has a reason and these words.
pub async fn names(k: &Kubernetes, cluster: &str, reason: &str, words: &str) -> anyhow::Result<()> {
    let cluster = format!("--cluster={NAMESPACE}/{cluster}");
    let is_named = async || {
        let output = run(&["status", &cluster]).await?;
        let page = String::from_utf8([output.stdout, output.stderr].concat())?;
        let mut first = page.lines().take(FIRST_LINES);
        ensure!(first.any(|line| line.contains(reason) && line.contains(words)), "{page}");
        println!("{page}");
        Ok(())
    };
    k.until_ok(&format!("kubectl weir status names {reason}"), LONG, is_named).await.map(drop)
}

/// The bundle of the default cluster has logs and metrics, and no line of a private key.
pub async fn bundle_has_no_secret(k: &Kubernetes) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("bundle.tar.gz").display().to_string();
    let written = run(&["support-bundle", "--file", &file]).await?;
    ensure!(written.status.success() && written.stderr.is_empty(), "{written:?}");
    let content = Command::new("tar").args(["-xzOf", &file]).output().await?.stdout;
    let content = String::from_utf8(content)?;
    for part in ["kind: StatefulSet", "\nweir_disk_full", "\nweir_operator_", " INFO "] {
        ensure!(content.contains(part), "the bundle lacks {part}");
    }
    let files = k.api::<Secret>().get("default-tls").await?.data.context("no files")?;
    let files = Vec::from_iter(files.values().map(|file| String::from_utf8_lossy(&file.0)));
    let keys =
        files.iter().filter_map(|file| file.split_once("PRIVATE KEY-----\n")?.1.lines().next());
    let keys = Vec::from_iter(keys);
    ensure!(!keys.is_empty() && keys.iter().all(|key| !content.contains(key)));
    Ok(())
}

/// Breaks the default cluster in the ways that need one that runs, and leaves it broken.
pub async fn names_faults_of_a_running_cluster(k: &Kubernetes) -> anyhow::Result<()> {
    let shows = async |reason: &str, words: &str| names(k, "default", reason, words).await;
    shows("is healthy", "").await?;
    k.apply(&invalid::topic("wide", "replicas: 3")).await?;
    k.topic_ready("wide").await?;
    let doctor = run(&["-n", NAMESPACE, "port-forward", "--", "doctor"]).await?;
    println!("{}", String::from_utf8_lossy(&doctor.stdout));
    ensure!(doctor.status.success() && doctor.stderr.is_empty(), "{doctor:?}");
    k.apply(&invalid::subscription("lost", "topic: absent")).await?;
    shows("TopicNotFound", "weir/lost").await?;
    k.scale(1).await?;
    shows("DrainRefused", "weir/wide").await?;
    k.scale(3).await?;
    k.change_cluster(json!({"paused": true})).await?;
    shows("Paused", "spec.paused").await?;
    k.change_cluster(json!({"paused": null})).await?;
    scale_operator(k, 0).await?;
    shows("OperatorGone", "stale").await?;

    let pods = k.api::<Pod>();
    let node = pods.get("default-broker-1").await?.spec.and_then(|spec| spec.node_name);
    let node = node.context("no node")?;
    let home = k.home.as_deref().context("not a local cluster")?;
    faults::command(home, &format!("stop-node-{}", node.rsplit('-').next().unwrap_or("0"))).await?;
    shows("NodeNotReady", &node).await?;
    pods.delete("default-broker-1", &DeleteParams::default().grace_period(1)).await?;
    shows("PodTerminating", "default-broker-1").await
}
