//! Applies the children of a cluster, except where an object of the same name belongs to somebody
//! else. A forced apply would take it over, and Kubernetes would delete it with the cluster.

use super::build::Children;
use super::names::{CLUSTER_LABEL, Names};
use super::seen::Seen;
use super::{ClusterError, kube};
use crate::apply;
use crate::context::Context;
use crate::watched::Namespaced;
use kube::api::ObjectMeta;
use kube::{Api, ResourceExt as _};

/// Returns kind and name.
fn title<K: Namespaced>(child: &K) -> String {
    format!("{} {}", K::kind(&()), child.name_any())
}

/// Returns true if an object may be written for a cluster. Uids are not compared: an object may be
/// left from an earlier cluster of this name, or restored from a backup without its owner.
pub(super) fn is_ours(object: &ObjectMeta, names: &Names) -> bool {
    let mut owners = object.owner_references.iter().flatten();
    match owners.find(|owner| owner.controller == Some(true)) {
        Some(owner) => owner.kind == "StreamCluster" && owner.name == names.name,
        None => object.labels.as_ref().and_then(|l| l.get(CLUSTER_LABEL)) == Some(&names.name),
    }
}

/// Kinds and names of the children that exist and belong to somebody else.
#[derive(Default)]
pub(super) struct Foreign(Vec<String>);

impl Foreign {
    /// Reads the children that were not observed.
    pub(super) async fn find(
        context: &Context,
        names: &Names,
        seen: &Seen,
        children: &Children,
    ) -> Result<Self, ClusterError> {
        let mut foreign = Self::default();
        foreign.check(names, &children.brokers, seen.set.as_ref());
        for service in &children.services {
            match seen.services.iter().find(|s| s.metadata.name == service.metadata.name) {
                Some(found) => foreign.check(names, service, Some(&found.metadata)),
                None => foreign.read(context, names, service).await?,
            }
        }
        foreign.read(context, names, &children.account).await?;
        foreign.read(context, names, &children.config).await?;
        foreign.check(names, &children.budget, seen.budget.as_ref());
        if let Some(policy) = &children.policy {
            foreign.read(context, names, policy).await?;
        }
        Ok(foreign)
    }

    async fn read<K: Namespaced>(
        &mut self,
        context: &Context,
        names: &Names,
        child: &K,
    ) -> Result<(), ClusterError> {
        let api: Api<K> = Api::namespaced(context.client.clone(), &names.namespace);
        let found = api.get_metadata_opt(&child.name_any()).await;
        let found = found.map_err(kube("reading the owner of an object"))?;
        self.check(names, child, found.as_ref().map(|found| &found.metadata));
        Ok(())
    }

    fn check(&mut self, names: &Names, child: &impl Namespaced, found: Option<&ObjectMeta>) {
        if found.is_some_and(|found| !is_ours(found, names)) {
            self.0.push(title(child));
        }
    }

    pub(super) fn contains(&self, child: &impl Namespaced) -> bool {
        self.0.contains(&title(child))
    }

    /// Returns the message of the first conflict.
    pub(super) fn conflict(&self) -> Option<String> {
        let title = self.0.first()?;
        Some(format!(
            "{title} exists and does not belong to this cluster; delete it, or give the \
             StreamCluster another name"
        ))
    }

    /// Applies a child unless it is foreign.
    pub(super) async fn apply_unless(
        &self,
        context: &Context,
        child: &impl Namespaced,
        doing: &'static str,
    ) -> Result<(), ClusterError> {
        if !self.contains(child) {
            apply::apply(&context.client, child).await.map_err(kube(doing))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn an_object_is_ours_by_its_controller_and_without_one_by_its_label() {
        let ours = |label: &str, owners: Value| {
            let object = json!({"labels": {CLUSTER_LABEL: label}, "ownerReferences": owners});
            is_ours(&serde_json::from_value(object).unwrap(), &Names::new("shop", "a"))
        };
        let owner =
            |kind: &str, name: &str| json!([{"kind": kind, "name": name, "controller": true}]);
        assert!(ours("a", json!([])) && ours("", owner("StreamCluster", "a")));
        assert!(
            !ours("b", json!([])) && !is_ours(&ObjectMeta::default(), &Names::new("shop", "a"))
        );
        assert!(!ours("a", owner("StreamCluster", "b")) && !ours("a", owner("Kafka", "a")));
    }
}
