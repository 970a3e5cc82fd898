//! The pod that the PodDisruptionBudget leaves out, so that it can be evicted beside an absent one.

use super::names::Names;
use super::{ClusterError, kube};
use crate::context::Context;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;
use std::collections::BTreeSet;

const POD_NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";

/// Returns the pod that stays exempt while a plan is carried out. Any other exemption ends before
/// the first step, or begins after the last.
pub(super) fn kept<'a>(seen: Option<&'a str>, wanted: Option<&str>) -> Option<&'a str> {
    seen.filter(|pod| wanted == Some(*pod))
}

/// Returns the selector of the budget.
pub(super) fn selector(names: &Names, exempt: Option<&str>) -> LabelSelector {
    let other_than = |pod: &str| LabelSelectorRequirement {
        key: POD_NAME_LABEL.to_owned(),
        operator: "NotIn".to_owned(),
        values: Some(vec![pod.to_owned()]),
    };
    let match_expressions = exempt.map(|pod| vec![other_than(pod)]);
    LabelSelector { match_expressions, ..names.label_selector() }
}

fn budgets(context: &Context, names: &Names) -> Api<PodDisruptionBudget> {
    Api::namespaced(context.client.clone(), &names.namespace)
}

pub(super) async fn read_budget(
    context: &Context,
    names: &Names,
) -> Result<Option<PodDisruptionBudget>, ClusterError> {
    let budget = budgets(context, names).get_opt(&names.config()).await;
    budget.map_err(kube("reading the PodDisruptionBudget"))
}

/// Returns the pod that a budget leaves out.
pub(super) fn exempt_pod(budget: Option<&PodDisruptionBudget>, names: &Names) -> Option<String> {
    let found = budget?.spec.as_ref()?.selector.as_ref()?;
    let pod = found.match_expressions.iter().flatten().find_map(|e| e.values.as_ref()?.first());
    pod.filter(|pod| *found == selector(names, Some(pod))).cloned()
}

/// Ends the exemption and leaves the rest of the budget as it is.
pub(super) async fn withdraw(context: &Context, names: &Names) -> Result<(), ClusterError> {
    let budget = read_budget(context, names).await?;
    if exempt_pod(budget.as_ref(), names).is_none() {
        return Ok(());
    }
    let patch = Patch::Merge(json!({"spec": {"selector": {"matchExpressions": null}}}));
    let budgets = budgets(context, names);
    let patched = budgets.patch(&names.config(), &PatchParams::default(), &patch).await;
    patched.map(drop).map_err(kube("changing the PodDisruptionBudget"))
}

/// Returns the cordoned nodes. Without them no pod is exempt, so a failure is only logged.
pub(super) async fn cordoned_nodes(context: &Context) -> BTreeSet<String> {
    let nodes: Api<Node> = Api::all(context.client.clone());
    match nodes.list_metadata(&ListParams::default().fields("spec.unschedulable=true")).await {
        Ok(list) => list.iter().map(|node| node.name_any()).collect(),
        Err(error) => {
            tracing::debug!(%error, "cannot list the cordoned nodes");
            BTreeSet::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::kept;

    #[test]
    fn only_an_unchanged_exemption_holds_while_a_plan_is_carried_out() {
        assert_eq!(kept(Some("a"), Some("a")), Some("a"));
        assert_eq!(kept(Some("a"), Some("b")), None);
        assert_eq!(kept(Some("a"), None), None);
        assert_eq!(kept(None, Some("a")), None);
    }
}
