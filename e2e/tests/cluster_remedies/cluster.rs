//! The StreamCluster of one drill. A topic of the same name has the messages that must survive.

use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{ListParams, Patch, PatchParams};
use serde_json::{Value, json};
use std::process::Command;
use std::time::{Duration, Instant};
use weir_crds::{StreamCluster, StreamClusterStatus};
use weir_e2e::invalid::topic;
use weir_e2e::{Kubernetes, LONG, NAMESPACE, is_settled, shell, tool};
use weir_harness::try_eventually;

/// Prints the messages of a cluster's topic.
const MESSAGES: &str = "seq 100";

/// Keeps the drills that wait at once from occupying the API server.
const POLL_PAUSE: Duration = Duration::from_secs(1);

/// Field manager of [`Cluster::change`].
pub(super) const MANAGER: &str = "an-administrator";

/// The cluster is deleted when this is dropped.
pub(super) struct Cluster<'a> {
    pub(super) k: &'a Kubernetes,
    pub(super) name: &'a str,
}

/// Returns a `spec.template` with these fields in the broker's container.
pub(super) fn broker_template(mut fields: Value) -> Value {
    fields["name"] = json!("broker");
    json!({"spec": {"containers": [fields]}})
}

impl<'a> Cluster<'a> {
    /// Declares a cluster of one small broker, unless `fields` of the spec say otherwise.
    pub(super) async fn declare(
        k: &'a Kubernetes,
        name: &'a str,
        fields: Value,
    ) -> anyhow::Result<Self> {
        let mut spec = json!({"brokers": 1, "deletionPolicy": "Delete", "storage": {"size": "1Gi"},
            "authorization": {"sameNamespace": ["Publish", "Read"]},
            "resources": {"requests": {"cpu": "50m", "memory": "8Mi"}, "limits": {"memory": "1Gi"}}});
        for (field, value) in fields.as_object().context("fields")? {
            spec[field] = value.clone();
        }

        let cluster = json!({"apiVersion": "weir.dev/v1alpha1", "kind": "StreamCluster",
            "metadata": {"name": name}, "spec": spec});
        k.apply(&cluster.to_string()).await?;
        Ok(Self { k, name })
    }

    /// Declares a cluster, and publishes its messages.
    pub(super) async fn start(
        k: &'a Kubernetes,
        name: &'a str,
        fields: Value,
    ) -> anyhow::Result<Self> {
        let cluster = Self::declare(k, name, fields).await?;
        cluster.fill().await?;
        Ok(cluster)
    }

    /// Publishes the messages, with a replica on every broker.
    pub(super) async fn fill(&self) -> anyhow::Result<()> {
        self.settles().await?;
        let replicas = self.get().await?.spec.brokers;
        self.topic(self.name, &format!("partitions: 1, replicas: {replicas}")).await?;

        let publish = format!("{} port-forward -- publish {}", self.plugin(), self.name);
        shell(&format!("{MESSAGES} | {publish}")).await.map(drop)
    }

    /// Declares or changes a topic.
    pub(super) async fn topic(&self, name: &str, spec: &str) -> anyhow::Result<()> {
        let spec = format!("{spec}, clusterRef: {{name: {}}}", self.name);
        self.k.apply(&topic(name, &spec)).await?;
        self.k.topic_ready(name).await.map(drop)
    }

    /// Returns `kubectl weir` with the options for this cluster.
    pub(super) fn plugin(&self) -> String {
        format!("kubectl weir -n {NAMESPACE} --cluster {NAMESPACE}/{}", self.name)
    }

    async fn get(&self) -> kube::Result<StreamCluster> {
        self.k.api().get(self.name).await
    }

    pub(super) async fn status(&self) -> anyhow::Result<StreamClusterStatus> {
        self.get().await?.status.context("a status")
    }

    fn selector(&self) -> ListParams {
        let labels = format!("app.kubernetes.io/name=weir-broker,weir.dev/cluster={}", self.name);
        ListParams::default().labels(&labels)
    }

    pub(super) async fn pods(&self) -> anyhow::Result<Vec<Pod>> {
        Ok(self.k.api().list(&self.selector()).await?.items)
    }

    pub(super) async fn pod_uids(&self) -> anyhow::Result<Vec<String>> {
        Ok(self.pods().await?.iter().filter_map(|pod| pod.uid()).collect())
    }

    /// Returns a field of each volume claim, separated by spaces.
    pub(super) async fn claims(&self, pointer: &str) -> anyhow::Result<String> {
        let claims = self.k.api::<PersistentVolumeClaim>().list(&self.selector()).await?;
        let field = |claim| Some(json!(claim).pointer(pointer)?.as_str()?.to_owned());
        Ok(Vec::from_iter(claims.iter().filter_map(field)).join(" "))
    }

    /// Merges fields into the spec.
    pub(super) async fn change(&self, spec: Value) -> anyhow::Result<()> {
        let parameters = PatchParams { field_manager: Some(MANAGER.into()), ..Default::default() };
        let patch = Patch::Merge(json!({"spec": spec}));
        self.k.api::<StreamCluster>().patch(self.name, &parameters, &patch).await?;
        Ok(())
    }

    /// Waits until the operator has seen the spec, and the cluster passes a check.
    pub(super) async fn until(
        &self,
        what: &str,
        check: impl Fn(&StreamCluster) -> bool,
    ) -> anyhow::Result<()> {
        let begun = Instant::now();
        let attempt = async || {
            tokio::time::sleep(POLL_PAUSE).await;
            let cluster = self.get().await?;
            let status = cluster.status.as_ref().context("a status")?;
            let is_observed = status.observed_generation == cluster.metadata.generation;
            ensure!(is_observed && check(&cluster), "{}", json!(status.conditions));
            Ok(())
        };

        let what = format!("{} {what}", self.name);
        try_eventually(LONG, attempt).await.with_context(|| format!("waiting until {what}"))?;
        println!("{what} after {:.0?}", begun.elapsed());
        Ok(())
    }

    /// Waits for a condition with this reason, and with these words in its message.
    pub(super) async fn shows(&self, reason: &str, words: &str) -> anyhow::Result<()> {
        self.until(&format!("shows {reason} '{words}'"), |cluster| has(cluster, reason, words))
            .await
    }

    /// Waits until no condition has this reason.
    pub(super) async fn ends(&self, reason: &str) -> anyhow::Result<()> {
        self.until(&format!("ends {reason}"), |cluster| !has(cluster, reason, "")).await
    }

    async fn settles(&self) -> anyhow::Result<()> {
        self.until("settles", |cluster| {
            let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
            is_settled(cluster, cluster.spec.brokers)
                && has(cluster, "Settled", "")
                && conditions.all(|c| c.type_ != "Reconciling" && c.type_ != "Stalled")
        })
        .await
    }

    /// Waits until the spec is carried out, and checks that all messages are there.
    pub(super) async fn recovers(&self) -> anyhow::Result<()> {
        self.settles().await?;

        let consume = format!("port-forward -- consume {} --until-end -o raw", self.name);
        let messages = shell(&format!("{} {consume}", self.plugin())).await?;
        ensure!(messages == shell(MESSAGES).await?, "{} has {messages:?}", self.name);
        Ok(())
    }
}

fn has(cluster: &StreamCluster, reason: &str, words: &str) -> bool {
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|condition| condition.reason == reason && condition.message.contains(words))
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        let delete = ["-n", NAMESPACE, "delete", "topic,streamcluster", self.name, "--wait=false"];
        if let Err(error) = Command::new(tool("kubectl")).args(delete).status() {
            println!("{} is not deleted: {error}", self.name);
        }
    }
}
