//! The settings of topics and subscriptions, as their schemas describe them. The command line makes
//! a flag of each.

use crate::{Subscription, Topic};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::CustomResourceExt as _;
use serde_json::Value;
use std::ops::RangeInclusive;

/// Fields that only Kubernetes and the operator read, or that name the object.
const NOT_SETTINGS: [&str; 5] =
    ["clusterRef", "deletionPolicy", "headersSecretRef", "subscriptionName", "topicName"];

/// A field of a spec that brokers store, and that is not an object.
#[derive(Clone, Debug)]
pub struct Field {
    /// Its path, such as `spec.retention.time`.
    pub path: String,
    /// The text of `kubectl explain`, in one line.
    pub description: String,
    /// The values that it takes.
    pub kind: FieldKind,
}

/// The values of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldKind {
    /// True or false.
    Switch,
    /// A whole number.
    Count(RangeInclusive<u64>),
    /// One of some words; the first is the default.
    Choice(Vec<String>),
    /// A text, a duration, a size or a time.
    Text,
    /// Several texts.
    List,
}

/// Returns the settings of a Topic, by path.
pub fn of_topic() -> Vec<Field> {
    of(Topic::crd())
}

/// Returns the settings of a Subscription, by path.
pub fn of_subscription() -> Vec<Field> {
    of(Subscription::crd())
}

fn of(definition: CustomResourceDefinition) -> Vec<Field> {
    let schema = serde_json::json!(definition.spec.versions[0].schema);
    leaves("spec".to_owned(), &schema["openAPIV3Schema"]["properties"]["spec"])
}

fn leaves(path: String, schema: &Value) -> Vec<Field> {
    let Some(fields) = schema["properties"].as_object() else {
        let description = schema["description"].as_str().unwrap_or_default().replace('\n', " ");
        return vec![Field { path, description, kind: kind(schema) }];
    };
    let fields = fields.iter().filter(|(name, _)| !NOT_SETTINGS.contains(&name.as_str()));
    fields.flat_map(|(name, field)| leaves(format!("{path}.{name}"), field)).collect()
}

fn kind(schema: &Value) -> FieldKind {
    if let Some(words) = schema["enum"].as_array() {
        let words = words.iter().filter_map(Value::as_str);
        return FieldKind::Choice(words.map(str::to_owned).collect());
    }
    let bound = |name: &str| schema[name].as_f64().map(|bound| bound as u64);
    match schema["type"].as_str() {
        Some("boolean") => FieldKind::Switch,
        Some("integer") => {
            FieldKind::Count(bound("minimum").unwrap_or(0)..=bound("maximum").unwrap_or(u64::MAX))
        }
        Some("array") => FieldKind::List,
        _ => FieldKind::Text,
    }
}
