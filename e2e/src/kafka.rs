//! kcat produces and consumes in a group with TLS and SCRAM, at the names that a pod would use.

use crate::{Kubernetes, LONG, invalid};
use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use weir_crds::Subscription;
use weir_crds::access::{AccessPolicy, StreamUser};

/// Address of the local cluster's DNS server, as in `e2e/cluster/up.sh`.
const DNS: &str = crate::HOST;
/// Time limit of a run of kcat that is repeated if it fails.
const ATTEMPT: Duration = Duration::from_secs(60);
const ACCESS: &str = "{apiVersion: weir.dev/v1alpha1, kind: StreamUser, metadata: {name: kafka},
  spec: {}}
---
{apiVersion: weir.dev/v1alpha1, kind: AccessPolicy, metadata: {name: kafka}, spec: {rules: [
  {from: [{user: kafka}], allow: [Publish, Read], topics: [kafka]},
  {from: [{user: kafka}], allow: [Consume], subscriptions: [billing]}]}}";

/// Adds a Kafka listener, uses it through the Service, and reads the lag of the adopted group.
pub async fn run(k: &Kubernetes, home: &Path) -> anyhow::Result<()> {
    k.apply(&invalid::topic("kafka", "partitions: 3")).await?;
    k.apply(ACCESS).await?;
    let kafka =
        json!({"name": "kafka", "port": 9092, "protocol": "kafka", "authentication": ["scram"]});
    k.change_cluster(json!({"listeners": [{"name": "grpc", "port": 7420}, kafka]})).await?;
    k.topic_ready("kafka").await?;
    k.ready::<StreamUser>("kafka").await?;
    k.ready::<AccessPolicy>("kafka").await?;
    k.settings_are_loaded().await?;
    std::fs::write(home.join("ca.crt"), k.published_ca().await?)?;
    std::fs::write(home.join("resolv.conf"), format!("nameserver {DNS}\n"))?;
    let kcat = Kcat {
        home: home.to_owned(),
        bootstrap: "default.weir.svc.cluster.local:9092".to_owned(),
        user: k.secret("kafka-weir", "username").await?,
        password: k.secret("kafka-weir", "password").await?,
    };
    kcat.leave_lag(k).await?;
    // A change of the spec measures the backlog again, which otherwise takes five minutes.
    for hold in [false, true] {
        let spec = format!("topic: kafka, mode: group, holdRetention: {hold}");
        k.apply(&invalid::subscription("billing", &spec)).await?;
        k.ready::<Subscription>("billing").await?;
    }
    let status = async || k.api::<Subscription>().get("billing").await.ok()?.status;
    let shows_lag =
        async || status().await.filter(|s| (s.backlog, s.members) == (Some(7), Some(0)));
    if let Err(error) = k.until("the adopted group shows its lag", LONG, shows_lag).await {
        return Err(error.context(format!("its status is {:?}", status().await)));
    }
    println!("kcat produced and consumed in a group, whose Subscription shows its lag");
    Ok(())
}

struct Kcat {
    /// Folder with `ca.crt` and `resolv.conf`.
    home: PathBuf,
    bootstrap: String,
    user: String,
    password: String,
}

impl Kcat {
    /// Lets the group `billing` read and commit 30 records, and then produces 7 more.
    async fn leave_lag(&self, k: &Kubernetes) -> anyhow::Result<()> {
        k.until_ok("kcat lists the topic", LONG, async || {
            let listed = self.run(&["-L", "-J", "-t", "kafka", "-m", "20"], ATTEMPT).await?;
            let listed: Value = serde_json::from_str(&listed)?;
            let count = |list: &Value| list.as_array().map_or(0, Vec::len);
            let counts = (count(&listed["brokers"]), count(&listed["topics"][0]["partitions"]));
            ensure!(counts == (3, 3), "brokers or partitions are missing in {listed}");
            Ok(())
        })
        .await?;
        k.until_ok("kcat produces", LONG, async || self.produce(0..30, ATTEMPT).await).await?;
        let seen = RefCell::new(BTreeSet::new());
        // A run that reads nothing shows that the earlier ones have committed.
        k.until_ok("the group commits", LONG, async || {
            let group = ["-G", "billing", "-e", "-X", "auto.offset.reset=earliest", "kafka"];
            let read = self.run(&group, ATTEMPT).await?;
            seen.borrow_mut().extend(read.lines().map(str::to_owned));
            ensure!(read.is_empty(), "the group has not committed {read:?}");
            ensure!(seen.borrow().len() >= 30, "the group has read only {seen:?}");
            Ok(())
        })
        .await?;
        assert_eq!(seen.into_inner(), (0..30).map(|n| n.to_string()).collect());
        self.produce(30..37, LONG).await
    }

    /// Produces a record for each number, which is both its key and its value.
    async fn produce(&self, numbers: Range<u32>, within: Duration) -> anyhow::Result<()> {
        let file = self.home.join("records");
        std::fs::write(&file, numbers.map(|n| format!("{n}:{n}\n")).collect::<String>())?;
        let file = file.to_str().context("a path")?;
        let produce = ["-P", "-t", "kafka", "-K:", "-X", "enable.idempotence=true", "-l", file];
        self.run(&produce, within).await.map(drop)
    }

    /// Runs kcat with the cluster's DNS server in a mount namespace, and returns its output.
    async fn run(&self, arguments: &[&str], within: Duration) -> anyhow::Result<String> {
        let mut kcat = Command::new("unshare");
        let script = r#"mount --bind resolv.conf /etc/resolv.conf && exec kcat "$@""#;
        kcat.args(["--mount", "sh", "-c", script, "sh", "-q", "-u", "-E", "-b", &self.bootstrap]);
        for setting in [
            "broker.address.family=v4",
            "security.protocol=SASL_SSL",
            "ssl.ca.location=ca.crt",
            "sasl.mechanism=SCRAM-SHA-256",
            &format!("sasl.username={}", self.user),
            &format!("sasl.password={}", self.password),
        ] {
            kcat.args(["-X", setting]);
        }
        kcat.args(arguments).current_dir(&self.home).stdin(Stdio::null()).kill_on_drop(true);
        let ended = tokio::time::timeout(within, kcat.output()).await;
        let ended = ended.with_context(|| format!("kcat {arguments:?} has not ended"))??;
        let errors = String::from_utf8_lossy(&ended.stderr);
        ensure!(ended.status.success(), "kcat {arguments:?}: {errors}");
        Ok(String::from_utf8(ended.stdout)?)
    }
}
