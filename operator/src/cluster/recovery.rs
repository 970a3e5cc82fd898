//! Lets the brokers of a cluster that has lost all volumes form a new one, if `spec.standby.replaces`
//! names the lost cluster. The functions are pure.
//!
//! The operator only withdraws the cluster's id from the pods, and deletes no volume. A broker with
//! data has the id on its disk, and brokers form a cluster only if all of them are empty. The status
//! keeps the id until a broker reports another.

use super::build::Children;
use super::names::REPLACED_ANNOTATION;
use super::seen::{BROKEN_AFTER_SECONDS, PodSeen, Seen};
use super::status::listed;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use weir_crds::StreamCluster;

/// Returns the id of the cluster whose archive the known one has found at its URL.
fn archive_owner(cluster: &StreamCluster) -> Option<&str> {
    let archive = cluster.status.as_ref()?.archive.as_ref()?;
    archive.source_cluster_id.as_deref().filter(|_| archive.role.as_deref() == Some("Primary"))
}

/// A cluster that was formed by mistake beside the archive of a lost one makes way for its promotion.
fn is_asked(cluster: &StreamCluster, seen: &Seen, known_id: &str) -> bool {
    let replaces = cluster.spec.standby.as_ref().and_then(|standby| standby.replaces.as_deref());
    let is_named = replaces.is_some_and(|id| id == known_id || Some(id) == archive_owner(cluster));
    seen.snapshot.is_none() && is_named
}

/// A broker with an empty disk responds only once it belongs to a cluster.
fn is_silent(seen: &Seen) -> bool {
    seen.reports.is_empty() && seen.pods.iter().all(|pod| !pod.ready)
}

fn has_begun(seen: &Seen, known_id: &str) -> bool {
    seen.replaced_cluster.as_deref() == Some(known_id)
}

/// Returns true if the brokers may form a new cluster in place of the known one.
pub(super) fn forms_anew(cluster: &StreamCluster, seen: &Seen, known_id: &str) -> bool {
    is_asked(cluster, seen, known_id) && (is_silent(seen) || has_begun(seen, known_id))
}

/// Returns true if a new cluster cannot form because some of its pods do not start, and the spec now
/// asks for fewer. A claim that is older than the resource may hold an earlier cluster, which needs its pods.
pub(super) fn forms_with_fewer(
    cluster: &StreamCluster,
    seen: &Seen,
    known_id: &str,
    now: Timestamp,
) -> bool {
    let created = cluster.creation_timestamp().map(|time| time.0);
    let is_new = known_id.is_empty() && seen.claims.iter().all(|claim| claim.created >= created);
    let Some(had) = seen.pods_wanted.filter(|had| is_new && *had > cluster.spec.brokers) else {
        return false;
    };

    let running = Vec::from_iter(seen.pods.iter().filter(|pod| !pod.is_pending));
    let has_waited =
        |pod: &&PodSeen| pod.fault.is_none() && pod.unready_seconds(now) > BROKEN_AFTER_SECONDS;
    is_silent(seen) && (running.len() as i32) < had && running.iter().any(has_waited)
}

/// Explains the silence of brokers that may have lost all volumes.
pub(super) fn hint(
    cluster: &StreamCluster,
    seen: &Seen,
    known_id: &str,
    now: Timestamp,
) -> Option<String> {
    let has_waited = seen.pods.iter().any(|pod| pod.unready_seconds(now) > BROKEN_AFTER_SECONDS);
    let has_pods = !known_id.is_empty() && has_waited && seen.snapshot.is_none();
    if !has_pods || !is_silent(seen) || is_asked(cluster, seen, known_id) {
        return None;
    }

    let owner = archive_owner(cluster).unwrap_or(known_id);
    let remedy = match cluster.spec.archive {
        Some(_) => format!("set spec.standby to {{promote: exact, replaces: {owner}}}"),
        None => "see docs/operations/recovery.md".to_owned(),
    };
    Some(format!(
        "brokers with empty disks wait for cluster {known_id}, so if all volumes are lost, {remedy}"
    ))
}

/// Explains why no new cluster is formed although the spec asks for one.
pub(super) fn obstacle(cluster: &StreamCluster, seen: &Seen, known_id: &str) -> Option<String> {
    let members = Vec::from_iter(seen.reports.keys().cloned());
    (is_asked(cluster, seen, known_id) && !members.is_empty()).then(|| {
        format!(
            "spec.standby forms a new cluster only from empty volumes, and {} belong to a cluster",
            listed(&members)
        )
    })
}

/// Records the replaced cluster in the pods' template. Brokers read its id and their peers only when they start, so
/// the waiting pods must become outdated. The record stays, because its removal would roll the pods.
pub(super) fn mark_pods(children: &mut Children, replaced_cluster: Option<&str>) {
    let Some(id) = replaced_cluster else { return };
    let pod = &mut children.brokers.spec.get_or_insert_default().template;
    let annotations = pod.metadata.get_or_insert_default().annotations.get_or_insert_default();
    annotations.insert(REPLACED_ANNOTATION.to_owned(), id.to_owned());
}
