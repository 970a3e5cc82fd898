//! Runs one `kubectl port-forward` for each broker, for a command of `weir` in this process or for
//! other clients.

use super::account::{Account, Flags, output_of};
use crate::consume::Stop;
use crate::context::Connection;
use anyhow::Context as _;
use clap::Parser;
use serde_json::Value;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Child;
use weir_stderr::{outln, output};

/// Time within which kubectl must listen.
const LISTENS_WITHIN: Duration = Duration::from_secs(15);
/// Pause before a port is forwarded again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Runs the command to its end. A broker that restarts meanwhile is reached again, but not one that
/// is added.
pub(super) async fn run<C: Parser>(
    account: &Account,
    arguments: Vec<String>,
    weir: impl AsyncFnOnce(C, Connection) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let cli = C::try_parse_from(["weir".to_owned()].into_iter().chain(arguments))?;
    let flags @ Flags { cluster: (namespace, name), .. } = &account.flags;
    let server = flags.server().await?;
    let (host, port) = server.rsplit_once(':').context("set --server to host:port")?;
    let selector = format!("app.kubernetes.io/name=weir-broker,weir.dev/cluster={name}");
    let mut list = flags.kubectl(&["get", "pods", "-n", namespace, "-l", &selector]);
    let pods = output_of(list.args(["-o", "jsonpath={.items[*].metadata.name}"])).await?;
    let ports = format!(":{port}");
    let started = pods.split_whitespace().map(|pod| forward(flags, pod, &ports));
    let (running, tunnels): (Vec<_>, Vec<_>) =
        futures::future::join_all(started).await.into_iter().flatten().unzip();
    anyhow::ensure!(
        !tunnels.is_empty(),
        "no port of {namespace}/{name} was forwarded; check --cluster, or use kubectl weir run"
    );
    let keep = |(kubectl, (pod, at)): (Child, (String, String))| {
        let ports = format!("{}:{port}", at.rsplit(':').next().unwrap_or_default());
        renew(flags, kubectl, pod, ports)
    };
    let renewed = futures::future::join_all(running.into_iter().zip(tunnels.clone()).map(keep));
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
    tokio::select! {
        ended = weir(cli, connection) => ended,
        _ = renewed => unreachable!("there is a tunnel, and it is renewed without end"),
    }
}

/// Forwards the same ports again whenever kubectl has ended, as it does when its pod restarts.
async fn renew(flags: &Flags, mut kubectl: Child, pod: String, ports: String) {
    loop {
        let _ = kubectl.wait().await;
        tokio::time::sleep(RETRY_AFTER).await;
        if let Some((again, _)) = forward(flags, &pod, &ports).await {
            kubectl = again;
        }
    }
}

/// Forwards the ports that the brokers advertise for a listener, until a signal arrives. kubectl
/// ends when its pod restarts, and is then started again. Brokers that are added are not reached.
pub(super) async fn keep_open(flags: &Flags, listener: &str) -> anyhow::Result<()> {
    let (namespace, name) = &flags.cluster;
    let object = format!("streamclusters.weir.dev/{name}");
    let mut get = flags.kubectl(&["get", &object, "-n", namespace, "-o", "json"]);
    let cluster: Value = serde_json::from_str(&output_of(&mut get).await?)?;
    let elements = |part: &str, field: &str| cluster[part][field].as_array().into_iter().flatten();
    let is_named = |l: &&Value| l["name"] == listener && l["exposure"]["type"] == "PortForward";
    let port = &elements("spec", "listeners").find(is_named).with_context(|| {
        format!("{namespace}/{name} has no listener '{listener}' with the exposure PortForward")
    })?["port"];
    let brokers = elements("status", "externalAddresses").filter(|at| at["listener"] == listener);
    let brokers = brokers.filter_map(|at| at["broker"].as_str().zip(at["address"].as_str()));
    let keep = async |(pod, address): (&str, &str)| -> anyhow::Result<()> {
        let ports = format!("{}:{port}", address.rsplit(':').next().unwrap_or_default());
        loop {
            if let Some((mut kubectl, _)) = forward(flags, pod, &ports).await {
                outln!("{address} reaches {pod}")?;
                kubectl.wait().await?;
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    };
    let mut stop = Stop::new()?;
    tokio::select! {
        () = stop.requested() => Ok(()),
        ended = futures::future::try_join_all(brokers.map(keep)) => {
            ended?;
            anyhow::bail!("the status of {namespace}/{name} has no address of '{listener}'; retry")
        }
    }
}

/// Forwards `ports` to a broker's pod, as [`open`] does. Returns the pod with its local address, or
/// prints the error.
async fn forward(flags: &Flags, pod: &str, ports: &str) -> Option<(Child, (String, String))> {
    let opened = open(flags, &flags.cluster.0, pod, ports).await;
    let print =
        |error| output::note(format_args!("weir: no port of {pod} is forwarded: {error:#}"));
    opened.map(|(child, address)| (child, (pod.to_owned(), address))).map_err(print).ok()
}

/// Returns true for what kubectl prints when a client has merely closed its connection.
fn is_noise(line: &str) -> bool {
    ["error copying from", "connection reset by peer", "broken pipe"]
        .iter()
        .any(|t| line.contains(t))
}

/// Forwards `ports`, as kubectl takes them, to a pod until the child is dropped. Returns the local
/// address.
pub(super) async fn open(
    flags: &Flags,
    namespace: &str,
    pod: &str,
    ports: &str,
) -> anyhow::Result<(Child, String)> {
    let mut kubectl = flags.kubectl(&["port-forward", pod, ports]);
    kubectl.args(["-n", namespace, "--address", "127.0.0.1"]);
    let mut child = kubectl.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    let mut errors = BufReader::new(child.stderr.take().expect("piped")).lines();
    let first = tokio::time::timeout(LISTENS_WITHIN, lines.next_line()).await;
    // "Forwarding from 127.0.0.1:40000 -> 7420"
    let first = first.context("kubectl does not listen")??.unwrap_or_default();
    let Some(address) = first.split(' ').nth(2) else {
        let _ = child.kill().await;
        let mut last = "kubectl has ended".to_owned();
        while let Ok(Some(line)) = errors.next_line().await {
            last = line;
        }
        anyhow::bail!(last);
    };
    // kubectl writes a line for each connection, and ends if it cannot
    tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
    tokio::spawn(async move {
        while let Ok(Some(line)) = errors.next_line().await {
            if !is_noise(&line) {
                output::note(line);
            }
        }
    });
    Ok((child, address.to_owned()))
}
