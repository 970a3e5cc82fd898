//! Publishes the CAs that clients must trust in a ConfigMap, and copies it to the namespaces that
//! use the cluster.

use crate::apply;
use crate::cluster::build;
use crate::cluster::names::Names;
use crate::context::Context;
use crate::reason::Reason;
use k8s_openapi::api::core::v1::{ConfigMap, ObjectReference};
use kube::{Api, ResourceExt as _};
use weir_crds::StreamCluster;

const KEY: &str = "ca.crt";
/// Annotation with the namespace of the cluster. Clusters of different namespaces may have the same
/// name, and an owner reference cannot name another namespace.
const HOME: &str = "weir.dev/cluster-namespace";

pub(super) async fn read(
    context: &Context,
    names: &Names,
    namespace: &str,
) -> Result<Option<ConfigMap>, kube::Error> {
    Api::namespaced(context.client.clone(), namespace).get_opt(&names.ca_bundle()).await
}

/// Writes the ConfigMap in a namespace, unless it has changed since it was `found`. Returns a
/// refusal if the ConfigMap belongs to a user or to another cluster that exists.
pub(super) async fn write(
    context: &Context,
    cluster: &StreamCluster,
    namespace: &str,
    found: Option<&ConfigMap>,
    pem: &str,
) -> Result<Option<String>, kube::Error> {
    let names = Names::of(cluster);
    let is_free =
        |home: &String| *home == names.namespace || context.cluster(home, &names.name).is_none();
    if found.is_some_and(|found| !found.annotations().get(HOME).is_some_and(is_free)) {
        return Ok(Some(format!(
            "ConfigMap {namespace}/{} has another owner than StreamCluster {}/{}; delete it, or \
             give the clusters different names",
            names.ca_bundle(),
            names.namespace,
            names.name
        )));
    }
    let mut metadata = build::metadata(cluster, &names, names.ca_bundle());
    metadata.annotations = Some([(HOME.to_owned(), names.namespace.clone())].into());
    if namespace != names.namespace {
        (metadata.namespace, metadata.owner_references) = (Some(namespace.to_owned()), None);
    }
    let data = Some([(KEY.to_owned(), pem.to_owned())].into());
    let wanted = ConfigMap { metadata, data, ..Default::default() };
    apply::replace_data(&context.client, found, &wanted).await.map(|()| None)
}

/// Copies the ConfigMap of a cluster to the namespace of a resource that may use the cluster. Each
/// phase of a rotation changes the cluster's status, after which all its resources are reconciled.
/// A failure does not block the resource.
pub async fn copy_for(context: &Context, cluster: &StreamCluster, resource: &ObjectReference) {
    let names = Names::of(cluster);
    let namespace = resource.namespace.clone().unwrap_or_default();
    let Some(status) = cluster.status.as_ref().and_then(|s| s.security.as_ref()) else { return };
    let key = (cluster.uid(), &namespace, format!("{status:?}"));
    if namespace == names.namespace || !context.copied.insert(&key) {
        return;
    }
    let copy = async {
        // the copy is read first, so that it is never replaced by an older original
        let found = read(context, &names, &namespace).await?;
        let original = read(context, &names, &names.namespace).await?;
        let original = original.filter(|c| c.annotations().get(HOME) == Some(&names.namespace));
        match original.and_then(|original| original.data?.remove(KEY)) {
            Some(pem) => write(context, cluster, &namespace, found.as_ref(), &pem).await,
            None => Ok(None), // the status of the cluster has the cause
        }
    };
    match copy.await {
        Ok(None) => {}
        Ok(Some(refusal)) => context.event(resource, Reason::Conflict, "CopyCa", refusal).await,
        Err(kube::Error::Api(e)) if e.code == 409 => {} // another resource was faster
        Err(error) => {
            let note =
                format!("copying ConfigMap {}: {}", names.ca_bundle(), apply::explain(&error));
            context.event(resource, Reason::ApplyFailed, "CopyCa", note).await;
        }
    }
}
