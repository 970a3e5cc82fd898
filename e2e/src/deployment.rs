//! The Deployment of the operator.

use crate::{Kubernetes, LONG};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{ListParams, Patch};
use serde_json::json;

/// Sets the number of the operator's pods, and returns the former one.
pub(crate) async fn scale_operator(k: &Kubernetes, replicas: usize) -> anyhow::Result<usize> {
    let deployments = k.api::<Deployment>();
    let before = deployments.get_scale("weir-operator").await?.spec.and_then(|s| s.replicas);
    let patch = Patch::Merge(json!({"spec": {"replicas": replicas}}));
    deployments.patch_scale("weir-operator", &Default::default(), &patch).await?;
    let selector = ListParams::default().labels("app.kubernetes.io/name=weir-operator");
    k.until(&format!("{replicas} operators"), LONG, async || {
        (k.api::<Pod>().list(&selector).await.ok()?.items.len() == replicas).then_some(())
    })
    .await?;
    Ok(before.unwrap_or(0) as usize)
}
