//! Lets the brokers of a cluster that has lost all volumes form a new one, if `spec.standby.replaces`
//! names the lost cluster. The functions are pure.
//!
//! The operator only withdraws the cluster's id from the pods, and deletes no volume. A broker with
//! data has the id on its disk, and brokers form a cluster only if all of them are empty. The status
//! keeps the id until a broker reports another.

use super::build::Children;
use super::names::REPLACED_ANNOTATION;
use super::seen::Seen;
use super::status::listed;
use weir_crds::StreamClusterSpec;

fn is_asked(spec: &StreamClusterSpec, seen: &Seen, known_id: &str) -> bool {
    let replaces = spec.standby.as_ref().and_then(|standby| standby.replaces.as_deref());
    seen.snapshot.is_none() && replaces == Some(known_id)
}

fn has_begun(seen: &Seen, known_id: &str) -> bool {
    seen.replaced_cluster.as_deref() == Some(known_id)
}

/// Returns true if the brokers may form a new cluster in place of the known one.
pub(super) fn forms_anew(spec: &StreamClusterSpec, seen: &Seen, known_id: &str) -> bool {
    // A broker with an empty disk responds only once it belongs to a cluster.
    let is_silent = seen.reports.is_empty() && seen.pods.iter().all(|pod| !pod.ready);
    is_asked(spec, seen, known_id) && (is_silent || has_begun(seen, known_id))
}

/// Explains why no new cluster is formed although the spec asks for one.
pub(super) fn obstacle(spec: &StreamClusterSpec, seen: &Seen, known_id: &str) -> Option<String> {
    let members = Vec::from_iter(seen.reports.keys().cloned());
    (is_asked(spec, seen, known_id) && !members.is_empty()).then(|| {
        format!(
            "spec.standby forms a new cluster only from empty volumes, and {} belong to a cluster",
            listed(&members)
        )
    })
}

/// Records the replaced cluster in the pods' template. Brokers read the id only when they start, so
/// the waiting pods must become outdated. The record stays, because its removal would roll the pods.
pub(super) fn mark_pods(children: &mut Children, replaced_cluster: Option<&str>) {
    let Some(id) = replaced_cluster else { return };
    let pod = &mut children.brokers.spec.get_or_insert_default().template;
    let annotations = pod.metadata.get_or_insert_default().annotations.get_or_insert_default();
    annotations.insert(REPLACED_ANNOTATION.to_owned(), id.to_owned());
}
