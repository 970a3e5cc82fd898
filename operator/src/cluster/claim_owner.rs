//! The owner of a volume claim.

use k8s_openapi::api::apps::v1::StatefulSetPersistentVolumeClaimRetentionPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

/// Returns true for a StreamCluster, and for its StatefulSet, which owns claims up to version 0.3.0.
pub(super) fn is_of_weir(owner: &OwnerReference) -> bool {
    ["StatefulSet", "StreamCluster"].contains(&owner.kind.as_str())
}

/// The policy of every StatefulSet.
pub(super) fn retain_always() -> StatefulSetPersistentVolumeClaimRetentionPolicy {
    let retain = || Some("Retain".to_owned());
    StatefulSetPersistentVolumeClaimRetentionPolicy {
        when_deleted: retain(),
        when_scaled: retain(),
    }
}
