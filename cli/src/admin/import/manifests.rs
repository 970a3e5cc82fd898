//! Expresses a plan as resources.

use super::findings::Findings;
use super::plan::Plan;
use super::precedence::by_priority;
use super::topology::{Arguments, Topology, subject_of};
use crate::admin::resource::Resource;
use serde_json::{Value, json};
use std::collections::HashMap;
use weir_crds::backlog::EXPIRE_AFTER_MS_MIN;
use weir_proto::{names, queues, v1};

/// Returns valid resources, in the order in which they should be applied.
pub(super) fn resources(
    plan: &Plan,
    cluster_ref: Option<&str>,
    findings: &mut Findings,
) -> Vec<Resource> {
    for (host, namespace) in plan.namespaces.iter().filter(|(_, name)| !names::is_label(name)) {
        let message =
            format!("Kubernetes allows no namespace {namespace}; add --map '{host}=NAMESPACE'");
        findings.error(format!("virtual host {host}"), message);
    }

    for (name, _) in plan.policies.iter().filter(|(_, p)| p.definition.contains_key("expires")) {
        findings.note(format!("policy {name}"), "expires does not delete the queues of manifests");
    }

    let mut resources = queue_resources(&plan.topology, findings);
    resources.extend(exchange_resources(&plan.topology, findings));
    // Bindings need their topics, and the limits of a queue need the bindings of its dead letters.
    resources.sort_by_key(|resource| resource.get("kind") == "Subscription");
    resources.extend(by_priority(&plan.policies).iter().map(Resource::of_queue_policy));
    resources.extend(plan.grants.iter().map(|grants| {
        let resource = Resource::new("AccessPolicy", &grants.request.name);
        resource.edited(|resource| resource["spec"] = json!(grants.spec))
    }));

    let reference = cluster_ref.map(|text| match text.split_once('/') {
        Some((namespace, name)) => json!({"namespace": namespace, "name": name}),
        None => json!({"name": text}),
    });
    let complete = |resource: Resource| {
        let resource = resource.edited(|value| value["spec"]["clusterRef"] = json!(reference));
        if let Err(error) = resource.read(str::to_owned) {
            let [kind, namespace, name] = ["kind", "metadata.namespace", "metadata.name"]
                .map(|path| resource.get(path).as_str().unwrap_or_default());
            let message = error.to_string();
            let message = message.trim_start_matches("error: ");
            findings.error(format!("{kind} {namespace}/{name}"), message);
        }
        resource
    };
    resources.into_iter().map(complete).collect()
}

fn left_out(reason: &str) -> String {
    format!("{reason}; after applying the manifests, import again without -o yaml")
}

/// Such a queue relies on its client to declare it again, which no client can do for a resource.
fn is_short_lived(arguments: &Arguments) -> bool {
    let expires_ms = arguments.get("x-expires").and_then(|text| text.parse::<u64>().ok());
    arguments["auto_delete"] == "true" || expires_ms.is_some_and(|ms| ms < EXPIRE_AFTER_MS_MIN)
}

fn queue_resources(topology: &Topology, findings: &mut Findings) -> Vec<Resource> {
    let mut resources = Vec::new();
    for (name, arguments) in &topology.queues {
        let subject = format!("queue {name}");
        if is_short_lived(arguments) {
            let reason = "a manifest cannot be auto-delete, or expire within an hour";
            findings.difference(subject, left_out(reason));
            continue;
        }
        if arguments.contains_key("x-expires") {
            let message = "once it has expired, only a change of its Subscription creates it again";
            findings.difference(&subject, message);
        }

        // The cluster chooses the number of replicas.
        let topic =
            Resource::of_topic(name, &queues::topic_spec(arguments["durable"] == "true", 1));
        resources.push(topic.edited(|topic| topic["spec"]["replicas"] = Value::Null));

        let spec = findings.check(subject, queues::subscription_spec(name, arguments));
        resources.extend(spec.map(|spec| Resource::of_subscription(name, &spec)));
    }
    resources
}

fn exchange_resources(topology: &Topology, findings: &mut Findings) -> Vec<Resource> {
    let mut lists = HashMap::<&String, Vec<v1::Binding>>::new();
    for binding in &topology.bindings {
        let list = lists.entry(&binding.source).or_default();
        let obstacle =
            if !binding.to_exchange && is_short_lived(&topology.queues[&binding.destination]) {
                "its queue has no manifest"
            } else if binding.arguments.iter().any(|argument| argument.value.is_none()) {
                "a manifest cannot have an argument without a value"
            } else if list.len() == weir_crds::BINDINGS_MAX {
                "the exchange has too many bindings for a manifest"
            } else {
                list.push(binding.clone());
                continue;
            };
        findings.difference(subject_of(binding), left_out(obstacle));
    }

    let mut exchanges = topology.exchanges.clone();
    for (name, _) in lists.iter().filter(|(_, list)| !list.is_empty()) {
        exchanges.extend(queues::predefined(name).map(|spec| ((*name).clone(), spec)));
    }

    let mut resources = Vec::new();
    for (name, spec) in &exchanges {
        if spec.auto_delete {
            findings.note(format!("exchange {name}"), "as a resource, it does not delete itself");
        }

        let exchange =
            v1::Exchange { name: name.clone(), spec: Some(spec.clone()), ..Default::default() };
        resources.push(Resource::of_exchange(&exchange, &lists.remove(name).unwrap_or_default()));
    }
    resources
}
