//! Decides which volume claims are deleted. The functions are pure.
//!
//! A scale-down first marks the claims of its brokers with the id of their cluster. Only a marked
//! claim is deleted, once its broker has left the metadata. So a claim that was kept from another
//! cluster stays, and so does that of a broker which a restored metadata does not know.
//! The record of a replacement counts as such a mark.

use super::names::{Names, REMOVED_ANNOTATION};
use super::seen::{ClaimSeen, PodSeen, Seen};
use weir_proto::v1;

/// A change of a volume claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Records a decision in an annotation of the claim; `None` withdraws it.
    Annotate { claim: ClaimSeen, key: &'static str, value: Option<String> },
    /// Deletes the claim of a member whose volume is lost.
    Discard(ClaimSeen),
    /// Deletes the claim. Kubernetes keeps it until no pod uses it.
    Delete(ClaimSeen),
    /// Deletes the pod of a claim that is given up, or of a broker that has left.
    Release(PodSeen),
}

impl Step {
    pub(super) fn annotate(claim: &ClaimSeen, key: &'static str, value: Option<String>) -> Self {
        Self::Annotate { claim: claim.clone(), key, value }
    }
}

/// Next steps for the claims of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claims {
    /// Changes, which precede those of the StatefulSet and of the brokers.
    pub steps: Vec<Step>,
    /// Ordinals of wanted brokers that are not added yet, because a removed one's claim exists.
    pub occupied: Vec<i32>,
}

/// Decides about the claims of a cluster that should have `brokers`. Nothing changes while no
/// broker responds.
pub fn plan(brokers: i32, names: &Names, seen: &Seen) -> Claims {
    let mut claims = Claims::default();
    let Some(snapshot) = &seen.snapshot else { return claims };
    let cluster_id = &snapshot.metadata.cluster_id;
    for claim in &seen.claims {
        let name = names.broker(claim.ordinal);
        let entries = || snapshot.metadata.brokers.iter().filter(|b| b.name == name);
        let is_member = entries().next().is_some();
        let is_wanted = claim.ordinal < brokers;
        let is_marked = claim.removed_from.as_ref() == Some(cluster_id);
        let is_replaced = claim.replacement.as_ref().is_some_and(|r| r.cluster_id == *cluster_id);
        if !is_member && (is_marked || is_replaced) {
            claims.steps.extend(remove(claim, seen.pod(&name), is_wanted));
            claims.occupied.extend(is_wanted.then_some(claim.ordinal));
        } else if !is_marked {
            // the claim of a broker that never joined may hold the data of another cluster
            if !is_wanted && entries().any(|b| b.phase != "expected") {
                let mark = Step::annotate(claim, REMOVED_ANNOTATION, Some(cluster_id.clone()));
                claims.steps.push(mark);
            }
        } else {
            let stays = |b: &v1::Broker| b.phase == "active" || b.phase == "expected";
            if is_wanted && entries().any(stays) {
                claims.steps.push(Step::annotate(claim, REMOVED_ANNOTATION, None));
            }
        }
    }
    claims
}

/// Returns the next step for the claim of a broker that has left the metadata. If its ordinal
/// `is_wanted` again, the StatefulSet does not remove the pod, and would give a new one the same
/// claim. Then the claim is deleted first, and its pod afterwards.
fn remove(claim: &ClaimSeen, pod: Option<&PodSeen>, is_wanted: bool) -> Option<Step> {
    if pod.is_some() && !is_wanted {
        return None;
    }
    // A pod without a node keeps no claim in use. It would get the new one, and keep its request.
    let keeps_request = |pod: &&PodSeen| {
        pod.is_pending
            && pod.node.is_none()
            && pod.asks_replacement_of.is_some()
            && !pod.terminating
    };
    if let Some(pod) = pod.filter(keeps_request) {
        return Some(Step::Release(pod.clone()));
    }
    if !claim.terminating {
        return Some(Step::Delete(claim.clone()));
    }
    pod.filter(|pod| !pod.terminating).cloned().map(Step::Release)
}

/// Returns the members whose claims somebody else has deleted. Only their pods keep the volumes.
pub(super) fn deleted_in_use(names: &Names, seen: &Seen) -> Vec<String> {
    let in_use = |claim: &ClaimSeen| {
        let name = names.broker(claim.ordinal);
        let is_member = match &seen.snapshot {
            Some(snapshot) => snapshot.broker(&name).is_some_and(|at| at.phase != "expected"),
            None => claim.removed_from.is_none() && claim.replacement.is_none(),
        };
        let runs = seen.pod(&name).is_some_and(|pod| pod.node.is_some() && !pod.terminating);
        (is_member && runs).then_some(name)
    };
    let deleted =
        seen.claims.iter().filter(|at| at.terminating && at.is_bound && at.loss.is_none());
    deleted.filter_map(in_use).collect()
}

/// Returns the number of brokers that an earlier StreamCluster of this name has left volumes for.
/// Fewer pods than that might not be a majority. Once pods exist, claims say nothing about that.
pub(super) fn retained(seen: &Seen) -> i32 {
    if seen.pods_wanted.is_some_and(|pods| pods > 0) {
        return 0;
    }

    // Volumes may be lost, so this is the largest size of which at least half of the volumes exist.
    // A lone broker may have been leaving its records to the spare.
    let kept = seen.claims.iter().filter(|claim| claim.is_bound && !claim.terminating);
    let sizes = (1..).zip(kept).map(|(volumes, claim)| (volumes, claim.ordinal + 1));
    sizes.filter(|(volumes, pods)| 2 * volumes >= *pods).last().map_or(0, |(_, pods)| pods)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unscheduled_pod_does_not_outlive_the_replacement_that_it_asked_for() {
        let claim = ClaimSeen::default();
        let successor = PodSeen { is_pending: true, ..Default::default() };
        let asking = PodSeen { asks_replacement_of: Some("1".into()), ..successor.clone() };

        assert_eq!(remove(&claim, Some(&asking), true), Some(Step::Release(asking)));
        assert_eq!(remove(&claim, Some(&successor), true), Some(Step::Delete(claim)));
    }
}
