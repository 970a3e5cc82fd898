//! Clients of a drill's first broker, the files that their pods have, and the broker's metrics.

use super::site::{ADMINISTRATOR, BROKER, Site, until};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};
use weir_e2e::security::direct::with_token;
use weir_e2e::shell;
use weir_harness::Process;
use weir_proto::v1;
use weir_proto::v1::log_client::LogClient;
use weir_proto::v1::session_client::SessionClient;
use weir_tls::config;

pub(super) const CLIENT_PORT: u16 = 7420;

/// Reads a page of the metrics port of a pod.
pub(super) async fn page(ip: &str, path: &str) -> Result<String> {
    shell(&format!("curl -sS --noproxy '*' --max-time 30 http://{ip}:9464/{path}")).await
}

/// Returns the sum of a pod's series of this name whose labels contain a text.
pub(super) async fn metric(ip: &str, name: &str, label: &str) -> Result<f64> {
    let page = page(ip, "metrics").await?;
    let samples = page.lines().filter_map(|line| line.rsplit_once(' '));
    samples
        .filter(|(series, _)| series.split('{').next() == Some(name) && series.contains(label))
        .map(|(_, value)| Ok(value.parse::<f64>()?))
        .sum()
}

pub(super) async fn sign_in(channel: &Channel, token: &str) -> Result<(), Status> {
    let request = with_token(token, v1::WhoAmIRequest {});
    SessionClient::new(channel.clone()).who_am_i(request).await.map(drop)
}

impl Site {
    pub(super) async fn broker_ip(&self) -> Result<String> {
        Ok(self.get(BROKER).await?["status"]["podIP"].as_str().context("an address")?.to_owned())
    }

    pub(super) async fn metric(&self, name: &str, label: &str) -> Result<f64> {
        metric(&self.broker_ip().await?, name, label).await
    }

    pub(crate) async fn published_ca(&self) -> Result<String> {
        let map = self.get("ConfigMap/weir-default-ca").await?;
        Ok(map["data"]["ca.crt"].as_str().context("a CA")?.to_owned())
    }

    /// Returns a channel that trusts only this CA. It connects when it is used.
    pub(super) async fn channel_trusting(&self, ca: &str, port: u16) -> Result<Channel> {
        let tls = Arc::new(config::client(config::roots(ca)?, None)?);
        let name = format!("default.{}.svc", self.namespace);
        let connector = weir_tls::dial::connector(Some(name), move || Ok(Some(tls.clone())));
        Ok(self.endpoint(port).await?.connect_with_connector_lazy(connector))
    }

    pub(super) async fn endpoint(&self, port: u16) -> Result<Endpoint> {
        Ok(Endpoint::from_shared(format!("http://{}:{port}", self.broker_ip().await?))?)
    }

    pub(super) async fn channel(&self) -> Result<Channel> {
        self.channel_trusting(&self.published_ca().await?, CLIENT_PORT).await
    }

    pub(super) fn audience(&self) -> String {
        format!("weir.dev/{}/default", self.namespace)
    }

    /// Returns a token of this namespace's ServiceAccount `ops`.
    pub(super) async fn token_for(&self, audience: &str) -> Result<String> {
        let create = format!("kubectl create token {ADMINISTRATOR} --audience {audience}");
        Ok(self.run(&create).await?.trim().to_owned())
    }

    pub(super) async fn token(&self) -> Result<String> {
        self.token_for(&self.audience()).await
    }

    pub(super) fn fetch_request(&self) -> v1::FetchRequest {
        let topic = format!("{}/orders", self.namespace);
        v1::FetchRequest { topic, partition: Some(0), ..Default::default() }
    }

    /// Reads the topic `orders`.
    pub(super) async fn read(&self, channel: &Channel, token: &str) -> Result<(), Status> {
        let request = with_token(token, self.fetch_request());
        LogClient::new(channel.clone()).fetch(request).await.map(drop)
    }

    /// Starts an idle pod that mounts a volume at `/weir`, and returns the path at which this
    /// machine sees that mount.
    pub(super) async fn mount(
        &self,
        pod: &str,
        mut volume: Value,
        sub_path: Option<&str>,
    ) -> Result<PathBuf> {
        volume["name"] = json!("weir");
        let spec = json!({
            "serviceAccountName": ADMINISTRATOR,
            "terminationGracePeriodSeconds": 1,
            "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
            "volumes": [volume],
            "containers": [{"name": "pause", "image": "weir/pause:1",
                "volumeMounts": [{"name": "weir", "mountPath": "/weir", "subPath": sub_path}],
                "securityContext":
                    {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}}],
        });
        self.declare(pod, spec).await?;

        until(&format!("{pod} runs"), async || {
            let found = self.get(pod).await?;
            ensure!(found["status"]["phase"] == "Running", "{}", found["status"]);

            let uid = found["metadata"]["uid"].as_str().context("a uid")?;
            let processes = Process::all().filter(|process| process.read("cgroup").contains(uid));
            let mut mounts = processes.map(|process| process.file("root/weir"));
            mounts.find(|path| path.exists()).context("no process has the mount")
        })
        .await
    }
}
