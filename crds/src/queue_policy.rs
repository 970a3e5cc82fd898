//! QueuePolicy: its fields, their validation, and their conversion to `weir.v1`.

use crate::common::{ClusterRef, DeletionPolicy, NAME_PATTERN};
use crate::status::QueuePolicyStatus;
use crate::wire::{Invalid, invalid, object_name};
use kube::{CustomResource, KubeSchema};
use schemars::{Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, HashMap};
use weir_proto::{policy, v1};

/// Settings for the queues and exchanges whose names match a pattern, as in RabbitMQ.
#[derive(CustomResource, Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "weir.dev",
    version = "v1alpha1",
    kind = "QueuePolicy",
    plural = "queuepolicies",
    namespaced,
    shortname = "wqp",
    category = "weir",
    status = "QueuePolicyStatus",
    validation = crate::common::same_cluster("measuredAt", "create a new policy"),
    doc = "Settings for the queues and exchanges of its namespace whose names match a pattern, like a policy in RabbitMQ.",
    printcolumn(name = "Pattern", type_ = "string", json_path = ".spec.pattern"),
    printcolumn(name = "Priority", type_ = "integer", json_path = ".spec.priority"),
    printcolumn(name = "Queues", type_ = "integer", json_path = ".status.queues"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new(
    "has(self.policyName) == has(oldSelf.policyName) && \
     (!has(self.policyName) || self.policyName == oldSelf.policyName)"
).message("policyName cannot change: create a new policy"))]
pub struct QueuePolicySpec {
    /// Name of the policy in the brokers: any text of up to 255 bytes, with `/ % * # @` written as
    /// `%XX`. Default: `metadata.name`. Cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255), regex(pattern = NAME_PATTERN))]
    pub policy_name: Option<String>,
    /// Regular expression that is searched for in each name as AMQP clients write it, such as
    /// `^orders`.
    pub pattern: String,
    /// The kinds of objects that the policy can match.
    #[serde(default = "all")]
    #[schemars(extend("enum" = policy::APPLY_TO))]
    pub apply_to: String,
    /// If several policies match, only the one with the highest priority applies.
    #[serde(default)]
    #[schemars(range(min = i32::MIN, max = i32::MAX))]
    pub priority: i32,
    /// RabbitMQ's policy keys with their values, such as `message-ttl: 60000`. Times are in
    /// milliseconds, and sizes in bytes. An unknown key is refused.
    #[schemars(schema_with = "definition_schema")]
    pub definition: BTreeMap<String, Value>,
    /// StreamCluster that holds the policy. Default: the one named `default` in the policy's
    /// namespace. It can change only while that cluster has never been found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_ref: Option<ClusterRef>,
    /// What happens when the QueuePolicy is deleted. `Delete` (the default) deletes the policy in
    /// the brokers. `Retain` keeps it in force.
    #[serde(default = "crate::common::delete")]
    pub deletion_policy: DeletionPolicy,
}

fn all() -> String {
    "all".to_owned()
}

/// The definition is a map, because the API server would prune an unknown field of an object.
fn definition_schema(_: &mut SchemaGenerator) -> Schema {
    let keys = policy::KEYS.map(|(key, _)| key);
    let unknown = format!("self.filter(key, !(key in {keys:?}))");
    json_schema!({
        "type": "object",
        "minProperties": 1,
        "maxProperties": 64,
        "additionalProperties": {"x-kubernetes-int-or-string": true},
        "x-kubernetes-validations": [{
            "rule": format!("size({unknown}) == 0"),
            "messageExpression":
                format!("'%s is not a policy key; use {}'.format([{unknown}[0]])", keys.join(", ")),
        }],
    })
}

/// Checks the keys and values of a policy's definition, and converts the values to text.
pub fn definition_texts(
    definition: &BTreeMap<String, Value>,
) -> Result<HashMap<String, String>, String> {
    let mut texts = HashMap::new();
    for (key, value) in definition {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        policy::check_key(key, &text)?;
        if !value.is_string() && !value.is_i64() {
            return Err(format!("{key} must be a string or a whole number, not {value}"));
        }
        texts.insert(key.clone(), text);
    }
    Ok(texts)
}

impl QueuePolicy {
    /// Validates every field and converts the resource for the brokers, without its owner.
    pub fn validate(&self) -> Result<v1::QueuePolicy, Invalid> {
        let spec = &self.spec;
        let name = object_name(&self.metadata, "spec.policyName", &spec.policy_name)?;
        policy::Pattern::new(&spec.pattern).map_err(|why| invalid("spec.pattern", why))?;
        if !policy::APPLY_TO.contains(&spec.apply_to.as_str()) {
            let message = format!("must be one of {}", policy::APPLY_TO.join(", "));
            return Err(invalid("spec.applyTo", message));
        }

        let in_definition = |why: String| invalid("spec.definition", why);
        let spec = v1::QueuePolicySpec {
            pattern: spec.pattern.clone(),
            apply_to: spec.apply_to.clone(),
            priority: spec.priority,
            definition: definition_texts(&spec.definition).map_err(in_definition)?,
        };
        weir_proto::queues::check_policy(&spec).map_err(in_definition)?;

        Ok(v1::QueuePolicy { name, spec: Some(spec), ..Default::default() })
    }
}
