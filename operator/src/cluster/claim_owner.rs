//! The owner of a volume claim.

use k8s_openapi::api::apps::v1::StatefulSetPersistentVolumeClaimRetentionPolicy;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::ResourceExt as _;
use weir_crds::{DeletionPolicy, StreamCluster};

/// What Kubernetes deletes a claim with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ClaimOwner {
    /// Nothing of Weir.
    #[default]
    Nobody,
    /// The StatefulSet, as up to version 0.3.0.
    StatefulSet,
    /// The StreamCluster with this uid.
    Cluster(String),
}

impl ClaimOwner {
    pub(super) fn named_by(reference: &OwnerReference) -> Self {
        match reference.kind.as_str() {
            "StatefulSet" => Self::StatefulSet,
            "StreamCluster" => Self::Cluster(reference.uid.clone()),
            _ => Self::Nobody,
        }
    }

    pub(super) fn of(claim: &PersistentVolumeClaim) -> Self {
        let owners = Vec::from_iter(claim.owner_references().iter().map(Self::named_by));
        if owners.contains(&Self::StatefulSet) {
            return Self::StatefulSet;
        }
        owners.into_iter().find(|owner| *owner != Self::Nobody).unwrap_or_default()
    }

    /// A claim without an owner that the cluster does not use may be kept from an earlier one.
    pub(super) fn wanted(&self, cluster: &StreamCluster, is_used: bool) -> Self {
        let is_own = is_used || *self != Self::Nobody;
        match (cluster.spec.deletion_policy, cluster.uid()) {
            (DeletionPolicy::Delete, Some(uid)) if is_own => Self::Cluster(uid),
            _ => Self::Nobody,
        }
    }
}

/// The policy of every StatefulSet.
pub(super) fn retain_always() -> StatefulSetPersistentVolumeClaimRetentionPolicy {
    let retain = || Some("Retain".to_owned());
    StatefulSetPersistentVolumeClaimRetentionPolicy {
        when_deleted: retain(),
        when_scaled: retain(),
    }
}
