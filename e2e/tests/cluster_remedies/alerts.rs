//! Evaluates the chart's alerts on the metrics of the operator and of one cluster.

use super::cluster::Cluster;
use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::ListParams;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use weir_e2e::prometheus::Prometheus;
use weir_e2e::{LONG, NAMESPACE, chart};
use weir_harness::try_eventually;

pub(super) struct Alerts(Prometheus);

impl Alerts {
    /// Scrapes the pods that run now, with the labels of the chart's PodMonitors.
    pub(super) async fn watch(cluster: &Cluster<'_>) -> anyhow::Result<Self> {
        Prometheus::scraping(&targets(cluster).await?, false).map(Self)
    }

    /// As [`Self::watch`], and evaluates the rules with their delays.
    pub(super) async fn evaluate(cluster: &Cluster<'_>) -> anyhow::Result<Self> {
        Prometheus::alerting(&targets(cluster).await?).map(Self)
    }

    /// Keeps scraping the pods while they are replaced. Returns only after a failure.
    pub(super) async fn follow(&self, cluster: &Cluster<'_>) -> anyhow::Result<()> {
        loop {
            self.0.retarget(&targets(cluster).await?)?;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Returns the alerts that have been `pending` or `firing` since the start.
    pub(super) fn seen(&self, state: &str) -> anyhow::Result<BTreeSet<String>> {
        let series =
            self.0.query(&format!("last_over_time(ALERTS{{alertstate='{state}'}}[1h])"))?;
        let names = series.iter().filter_map(|one| one["metric"]["alertname"].as_str());
        Ok(names.map(str::to_owned).collect())
    }

    /// Waits until the expression of an alert has a series with this reason.
    pub(super) async fn names(&self, alert: &str, reason: &str) -> anyhow::Result<()> {
        let expression = expression(alert)?;
        try_eventually(LONG, async || {
            let series = self.0.query(&expression)?;
            ensure!(series.iter().any(|one| one["metric"]["reason"] == reason), "{series:?}");
            Ok(())
        })
        .await
        .with_context(|| format!("waiting until {alert} names {reason}"))
    }

    /// Waits until the expression of an alert has this number of series.
    pub(super) async fn count_is(&self, alert: &str, count: usize) -> anyhow::Result<()> {
        self.has_series(&expression(alert)?, count).await.context(alert.to_owned())
    }

    /// Waits until no broker responds to Prometheus.
    pub(super) async fn await_no_broker(&self) -> anyhow::Result<()> {
        self.has_series("weir_cluster_brokers", 0).await
    }

    async fn has_series(&self, expression: &str, count: usize) -> anyhow::Result<()> {
        try_eventually(LONG, async || {
            let series = self.0.query(expression)?;
            ensure!(series.len() == count, "it has the series {series:?}");
            Ok(())
        })
        .await
    }
}

/// A pod that does not run is no target.
async fn targets(cluster: &Cluster<'_>) -> anyhow::Result<Vec<(String, Value)>> {
    let operators = ListParams::default().labels("app.kubernetes.io/name=weir-operator");
    let operators = cluster.k.api::<Pod>().list(&operators).await?;

    let target = |pod: Pod| {
        let name = pod.labels().get("weir.dev/cluster").cloned().unwrap_or_default();
        let labels = json!({"namespace": NAMESPACE, "pod": pod.name_any(), "weir_cluster": name});
        Some((format!("{}:9464", pod.status?.pod_ip?), labels))
    };
    Ok(cluster.pods().await?.into_iter().chain(operators).filter_map(target).collect())
}

fn expression(alert: &str) -> anyhow::Result<String> {
    let file: Value = serde_yaml_ng::from_slice(&std::fs::read(chart().join("rules.yaml"))?)?;
    let groups = file["groups"].as_array().context("groups")?;
    let mut rules = groups.iter().filter_map(|group| group["rules"].as_array()).flatten();
    let rule = rules.find(|rule| rule["alert"] == alert).context("the alert")?;
    Ok(rule["expr"].as_str().context("an expression")?.to_owned())
}
