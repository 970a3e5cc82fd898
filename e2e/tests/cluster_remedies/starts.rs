//! A broker with data gets a pod that cannot start. Each remedy reveals the next cause.

use super::cluster::{Cluster, broker_template};
use super::installation::shared;
use anyhow::Context as _;
use k8s_openapi::api::core::v1::ResourceQuota;
use serde_json::{Value, json};
use weir_e2e::{Kubernetes, LONG, kubectl, shell};

/// Creates a priority class whose pods may have 1Gi of memory, so that other drills have no quota.
async fn limit_memory(k: &Kubernetes, name: &str) -> anyhow::Result<()> {
    kubectl(&format!("create priorityclass {name}")).await?;
    let scope = json!({"scopeName": "PriorityClass", "operator": "In", "values": [name]});
    let quota = json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": name},
        "spec": {"hard": {"limits.memory": "1Gi"}, "scopeSelector": {"matchExpressions": [scope]}}});
    k.apply(&quota.to_string()).await?;

    let is_enforced = async || k.api::<ResourceQuota>().get(name).await.ok()?.status?.used;
    k.until("the quota is enforced", LONG, is_enforced).await.map(drop)
}

/// Returns a spec that exceeds the quota, and needs a node, a ConfigMap and an image of this name.
fn mistakes(name: &str, container: Value) -> Value {
    let mut template = broker_template(container);
    template["spec"]["priorityClassName"] = json!(name);
    template["spec"]["volumes"] = json!([{"name": "extra", "configMap": {"name": name}}]);
    template["spec"]["containers"][0]["volumeMounts"] =
        json!([{"name": "extra", "mountPath": "/extra"}]);

    json!({"template": template, "resources": {"limits": {"memory": "2Gi"}},
        "placement": {"nodeSelector": {"pool": name}},
        "image": format!("weir:{name}"), "imagePullPolicy": "Never"})
}

/// Drill: PodRefused; Unschedulable; PodNotStarted; ImagePullFailed; Crashed
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn a_broker_returns_when_its_spec_is_corrected() -> anyhow::Result<()> {
    let (_turn, k) = shared().await?;
    let cluster = Cluster::start(&k, "corrected", json!({})).await?;
    limit_memory(&k, "corrected").await?;
    let mut spec = mistakes("corrected", json!({}));
    spec["template"]["spec"]["securityContext"] = json!({"runAsNonRoot": false});
    spec["resources"]["requests"] = json!({"cpu": "1000"});
    cluster.change(spec).await?;

    let mut crashing =
        broker_template(json!({"env": [{"name": "WEIR_DUAL_STACK", "value": "perhaps"}]}));
    crashing["spec"]["volumes"] = Value::Null;
    for (reason, words, correction) in [
        ("PodRefused", "PodSecurity", json!({"template": {"spec": {"securityContext": null}}})),
        ("PodRefused", "exceeded quota", json!({"resources": {"limits": {"memory": "1Gi"}}})),
        ("Unschedulable", "selector", json!({"placement": {"nodeSelector": null}})),
        ("Unschedulable", "Insufficient cpu", json!({"resources": {"requests": {"cpu": "50m"}}})),
        ("PodNotStarted", "configmap", json!({"template": crashing})),
        ("ImagePullFailed", "weir:corrected", json!({"image": null})),
        ("Crashed", "perhaps", json!({"template": null})),
    ] {
        cluster.shows(reason, words).await?;
        cluster.change(correction).await?;
    }
    cluster.recovers().await
}

/// Drill: PodTerminating; PodRefused; Unschedulable; PodNotStarted; ImagePullFailed
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn a_broker_returns_when_kubernetes_gets_what_it_lacks() -> anyhow::Result<()> {
    let (_turn, k) = shared().await?;
    let cluster = Cluster::start(&k, "supplied", json!({})).await?;
    limit_memory(&k, "supplied").await?;
    let finalizers = |list: Value| {
        let patch = json!({"metadata": {"finalizers": list}});
        format!("kubectl -n weir patch pod supplied-broker-0 --type=merge -p '{patch}'")
    };
    let node = kubectl("get pod supplied-broker-0 -ojsonpath={.spec.nodeName}").await?;
    // The local cluster has no registry, so the image is given to the node.
    let runtime = k.home.as_ref().context("a local cluster")?.join(&node).join("containerd.sock");
    let names = format!("docker.io/library/{} docker.io/library/weir:supplied", k.image);
    let provide_image = format!("ctr -a {} -n k8s.io images tag {names}", runtime.display());

    shell(&finalizers(json!(["weir.test/keep"]))).await?;
    let container = json!({"envFrom": [{"secretRef": {"name": "supplied"}}]});
    cluster.change(mistakes("supplied", container)).await?;
    for (reason, words, remedy) in [
        ("PodTerminating", "finalizer", finalizers(Value::Null).as_str()),
        ("PodRefused", "exceeded quota", "kubectl -n weir delete quota supplied"),
        ("Unschedulable", "selector", &format!("kubectl label node {node} pool=supplied")),
        ("PodNotStarted", "configmap", "kubectl -n weir create configmap supplied"),
        ("ImagePullFailed", "weir:supplied", &provide_image),
        ("PodNotStarted", "secret \"supplied\"", "kubectl -n weir create secret generic supplied"),
    ] {
        cluster.shows(reason, words).await?;
        shell(remedy).await?;
    }
    cluster.recovers().await
}
