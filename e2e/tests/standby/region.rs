//! A cluster with an archive, in a namespace of its own.

use super::bank::{PARTITIONS, TOPICS};
use crate::resource_remedies::site::{ADMINISTRATOR, CLUSTER, Site, until};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tempfile::TempDir;
use weir_client::Client;
use weir_harness::s3::S3;

pub(super) const SECRET: &str = "bucket";

pub(super) struct Region<'a> {
    pub(super) site: &'a Site,
    /// Namespace of the topics and the clients. It is part of the topics' names in the archive.
    home: &'a Site,
    brokers: usize,
    /// Has the CA and the token of the clients.
    files: TempDir,
}

pub(super) fn url(prefix: &str) -> String {
    format!("s3://archives/{prefix}")
}

impl<'a> Region<'a> {
    /// Prepares the namespace, and declares the topics for its cluster, which does not exist yet.
    pub(super) async fn new(
        site: &'a Site,
        home: &'a Site,
        brokers: usize,
        s3: &S3,
    ) -> Result<Self> {
        let variables = BTreeMap::from_iter(s3.variables());
        site.admit_operator().await?;
        site.apply(&format!("Secret/{SECRET}"), json!({"stringData": variables})).await?;

        let region = Self { site, home, brokers, files: tempfile::tempdir()? };
        for topic in TOPICS {
            let spec = json!({"topicName": topic, "partitions": PARTITIONS, "replicas": brokers,
                "clusterRef": site.reference()});
            home.declare(&region.resource_of(topic), spec).await?;
        }
        Ok(region)
    }

    fn resource_of(&self, topic: &str) -> String {
        format!("Topic/{topic}-{}", self.site.namespace)
    }

    /// Applies the whole StreamCluster, with its archive at this prefix.
    pub(super) async fn apply(&self, prefix: &str, standby: Option<Value>) -> Result<()> {
        let home = self.home.namespace;
        let mut spec = json!({
            "brokers": self.brokers,
            "storage": {"size": "1Gi"},
            "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": "2Gi"}},
            "allowedNamespaces": [home],
            "authorization": {"administrators": [{"serviceAccount": format!("{home}/{ADMINISTRATOR}")}]},
            "deletionPolicy": "Delete",
            "archive": {"url": url(prefix), "secretName": SECRET, "interval": "2s"},
        });
        if let Some(standby) = standby {
            spec["standby"] = standby;
        }
        self.site.declare(CLUSTER, spec).await
    }

    pub(super) async fn cluster_id(&self) -> Result<String> {
        let cluster = self.site.get(CLUSTER).await?;
        Ok(cluster["status"]["clusterId"].as_str().context("a cluster id")?.to_owned())
    }

    /// Waits until a field of `status.archive` has a value.
    pub(super) async fn reports(&self, field: &str, value: Value) -> Result<()> {
        until(&format!("{} reports the {field} {value}", self.site.namespace), async || {
            let status = &self.site.get(CLUSTER).await?["status"];
            ensure!(status["archive"][field] == value, "{status}");
            Ok(())
        })
        .await
    }

    pub(super) async fn topics_show(&self, reason: &str) -> Result<()> {
        for topic in TOPICS {
            self.home.shows(&self.resource_of(topic), reason).await?;
        }
        Ok(())
    }

    /// Waits until the cluster is a primary with a current archive, and returns a client.
    pub(super) async fn serving(&self) -> Result<Client> {
        self.reports("role", json!("Primary")).await?;
        self.site.ready(CLUSTER).await?;
        self.site.shows(CLUSTER, "Current").await?;
        self.topics_show("Serving").await?;
        until("all brokers are ready", async || self.connect().await).await
    }

    /// The tests cannot resolve the names of pods, so the client is given their addresses.
    async fn connect(&self) -> Result<Client> {
        let namespace = self.site.namespace;
        let request = format!(
            "kubectl create token {ADMINISTRATOR} --duration 2h --audience weir.dev/{namespace}/default"
        );
        let ca_file = self.files.path().join("ca.crt");
        let token_file = self.files.path().join("token");
        std::fs::write(&ca_file, self.site.published_ca().await?)?;
        std::fs::write(&token_file, self.home.run(&request).await?.trim())?;

        let mut builder = Client::builder()
            .ca_file(ca_file)
            .token_file(token_file)
            .server_name(format!("default.{namespace}.svc"));
        let mut addresses = Vec::new();
        for name in self.broker_names() {
            let status = &self.site.get(&format!("Pod/{name}")).await?["status"];
            ensure!(status["containerStatuses"][0]["ready"] == true, "{name}: {status}");

            let address = format!("{}:7420", status["podIP"].as_str().context("an address")?);
            builder = builder.tunnel(name, &address);
            addresses.push(address);
        }
        Ok(builder.build(&addresses.join(","))?)
    }

    fn broker_names(&self) -> impl Iterator<Item = String> {
        (0..self.brokers).map(|ordinal| format!("default-broker-{ordinal}"))
    }

    /// Returns the uids of the brokers' pods.
    pub(super) async fn pods(&self) -> Result<String> {
        self.site.run("kubectl get pods -o 'jsonpath={.items[*].metadata.uid}'").await
    }

    /// Deletes all pods and volumes. The StatefulSet creates empty ones.
    pub(super) async fn lose_volumes(&self) -> Result<()> {
        let list = "kubectl get pvc -o 'jsonpath={.items[*].metadata.uid}'";
        let claims = self.site.run(list).await?;
        let delete = "kubectl delete pvc --all --wait=false\n\
                      kubectl delete pods --all --grace-period=1 --wait=false";
        self.site.run(delete).await?;

        until("the volumes are gone", async || {
            let left = self.site.run(list).await?;
            ensure!(claims.split_whitespace().all(|uid| !left.contains(uid)), "{left}");
            Ok(())
        })
        .await
    }

    /// Deletes the StreamCluster with its volumes.
    pub(super) async fn delete(&self) -> Result<()> {
        let delete = "kubectl delete streamcluster default --cascade=foreground\n\
                      kubectl delete pods,pvc --all";
        self.site.run(delete).await.map(drop)
    }
}
