//! Finds the cluster of a declared resource and checks that the resource may use it.

use crate::cluster::hibernation;
use crate::cluster::names::Names;
use crate::context::Context;
pub use crate::reason::Blocked;
use crate::reason::Reason;
use crate::watched::Namespaced;
use kube::ResourceExt as _;
use std::sync::Arc;
use weir_crds::{ClusterRef, StreamCluster};

/// Annotation that deletes a declared resource although its cluster does not confirm it, for
/// clusters that are lost.
pub const FORCE_DELETE: &str = "weir.dev/force-delete";

/// A cluster that is ready for requests.
pub struct Located {
    /// Resource of the cluster.
    pub cluster: Arc<StreamCluster>,
    /// Address of its Admin service, `host:port`.
    pub address: String,
}

/// Returns the address of the Admin service that must confirm the deletion of a resource in
/// `namespace`, even if the namespace may no longer use the cluster. Returns `None` if the cluster
/// no longer exists.
pub fn locate_to_delete(
    context: &Context,
    namespace: &str,
    wanted: Option<&ClusterRef>,
) -> Result<Option<String>, Blocked> {
    let name = wanted.map_or("default", |r| &r.name);
    let home = wanted.and_then(|r| r.namespace.as_deref()).unwrap_or(namespace);
    match locate(context, namespace, wanted) {
        Ok(located) => Ok(Some(located.address)),
        Err(Blocked { reason: Reason::ClusterNotFound, .. }) => Ok(None),
        Err(Blocked { reason: Reason::NamespaceNotAllowed, .. }) => {
            Ok(Some(Names::new(home, name).admin_address(&context.settings.domain)))
        }
        Err(waiting) => Err(waiting),
    }
}

/// Returns the cluster of a resource in `namespace` if it is hibernated.
pub fn hibernated(
    context: &Context,
    namespace: &str,
    wanted: Option<&ClusterRef>,
) -> Option<Arc<StreamCluster>> {
    let home = wanted.and_then(|r| r.namespace.as_deref()).unwrap_or(namespace);
    let cluster = context.cluster(home, wanted.map_or("default", |r| &r.name))?;
    let is_deleted = cluster.metadata.deletion_timestamp.is_some();
    // a namespace that may not use the cluster must not fill its list of deletions
    let is_admitted = check_admitted(&cluster, home, namespace).is_ok();
    (hibernation::is_in_force(&cluster) && is_admitted && !is_deleted).then_some(cluster)
}

/// Returns the message of a resource whose deletion is blocked.
pub fn deletion_blocked(why: &str) -> String {
    format!("deletion blocked: {why}; force it with the annotation {FORCE_DELETE}")
}

/// Checks that the resource with `uid`, which has declared the object `name`, no longer exists.
/// Two resources of a namespace can name the same object, and the first one keeps it.
pub async fn check_owner_is_deleted<K: Namespaced>(
    context: &Context,
    object: &K,
    uid: &str,
    name: &str,
) -> Result<(), Blocked> {
    let api = object.api(&context.client);
    let all = api.list_metadata(&Default::default()).await;
    let all = all.map_err(|e| Blocked { reason: Reason::Outdated, message: e.to_string() })?;
    let mut others = all.iter().filter(|other| other.metadata.name != object.meta().name);
    let Some(owner) = others.find(|other| other.metadata.uid.as_deref() == Some(uid)) else {
        return Ok(());
    };
    let kind = K::kind(&());
    let owner = owner.name_any();
    let message = format!("{kind} {owner} already declares {name}; delete one of the resources");
    Err(Blocked { reason: Reason::Conflict, message })
}

/// Checks that a resource has not changed since it was read from the cache, which may be stale.
/// Otherwise the operator could create a topic again that was deleted in the meantime, and nothing
/// would ever delete it, or it could replace a newer spec by an older one.
pub async fn check_current<K: Namespaced>(context: &Context, object: &K) -> Result<(), Blocked> {
    let outdated = |message: String| Blocked { reason: Reason::Outdated, message };
    let api = object.api(&context.client);
    let now =
        api.get_metadata_opt(&object.name_any()).await.map_err(|e| outdated(e.to_string()))?;
    let is = |m: &kube::core::ObjectMeta| {
        (m.uid.clone(), m.generation, m.deletion_timestamp.is_some())
            == (object.uid(), object.meta().generation, object.meta().deletion_timestamp.is_some())
    };
    match now {
        Some(now) if is(&now.metadata) => Ok(()),
        _ => Err(outdated("the resource has changed".to_owned())),
    }
}

/// Returns the address of a cluster's Admin service.
pub fn admin_address(context: &Context, cluster: &StreamCluster) -> String {
    Names::new(&cluster.namespace().unwrap_or_default(), &cluster.name_any())
        .admin_address(&context.settings.domain)
}

/// The remedy for a resource that names the wrong cluster, whose `spec.clusterRef` may not change.
const OTHER_CLUSTER: &str = "name another one and its namespace in spec.clusterRef; if that \
    change is refused, delete this resource and create it again";

/// Returns the cluster of a resource in `namespace`. Partitions without a leader concern only their
/// own topics, so such a cluster counts as ready.
pub fn locate(
    context: &Context,
    namespace: &str,
    wanted: Option<&ClusterRef>,
) -> Result<Located, Blocked> {
    let name = wanted.map_or("default", |r| &r.name);
    let home = wanted.and_then(|r| r.namespace.as_deref()).unwrap_or(namespace);
    if !context.namespaces.contains(home) {
        let message = format!(
            "the operator does not watch the namespace of StreamCluster {home}/{name}; add it to \
             the chart's watchNamespaces, or {OTHER_CLUSTER}"
        );
        return Err(Blocked { reason: Reason::ClusterNotFound, message });
    }
    let cluster = context.cluster(home, name).ok_or_else(|| Blocked {
        reason: Reason::ClusterNotFound,
        message: format!("StreamCluster {home}/{name} not found; create it, or {OTHER_CLUSTER}"),
    })?;
    if cluster.metadata.deletion_timestamp.is_some() {
        let message = format!("StreamCluster {home}/{name} is being deleted");
        return Err(Blocked { reason: Reason::ClusterNotFound, message });
    }
    check_admitted(&cluster, home, namespace)?;
    if hibernation::is_in_force(&cluster) {
        let message = format!("StreamCluster {home}/{name} is hibernated");
        return Err(Blocked { reason: Reason::ClusterHibernated, message });
    }
    let ready =
        cluster.status.as_ref().and_then(|s| s.conditions.iter().find(|c| c.type_ == "Ready"));
    // a pause hides the reason, so the brokers are tried
    let is_enough =
        |reason: &str| [Reason::Leaderless, Reason::Paused].iter().any(|r| r.name() == reason);
    if !ready.is_some_and(|ready| ready.status == "True" || is_enough(&ready.reason)) {
        let message = format!("StreamCluster {home}/{name} is not ready yet");
        return Err(Blocked { reason: Reason::ClusterNotReady, message });
    }
    let address = Names::new(home, name).admin_address(&context.settings.domain);
    Ok(Located { cluster, address })
}

fn check_admitted(cluster: &StreamCluster, home: &str, namespace: &str) -> Result<(), Blocked> {
    let allowed = &cluster.spec.allowed_namespaces;
    if home == namespace || allowed.iter().any(|a| a == "*" || a == namespace) {
        return Ok(());
    }
    let name = cluster.metadata.name.as_deref().unwrap_or_default();
    let message = format!(
        "StreamCluster {home}/{name} does not allow namespace {namespace} in spec.allowedNamespaces"
    );
    Err(Blocked { reason: Reason::NamespaceNotAllowed, message })
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_crds::StreamClusterSpec;

    #[test]
    fn only_allowed_namespaces_may_use_a_cluster() {
        let cluster = |list: &[&str]| {
            let allowed_namespaces = list.iter().map(|s| (*s).to_owned()).collect();
            StreamCluster::new(
                "default",
                StreamClusterSpec { allowed_namespaces, ..Default::default() },
            )
        };
        assert!(check_admitted(&cluster(&[]), "weir", "weir").is_ok());
        assert!(check_admitted(&cluster(&["shop"]), "weir", "shop").is_ok());
        assert!(check_admitted(&cluster(&["*"]), "weir", "shop").is_ok());
        let refused = check_admitted(&cluster(&["shop"]), "weir", "bank").unwrap_err();
        assert_eq!(refused.reason, Reason::NamespaceNotAllowed);
    }
}
