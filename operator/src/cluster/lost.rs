//! Decides about volumes whose node no longer exists. The functions are pure.
//!
//! The claim of such a volume is annotated with its broker's id and the time. After
//! `replaceLostVolumes.after` the claim is deleted, and the broker joins with an empty volume.

use super::claims::Step;
use super::names::{LOST_ANNOTATION, Names};
use super::redundancy::check_give_up;
use super::seen::{Loss, Seen};
use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use weir_crds::cluster::Storage;

/// Endings of the labels by which Kubernetes and the drivers of local volumes name one node.
const NODE_LABELS: [&str; 4] = ["/hostname", "/node", "/nodename", "/nodeid"];

/// Next steps for lost volumes.
#[derive(Default)]
pub(super) struct Lost {
    pub(super) steps: Vec<Step>,
    /// Why a volume is not replaced although its time has come.
    pub(super) refusal: Option<String>,
}

/// Returns the label and the value that tie a volume to one node. A volume of a zone has none: it
/// is intact although its zone may have no node.
pub(super) fn node_of(volume: &PersistentVolume) -> Option<(String, String)> {
    let affinity = volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?;
    let [term] = affinity.node_selector_terms.as_slice() else { return None };
    term.match_expressions.iter().flatten().find_map(|label| {
        let [value] = label.values.as_deref()? else { return None };
        let is_node = NODE_LABELS.iter().any(|ending| label.key.ends_with(ending));
        (is_node && label.operator == "In").then(|| (label.key.clone(), value.clone()))
    })
}

/// Decides about the lost volumes. Several may be deleted together, because no majority counts
/// on a broker that does not serve.
pub(super) fn plan(storage: &Storage, names: &Names, seen: &Seen, now: Timestamp) -> Lost {
    let mut lost = Lost::default();
    let Some(snapshot) = seen.snapshot.as_deref() else { return lost };
    let after_ms = storage.replace_lost_after_ms().ok().flatten();
    for claim in &seen.claims {
        let name = names.broker(claim.ordinal);
        let id = snapshot.broker(&name).filter(|b| b.phase != "expected").map(|b| b.id);
        let loss = claim.loss.as_ref().filter(|loss| Some(loss.broker_id) == id);
        let check = || check_give_up(names, seen, &name);
        if claim.terminating {
            let pod = seen.pod(&name).filter(|pod| !pod.terminating && loss.is_some());
            lost.steps.extend(pod.filter(|_| check().is_ok()).cloned().map(Step::Release));
            continue;
        }
        let (Some(after_ms), Some(broker_id), Some(_)) = (after_ms, id, &claim.lost_node) else {
            let found = claim.loss.as_ref().map(|_| Step::annotate(claim, LOST_ANNOTATION, None));
            lost.steps.extend(found);
            continue;
        };
        let Some(loss) = loss else {
            let loss = json!(Loss { broker_id, since: Time(now) }).to_string();
            lost.steps.push(Step::annotate(claim, LOST_ANNOTATION, Some(loss)));
            continue;
        };
        let lost_ms = u64::try_from(now.as_millisecond() - loss.since.0.as_millisecond());
        if lost_ms.is_ok_and(|lost_ms| lost_ms >= after_ms) {
            match check() {
                Ok(()) => lost.steps.push(Step::Discard(claim.clone())),
                Err(why) => {
                    lost.refusal = Some(format!("the lost volume of {name} is kept: {why}"));
                }
            }
        }
    }
    lost
}
