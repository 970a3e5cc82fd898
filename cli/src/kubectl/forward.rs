//! Runs a command of `weir` in this process, with one `kubectl port-forward` for each broker.

use super::{Account, Flags, output_of};
use crate::Cli;
use crate::context::Connection;
use anyhow::Context as _;
use clap::Parser as _;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Child;

/// Time within which kubectl must listen.
const LISTENS_WITHIN: Duration = Duration::from_secs(15);

/// Runs the command to its end. Brokers that start meanwhile are not reached.
pub(super) async fn run(account: &Account, arguments: Vec<String>) -> anyhow::Result<()> {
    let cli = Cli::try_parse_from(["weir".to_owned()].into_iter().chain(arguments))?;
    let flags @ Flags { cluster: (namespace, name), .. } = &account.flags;
    let server = flags.server().await?;
    let (host, port) = server.rsplit_once(':').context("set --server to host:port")?;
    let selector = format!("app.kubernetes.io/name=weir-broker,weir.dev/cluster={name}");
    let mut list = flags.kubectl(&["get", "pods", "-n", namespace, "-l", &selector]);
    let pods = output_of(list.args(["-o", "jsonpath={.items[*].metadata.name}"])).await?;
    let started = pods.split_whitespace().map(|pod| forward(flags, pod, port));
    let (_running, tunnels): (Vec<_>, Vec<_>) =
        futures::future::join_all(started).await.into_iter().flatten().unzip();
    anyhow::ensure!(
        !tunnels.is_empty(),
        "no port of {namespace}/{name} was forwarded; check --cluster, or use kubectl weir run"
    );
    let ca = tempfile::NamedTempFile::new()?;
    std::fs::write(&ca, account.ca().await?)?;
    let connection = Connection {
        server: Some(Vec::from_iter(tunnels.iter().map(|(_, at)| at.as_str())).join(",")),
        ca_file: Some(ca.path().to_owned()),
        tls_server_name: Some(host.to_owned()),
        exec: Some(account.exec().await?),
        tunnels,
        ..Default::default()
    };
    crate::run(Cli { connection, ..cli }).await
}

/// Forwards a free port to a pod until the child is dropped. Returns the pod with its local
/// address, or `None` if kubectl fails, which prints its own errors.
async fn forward(flags: &Flags, pod: &str, port: &str) -> Option<(Child, (String, String))> {
    let mut kubectl = flags.kubectl(&["port-forward", pod, &format!(":{port}")]);
    kubectl.args(["-n", &flags.cluster.0, "--address", "127.0.0.1"]);
    let mut child = kubectl.stdout(Stdio::piped()).spawn().ok()?;
    let mut lines = BufReader::new(child.stdout.take()?).lines();
    // "Forwarding from 127.0.0.1:40000 -> 7420"
    let first = tokio::time::timeout(LISTENS_WITHIN, lines.next_line()).await.ok()?.ok()??;
    let address = first.split(' ').nth(2)?.to_owned();
    // kubectl writes a line for each connection, and ends if it cannot
    tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
    Some((child, (pod.to_owned(), address)))
}
