//! Reminds Kubernetes of a pod that it has failed to create. Its own attempts become rarer, up to
//! one in 16 minutes, but any change of the StatefulSet causes one at once.

use super::names::{Names, REMINDER_ANNOTATION};
use super::seen::Seen;
use crate::context::Context;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

const INTERVAL_SECONDS: i64 = 30;

/// Returns the new value of the annotation, if a reminder is due.
fn due(names: &Names, seen: &Seen, now: Timestamp) -> Option<String> {
    let set = seen.set.as_ref().filter(|_| seen.template_observed && seen.lacks_object(names))?;
    let age_seconds = now.as_second() - set.creation_timestamp.as_ref()?.0.as_second();
    let intervals = (age_seconds / INTERVAL_SECONDS).to_string();

    let last = set.annotations.as_ref().and_then(|all| all.get(REMINDER_ANNOTATION));
    (age_seconds >= INTERVAL_SECONDS && last != Some(&intervals)).then_some(intervals)
}

pub(super) async fn remind(context: &Context, names: &Names, seen: &Seen) {
    let Some(value) = due(names, seen, Timestamp::now()) else { return };
    let sets: Api<StatefulSet> = Api::namespaced(context.client.clone(), &names.namespace);
    let patch = Patch::Merge(json!({"metadata": {"annotations": {REMINDER_ANNOTATION: value}}}));
    if let Err(error) = sets.patch(&names.stateful_set(), &PatchParams::default(), &patch).await {
        tracing::info!(%error, "cannot remind Kubernetes of a missing pod");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stateful_set_that_lacks_a_pod_is_reminded_once_in_an_interval() {
        let is_due = |pods, seconds, last: &str| {
            let set = json!({"creationTimestamp": "1970-01-01T00:00:00Z",
                "annotations": {REMINDER_ANNOTATION: last}});
            let set = serde_json::from_value(set).ok();
            let seen = Seen {
                set,
                pods_wanted: Some(pods),
                template_observed: true,
                ..Default::default()
            };
            due(&Names::new("shop", "a"), &seen, Timestamp::from_second(seconds).unwrap()).is_some()
        };

        assert!(is_due(1, 30, "") && is_due(1, 60, "1"));
        assert!(!is_due(1, 29, "") && !is_due(1, 59, "1") && !is_due(0, 60, "1"));
    }
}
