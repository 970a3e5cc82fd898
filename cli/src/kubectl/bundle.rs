//! `kubectl weir support-bundle`: resources, events, logs and metrics in one archive.

use super::account::Flags;
use super::objects::{Objects, children, get, list, name, read, text};
use super::redact::Redactor;
use super::{forward, status};
use crate::counted;
use anyhow::Context as _;
use futures::StreamExt as _;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use weir_stderr::{outln, output};

/// Number of lines from the end of each log.
const TAIL: &str = "--tail=20000";
/// Port of the metrics of brokers and of the operator.
const METRICS_PORT: &str = ":9464";
const METRICS_WITHIN: Duration = Duration::from_secs(15);
/// Number of pods that are read at once.
const PODS_AT_ONCE: usize = 4;
const CHILDREN: &str = "statefulsets,services,poddisruptionbudgets,networkpolicies";

/// A path in the archive, and its content.
type Entry = (String, anyhow::Result<String>);

/// Reads the metrics through a forwarded port, to which NetworkPolicies do not apply.
async fn metrics(flags: &Flags, namespace: &str, pod: &str) -> anyhow::Result<String> {
    let (_kubectl, address) = forward::open(flags, namespace, pod, METRICS_PORT).await?;
    let mut response = String::new();
    let exchange = async {
        let mut stream = tokio::net::TcpStream::connect(&address).await?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\nhost: localhost\r\n\r\n").await?;
        stream.read_to_string(&mut response).await
    };
    tokio::time::timeout(METRICS_WITHIN, exchange).await.context("no response")??;
    let (head, body) = response.split_once("\r\n\r\n").context("no response")?;
    let status = head.lines().next().unwrap_or_default();
    anyhow::ensure!(status.contains(" 200"), "{status}");
    Ok(body.to_owned())
}

async fn of_pod(flags: &Flags, pod: &Value) -> Vec<Entry> {
    let namespace = text(&pod["metadata"]["namespace"]);
    let pod_name = name(pod);
    let mut entries = Vec::new();
    for container in list(&pod["status"]["containerStatuses"]) {
        let container_name = text(&container["name"]);
        // The logs of sidecars have formats and secrets that are not known here.
        if !["broker", "operator"].contains(&container_name) {
            continue;
        }
        let logs = ["logs", pod_name, "-n", namespace, "-c", container_name, TAIL];
        entries.push((format!("logs/{namespace}/{pod_name}.log"), read(flags, &logs).await));
        if container["restartCount"].as_u64().is_some_and(|count| count > 0) {
            let previous = read(flags, &[&logs[..], &["--previous"]].concat()).await;
            entries.push((format!("logs/{namespace}/{pod_name}.previous.log"), previous));
        }
        if !container["state"]["running"].is_null() {
            let metrics = metrics(flags, namespace, pod_name).await;
            entries.push((format!("metrics/{namespace}/{pod_name}.txt"), metrics));
        }
    }
    entries
}

fn archive(folder: &str, files: &[(String, String)], now_ms: u64) -> std::io::Result<Vec<u8>> {
    let gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    let mut archive = tar::Builder::new(gzip);
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now_ms / 1_000);
        archive.append_data(&mut header, format!("{folder}/{path}"), content.as_bytes())?;
    }
    archive.into_inner()?.finish()
}

pub(super) async fn write(flags: &Flags, file: Option<PathBuf>) -> anyhow::Result<()> {
    let now_ms = weir_proto::now_ms();
    let time = weir_admin::words::time(now_ms).replace(['-', ':'], "");
    let folder = format!("weir-{}-{}-{time}", flags.cluster.0, flags.cluster.1);
    let file = file.unwrap_or_else(|| format!("{folder}.tar.gz").into());
    anyhow::ensure!(!file.exists(), "{} exists; name another --file", file.display());
    let mut objects = Objects::read(flags).await?;
    let others = get(flags, &format!("{CHILDREN} {}", children(flags))).await;
    let others = objects.or_note(CHILDREN, others);
    let classes = get(flags, "storageclasses").await;
    let classes = objects.or_note("storage classes", classes).unwrap_or_default();
    // The parameters of some drivers are credentials.
    let class = |c: &Value| {
        json!({"name": name(c), "provisioner": c["provisioner"],
            "volumeBindingMode": c["volumeBindingMode"],
            "allowVolumeExpansion": c["allowVolumeExpansion"]})
    };
    let resources = [
        ("streamcluster", objects.cluster.clone()),
        ("declared", json!(objects.declared)),
        ("pods", json!(objects.pods)),
        ("claims", json!(objects.claims)),
        ("children", json!(others)),
        ("nodes", json!(objects.nodes)),
        ("storageclasses", classes.iter().map(class).collect()),
        ("operator", json!({"pods": objects.operators, "leases": objects.leases})),
        ("events", json!(objects.events)),
    ];
    let mut redactor = Redactor::default();
    resources.iter().for_each(|(_, value)| redactor.learn(value));
    let mut files = vec![("status.txt".to_owned(), redactor.text(&status::page(&objects, now_ms)))];
    for (kind, mut value) in resources {
        redactor.object(&mut value);
        files.push((format!("resources/{kind}.yaml"), serde_yaml_ng::to_string(&value)?));
    }
    let pods = Vec::from_iter(objects.pods.iter().flatten().chain(&objects.operators).cloned());
    let progress = indicatif::ProgressBar::new(pods.len() as u64);
    let reads = pods.iter().map(|pod| of_pod(flags, pod));
    let mut reads = futures::stream::iter(reads).buffered(PODS_AT_ONCE);
    while let Some(entries) = reads.next().await {
        progress.inc(1);
        for (path, content) in entries {
            let content = objects.or_note(&path, content);
            files.extend(content.map(|content| (path, redactor.text(&content))));
        }
    }
    progress.finish_and_clear();
    if !objects.unread.is_empty() {
        files.push(("missing.txt".to_owned(), redactor.text(&objects.unread.join("\n"))));
        let parts = counted(objects.unread.len() as u64, "part");
        output::note(format_args!("weir: {parts} could not be read; missing.txt says why"));
    }
    crate::private::write(&file, archive(&folder, &files, now_ms)?)?;
    Ok(outln!("{}", file.display())?)
}
