//! Fields and bounds that several kinds of resources have.

use kube::core::Rule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Pattern of the name of a topic or a subscription in the brokers.
pub(crate) const NAME_PATTERN: &str = "^([^/%*#@]|%[0-9A-F]{2})+$";
/// Longest text of a duration, time or size, in characters.
pub(crate) const VALUE_CHARS_MAX: usize = 64;

/// What happens to the data when the resource is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DeletionPolicy {
    /// The data is kept, and a new resource of the same name takes it over.
    #[default]
    Retain,
    /// The data is deleted, too.
    Delete,
}

/// Default of the kinds that store no records.
pub(crate) fn delete() -> DeletionPolicy {
    DeletionPolicy::Delete
}

/// Reference to a StreamCluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClusterRef {
    /// Name of the StreamCluster.
    #[schemars(length(min = 1, max = 63))]
    pub name: String,
    /// Namespace of the StreamCluster. Default: the namespace of this resource. Any other namespace
    /// requires that the StreamCluster lists this one in `allowedNamespaces`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

/// Returns the rule for `spec.clusterRef`. It may change only if the operator does not find the
/// cluster and has never applied the resource. Applying it sets the status field `applied`.
pub(crate) fn same_cluster(applied: &str, remedy: &str) -> Rule {
    Rule::new(format!(
        "has(self.spec.clusterRef) == has(oldSelf.spec.clusterRef) && \
         (!has(self.spec.clusterRef) || self.spec.clusterRef == oldSelf.spec.clusterRef) || \
         has(oldSelf.status) && !has(oldSelf.status.{applied}) && has(oldSelf.status.conditions) \
         && oldSelf.status.conditions.exists(c, c.reason == 'ClusterNotFound')",
    ))
    .field_path(".spec.clusterRef")
    .message(&*format!("clusterRef cannot change unless its cluster was never found: {remedy}"))
}
