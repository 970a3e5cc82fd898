//! Leaves the pods beyond `spec.brokers` out of the spread over zones and nodes. If the spare broker
//! of a replacement counted, the successor could get any zone, and its own might stay empty.

use super::names::{Names, SURPLUS_LABEL};
use super::seen::{PodSeen, Seen};
use super::{ClusterError, kube};
use crate::context::Context;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

/// Returns the selector of the pods that stay. One of ordinals would roll them whenever their number changes.
pub(super) fn others(names: &Names) -> LabelSelector {
    let lacks_label = LabelSelectorRequirement {
        key: SURPLUS_LABEL.to_owned(),
        operator: "DoesNotExist".to_owned(),
        values: None,
    };
    LabelSelector { match_expressions: Some(vec![lacks_label]), ..names.label_selector() }
}

fn is_mislabelled(pod: &PodSeen, brokers: i32, names: &Names) -> bool {
    let is_surplus = names.ordinal(&pod.name) >= Some(brokers);
    pod.has_surplus_label != is_surplus && !pod.terminating
}

/// Labels the pods beyond `brokers`, and only those.
pub(super) async fn label(
    context: &Context,
    names: &Names,
    brokers: i32,
    seen: &Seen,
) -> Result<(), ClusterError> {
    let pods: Api<Pod> = Api::namespaced(context.client.clone(), &names.namespace);

    for pod in seen.pods.iter().filter(|pod| is_mislabelled(pod, brokers, names)) {
        let value = (!pod.has_surplus_label).then_some("true");
        let patch = Patch::Merge(json!({"metadata": {"labels": {SURPLUS_LABEL: value}}}));
        match pods.patch(&pod.name, &PatchParams::default(), &patch).await {
            Err(kube::Error::Api(refusal)) if refusal.code == 404 => {}
            patched => drop(patched.map_err(kube("labelling a pod"))?),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pods_beyond_the_wanted_brokers_keep_the_label() {
        let names = Names::new("shop", "a");
        let changes = |ordinal, has_surplus_label| {
            let pod =
                PodSeen { name: names.broker(ordinal), has_surplus_label, ..Default::default() };
            is_mislabelled(&pod, 3, &names)
        };

        assert!(changes(3, false) && changes(2, true));
        assert!(!changes(3, true) && !changes(2, false));
    }
}
