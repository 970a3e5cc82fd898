//! A cluster with one mistake after the other in its spec. Its status names each of them, and a
//! correction of the spec is all that it needs.

use crate::{Kubernetes, LONG, NAMESPACE, plugin};
use anyhow::{Context as _, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::{Value, json};
use weir_crds::StreamCluster;

const NAME: &str = "broken";
const POD: &str = "broken-broker-0";
const CLAIM: &str = "data-broken-broker-0";

const BROKEN: &str = "apiVersion: v1
kind: ResourceQuota
metadata: {name: broken}
spec: {hard: {absent.storageclass.storage.k8s.io/requests.storage: 50Gi}}
---
apiVersion: weir.dev/v1alpha1
kind: StreamCluster
metadata: {name: broken}
spec:
  brokers: 1
  deletionPolicy: Delete
  storage: {size: 100Gi, className: absent}
  image: weir:absent
  imagePullPolicy: Never
  placement:
    nodeSelector: {disk: absent}
    zoneLabel: kubernetes.io/hostname
    whenUnsatisfiable: DoNotSchedule
  template:
    metadata: {labels: {team: shop}}
    spec: {containers: [{name: broker, env: [{name: WEIR_DUAL_STACK, value: perhaps}]}]}
";

async fn change(k: &Kubernetes, spec: Value) -> kube::Result<StreamCluster> {
    let patch = Patch::Merge(json!({"spec": spec}));
    k.api::<StreamCluster>().patch(NAME, &PatchParams::default(), &patch).await
}

/// Waits until `kubectl get` shows a reason and a part of a message.
async fn shows(k: &Kubernetes, reason: &str, words: &str) -> anyhow::Result<()> {
    let get = ["-n", NAMESPACE, "get", "streamcluster", NAME, "--no-headers"];
    let shown = async || {
        let row = k.kubectl(&get).await?;
        ensure!(row.contains(reason) && row.contains(words), "{row}");
        print!("{row}");
        Ok(())
    };
    let took = k.until_ok(reason, LONG, shown).await?;
    println!("{reason} is shown after {:.1} s", took.as_secs_f64());
    Ok(())
}

/// Needs an operator and the storage class `folder`.
pub async fn are_named_and_repaired(k: &Kubernetes) -> anyhow::Result<()> {
    let (quota, cluster) = BROKEN.split_once("---\n").context("two documents")?;
    k.apply(quota).await?;
    let quotas = k.api::<ResourceQuota>();
    let is_enforced = async || quotas.get(NAME).await.ok()?.status?.used;
    k.until("the quota is enforced", LONG, is_enforced).await?;
    k.apply(cluster).await?;
    for (reason, words, correction) in [
        ("PodRefused", "exceeded quota", json!({"storage": {"size": "1Gi"}})),
        ("VolumeUnbound", "\"absent\" not found", json!({"storage": {"className": "folder"}})),
        ("Unschedulable", "selector", json!({"placement": {"nodeSelector": null}})),
        ("ImagePullFailed", "weir:absent", json!({"image": null})),
        ("Crashed", "perhaps", json!({"template": {"spec": null}})),
    ] {
        shows(k, reason, words).await?;
        plugin::names(k, NAME, reason, words).await?;
        change(k, correction).await?;
    }
    shows(k, "Serving", "1 of 1 brokers are ready").await?;
    plugin::names(k, NAME, "is healthy", "").await?;
    assert_eq!(k.api::<Pod>().get(POD).await?.labels()["team"], "shop");
    growth_keeps_pod_and_claim(k).await?;
    quotas.delete(NAME, &DeleteParams::default()).await?;
    k.api::<StreamCluster>().delete(NAME, &DeleteParams::default()).await?;
    let claims = k.api::<PersistentVolumeClaim>();
    let is_gone = async || claims.get_opt(CLAIM).await.ok()?.is_none().then_some(());
    k.until("the claim is deleted with the cluster", LONG, is_gone).await.map(drop)
}

/// The StatefulSet is replaced.
async fn growth_keeps_pod_and_claim(k: &Kubernetes) -> anyhow::Result<()> {
    let (sets, pods) = (k.api::<StatefulSet>(), k.api::<Pod>());
    let claims = k.api::<PersistentVolumeClaim>();
    let before = (pods.get(POD).await?.uid(), claims.get(CLAIM).await?.uid());
    change(k, json!({"storage": {"size": "2Gi"}})).await?;
    k.until_ok("a new StatefulSet has the size", LONG, async || {
        let set = sets.get("broken-broker").await?;
        let size = &json!(set.spec)["volumeClaimTemplates"][0]["spec"]["resources"]["requests"];
        ensure!(size["storage"] == "2Gi", "{size}");
        let owners = claims.get(CLAIM).await?.owner_references().to_vec();
        ensure!(owners.is_empty(), "{owners:?}");
        let status = k.api::<StreamCluster>().get(NAME).await?.status.context("no status")?;
        ensure!(status.conditions.iter().all(|c| c.type_ != "Reconciling"), "{status:?}");
        Ok(())
    })
    .await?;
    let (pod, claim) = (pods.get(POD).await?, claims.get(CLAIM).await?);
    assert_eq!((pod.uid(), claim.uid()), before);
    assert_eq!((pod.metadata.deletion_timestamp, claim.metadata.deletion_timestamp), (None, None));
    Ok(())
}
