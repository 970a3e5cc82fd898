//! Lets a new operator roll one cluster at a time, in the order of namespaces and names, so that a
//! faulty version stops at the first one. The queue follows from the statuses, and so survives a
//! restart of the operator. The functions are pure.

use crate::context::Settings;
use crate::reason::Reason;
use kube::ResourceExt as _;
use std::sync::Arc;
use weir_crds::StreamCluster;

/// Reasons of `Progressing` with which the operator may not write a cluster's StatefulSet.
const HALTED: [Reason; 4] =
    [Reason::NoSecretsAccess, Reason::IssuerKindMissing, Reason::Conflict, Reason::Invalid];

/// Returns what determines the pods of this operator's clusters, besides their specs.
pub(super) fn operator(settings: &Settings) -> String {
    format!("{} {}", env!("CARGO_PKG_VERSION"), settings.image)
}

fn is_queued(cluster: &StreamCluster, operator: &str) -> bool {
    let Some(status) = &cluster.status else { return false };
    let mut progressing = status.conditions.iter().filter(|c| c.type_ == "Progressing");
    let is_halted = progressing.any(|c| HALTED.iter().any(|reason| reason.name() == c.reason));
    status.cluster_id.is_some()
        && status.rolled_out_by.as_deref() != Some(operator)
        && cluster.metadata.deletion_timestamp.is_none()
        && !cluster.spec.paused
        && !cluster.spec.is_hibernated()
        && !super::hibernation::is_held(cluster)
        && !is_halted
}

/// Returns the cluster whose turn it is, as `namespace/name`, if `cluster` has to wait for it.
pub(super) fn ahead(
    cluster: &StreamCluster,
    all: &[Arc<StreamCluster>],
    operator: &str,
) -> Option<String> {
    if cluster.status.as_ref()?.rolled_out_by.as_deref() == Some(operator) {
        return None;
    }
    let key = |c: &StreamCluster| (c.namespace().unwrap_or_default(), c.name_any());
    let first = all.iter().filter(|c| is_queued(c, operator)).map(|c| key(c)).min()?;
    (first < key(cluster)).then(|| format!("{}/{}", first.0, first.1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn cluster(name: &str) -> Value {
        json!({"metadata": {"namespace": "shop", "name": name}, "spec": {},
            "status": {"clusterId": name}})
    }

    /// Returns for each cluster the one that it waits for.
    fn waits(all: &[Value]) -> Vec<String> {
        let parse = |c: &Value| Arc::new(serde_json::from_value(c.clone()).unwrap());
        let all: Vec<Arc<StreamCluster>> = all.iter().map(parse).collect();
        all.iter().map(|c| ahead(c, &all, "new").unwrap_or_default()).collect()
    }

    #[test]
    fn clusters_take_turns_and_one_that_is_done_rolls_whenever_its_spec_changes() {
        let mut all = ["c", "a", "b"].map(cluster);
        all[2]["status"]["rolledOutBy"] = json!("old");
        assert_eq!(waits(&all), ["shop/a", "", "shop/a"]);
        all[1]["status"]["rolledOutBy"] = json!("new");
        assert_eq!(waits(&all), ["shop/b", "", ""]);
        all[0]["status"]["rolledOutBy"] = json!("new");
        assert_eq!(waits(&all), ["", "", ""]);
    }

    #[test]
    fn nobody_waits_for_a_cluster_that_the_operator_does_not_roll() {
        let halted = |reason: &str| {
            json!([{"type": "Progressing", "reason": reason,
                "lastTransitionTime": "2026-01-01T00:00:00Z"}])
        };
        for (part, field, value) in [
            ("spec", "paused", json!(true)),
            ("spec", "hibernated", json!(true)),
            ("status", "clusterId", Value::Null),
            ("status", "conditions", halted("NoSecretsAccess")),
            ("status", "conditions", halted("IssuerKindMissing")),
            ("metadata", "deletionTimestamp", json!("2026-01-01T00:00:00Z")),
        ] {
            let mut all = ["a", "b"].map(cluster);
            all[0][part][field] = value;
            assert_eq!(waits(&all), ["", ""], "{field}");
        }
    }
}
