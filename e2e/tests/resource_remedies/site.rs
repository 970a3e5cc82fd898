//! The namespace of a drill, with its cluster and its confirmed messages.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;
use weir_e2e::{Kubernetes, LONG, NAMESPACE, shell, tool};
use weir_harness::try_eventually;

pub(crate) const CLUSTER: &str = "StreamCluster/default";
pub(super) const BROKER: &str = "Pod/default-broker-0";
pub(super) const ORDERS: &str = "Topic/orders";

/// The messages in the topic `orders`. Each has the header `amount: 500`.
pub(super) const MESSAGES: &str = "first\nsecond\nthird\n";

/// The ServiceAccount that administers the cluster of its namespace.
pub(crate) const ADMINISTRATOR: &str = "ops";

const VALUES: [&str; 8] = [
    "operator.replicas=1",
    "cluster.resources.requests.cpu=50m",
    "cluster.allowedNamespaces={weir}",
    "security.administrators[0].serviceAccount=weir/ops",
    "backup.enabled=true",
    "backup.target=s3://backups/nightly/",
    "backup.secretName=s3",
    "backup.schedule=0 0 29 2 *",
];

/// Repeats an attempt until it succeeds. It pauses longer than the harness, because many attempts
/// start programs.
pub(crate) async fn until<T>(what: &str, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let paced = async || {
        let result = attempt().await;
        if result.is_err() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        result
    };
    try_eventually(LONG / 2, paced).await.with_context(|| format!("waiting until {what}"))
}

/// A namespace. It is deleted with this value, unless it is that of the chart.
pub(crate) struct Site {
    pub(crate) k: Rc<Kubernetes>,
    pub(crate) namespace: &'static str,
}

impl Site {
    /// Creates a namespace without a cluster.
    pub(super) async fn empty(namespace: &'static str) -> Result<Self> {
        let mut k = Kubernetes::connect().await?;
        k.values.extend(VALUES.map(str::to_owned));
        if k.cluster().await.is_err() {
            k.install(None, &[])?;
        }
        Self::create(Rc::new(k), namespace).await
    }

    /// Creates a namespace without a cluster, for a suite that needs none of the chart either.
    pub(crate) async fn beside_operator(namespace: &'static str) -> Result<Self> {
        let k = Kubernetes::connect().await?;
        k.install(None, &["operator.replicas=1", "cluster.create=false"])?;
        Self::create(Rc::new(k), namespace).await
    }

    /// Creates a namespace with one broker and the topic `orders`.
    pub(super) async fn start(namespace: &'static str) -> Result<Self> {
        let site = Self::empty(namespace).await?;
        site.create_cluster(json!({})).await?;
        site.fill().await?;
        Ok(site)
    }

    /// Returns the chart's namespace, with three brokers and the topic `orders`.
    pub(super) async fn of_chart() -> Result<Self> {
        let site = Self::empty(NAMESPACE).await?;
        site.k.settled(3, LONG).await?;
        if site.get(ORDERS).await.is_err() {
            site.fill().await?;
        }
        Ok(site)
    }

    /// Creates a further namespace without a cluster.
    pub(crate) async fn neighbour(&self, namespace: &'static str) -> Result<Self> {
        Self::create(self.k.clone(), namespace).await
    }

    async fn create(k: Rc<Kubernetes>, namespace: &'static str) -> Result<Self> {
        k.namespace(namespace).await?;
        let site = Self { k, namespace };
        site.apply(&format!("ServiceAccount/{ADMINISTRATOR}"), json!({})).await?;
        Ok(site)
    }

    /// Lets the operator use the Secrets of this namespace.
    pub(crate) async fn admit_operator(&self) -> Result<()> {
        let role = "weir-operator-secrets";
        let binding = json!({
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
            "subjects": [{"kind": "ServiceAccount", "name": "weir-operator", "namespace": NAMESPACE}],
        });
        self.apply(&format!("RoleBinding/{role}"), binding).await
    }

    /// Starts one broker with these further fields in its spec.
    pub(super) async fn create_cluster(&self, mut spec: Value) -> Result<()> {
        self.admit_operator().await?;

        let administrator = format!("{}/{ADMINISTRATOR}", self.namespace);
        spec["authorization"]["administrators"] = json!([{"serviceAccount": administrator}]);
        spec["brokers"] = json!(1);
        spec["topicDefaults"] = json!({"replicas": 1});
        spec["storage"] = json!({"size": "1Gi"});
        spec["resources"] =
            json!({"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": "2Gi"}});
        self.declare(CLUSTER, spec).await?;
        self.ready(CLUSTER).await
    }

    /// Returns the `clusterRef` with which another namespace uses this cluster.
    pub(crate) fn reference(&self) -> Value {
        json!({"name": "default", "namespace": self.namespace})
    }

    /// Declares the topic `orders`, and publishes [`MESSAGES`].
    pub(super) async fn fill(&self) -> Result<()> {
        self.declare(ORDERS, json!({"partitions": 1})).await?;
        self.ready(ORDERS).await?;
        self.run(&format!("printf '{MESSAGES}' | weir publish orders --header amount=500")).await?;
        Ok(())
    }

    /// Checks that the topic `orders` has [`MESSAGES`].
    pub(super) async fn has_messages(&self) -> Result<()> {
        let found = self.run("weir consume orders --until-end -o raw").await?;
        ensure!(found == MESSAGES, "the topic has {found:?}");
        Ok(())
    }

    /// Consumes the backlog of a subscription.
    pub(super) async fn backlog(&self, subscription: &str) -> Result<String> {
        self.run(&format!("weir consume --subscription {subscription} --until-end -o raw")).await
    }

    /// Runs a script in which `kubectl` uses this namespace, and `weir` administers its cluster.
    pub(crate) async fn run(&self, script: &str) -> Result<String> {
        let namespace = self.namespace;
        let script = format!(
            "kubectl() {{ command kubectl -n {namespace} \"$@\"; }}\n\
             weir() {{ kubectl-weir -n {namespace} --cluster {namespace}/default \
             --service-account {ADMINISTRATOR} port-forward -- \"$@\"; }}\n{script}"
        );
        tokio::time::timeout(LONG / 2, shell(&script)).await.with_context(|| script.clone())?
    }

    /// Changes the cluster's spec, and waits until its broker has loaded the new settings.
    pub(super) async fn configure(&self, spec: Value) -> Result<()> {
        self.change(CLUSTER, spec).await?;
        self.ready(CLUSTER).await?;
        until("the broker has its settings", async || {
            let status = &self.get(CLUSTER).await?["status"];
            ensure!(status["security"]["brokersCurrent"] == 1, "{status}");
            Ok(())
        })
        .await
    }

    /// Waits until another pod than `before` runs the first broker.
    pub(super) async fn replaced(&self, before: &Value) -> Result<()> {
        until("the broker is ready in a new pod", async || {
            let pod = self.get(BROKER).await?;
            ensure!(pod["metadata"]["uid"] != before["metadata"]["uid"], "it is the same pod");
            ensure!(pod["status"]["containerStatuses"][0]["ready"] == true, "{}", pod["status"]);
            Ok(())
        })
        .await
    }

    /// Stops brokers until the ResourceQuota `full` is deleted.
    pub(super) async fn stop_brokers(&self, pods: &str) -> Result<()> {
        self.declare("ResourceQuota/full", json!({"hard": {"pods": "0"}})).await?;
        until("the quota is enforced", async || {
            ensure!(self.get("ResourceQuota/full").await?["status"]["used"].is_object());
            Ok(())
        })
        .await?;
        self.run(&format!("kubectl delete pod {pods} --grace-period=5")).await.map(drop)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if self.namespace == NAMESPACE {
            return;
        }
        let delete = ["delete", "namespace", self.namespace, "--wait=false"];
        if let Err(error) = Command::new(tool("kubectl")).args(delete).output() {
            println!("namespace {} stays: {error}", self.namespace);
        }
    }
}
