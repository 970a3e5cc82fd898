//! The pod template of a StreamCluster. The definition has no schema for its spec, which would be
//! larger than all the rest, so the operator checks it.

use k8s_openapi::api::core::v1::PodSpec;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// Name of the broker's container in its pod.
pub const CONTAINER: &str = "broker";

/// Additions to the pods of the brokers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PodTemplate {
    /// Labels and annotations of the pods.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<PodMetadata>,
    /// Any fields of a pod's spec; the broker's container is named `broker`. Containers, `env`,
    /// `volumes` and `imagePullSecrets` are merged by name, `volumeMounts` by path, and
    /// `topologySpreadConstraints` by key. Other lists are replaced.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    #[schemars(schema_with = "any_object")]
    pub spec: Map<String, Value>,
}

/// Labels and annotations of pods.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PodMetadata {
    /// Further labels of the pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Annotations of the pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

fn any_object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

const PATH: &str = "spec.template.spec";

impl PodTemplate {
    /// Checks the names and types of all fields. An error begins with the path of the field.
    pub fn validate(&self) -> Result<(), String> {
        let given = Value::Object(self.spec.clone());
        let pod: PodSpec = serde_path_to_error::deserialize(&given)
            .map_err(|error| format!("{PATH}.{}: {}", error.path(), error.inner()))?;
        if let Some(path) = unknown_field(&given, &json!(pod)) {
            return Err(format!("{PATH}{path}: a pod has no such field; check its spelling"));
        }
        let others = pod.containers.iter().filter(|container| container.name != CONTAINER);
        let mut added = others.chain(pod.init_containers.iter().flatten());
        match added.find(|container| container.name.is_empty() || container.image.is_none()) {
            Some(container) => Err(format!(
                "{PATH}: the new container '{}' needs a name and an image; the broker's \
                 container is named {CONTAINER}",
                container.name
            )),
            None => Ok(()),
        }
    }
}

/// Returns the path of a field that was lost when `given` was parsed.
fn unknown_field(given: &Value, parsed: &Value) -> Option<String> {
    match given {
        Value::Object(fields) => fields.iter().find_map(|(name, value)| {
            let rest = match parsed.get(name) {
                Some(known) => unknown_field(value, known)?,
                None if value.is_null() => return None,
                None => String::new(),
            };
            Some(format!(".{name}{rest}"))
        }),
        Value::Array(items) => items
            .iter()
            .enumerate()
            .find_map(|(at, item)| Some(format!("[{at}]{}", unknown_field(item, &parsed[at])?))),
        _ => None,
    }
}
