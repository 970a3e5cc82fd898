//! The settings of topics and subscriptions, as their schemas describe them. The command line makes
//! a flag of each.

use crate::subscription::SubscriptionSpec;
use crate::topic::TopicSpec;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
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
    of::<TopicSpec>()
}

/// Returns the settings of a Subscription, by path.
pub fn of_subscription() -> Vec<Field> {
    of::<SubscriptionSpec>()
}

/// Reads the plain schema of a spec. Each start of `weir` does this, and making the whole resource
/// definition would take most of a short command's time.
fn of<Spec: JsonSchema>() -> Vec<Field> {
    let settings = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
    let schema = Spec::json_schema(&mut settings.into_generator());
    leaves("spec".to_owned(), schema.as_value())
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
    // an optional enum is one of its words, or null
    let present = schema["anyOf"].get(0).unwrap_or(schema);
    if let Some(variants) = present["oneOf"].as_array() {
        let words = variants.iter().filter_map(|variant| variant["const"].as_str());
        return FieldKind::Choice(words.map(str::to_owned).collect());
    }

    // any other optional field has two types, of which null is the second
    let name = schema["type"].get(0).unwrap_or(&schema["type"]);
    let bound = |name: &str| schema[name].as_f64().map(|bound| bound as u64);
    match name.as_str() {
        Some("boolean") => FieldKind::Switch,
        Some("integer") => {
            FieldKind::Count(bound("minimum").unwrap_or(0)..=bound("maximum").unwrap_or(u64::MAX))
        }
        Some("array") => FieldKind::List,
        _ => FieldKind::Text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Subscription, Topic};
    use kube::CustomResourceExt as _;
    use serde_json::json;

    #[test]
    fn each_field_has_the_text_and_the_values_of_its_resource_definition() {
        for (definition, fields) in
            [(Topic::crd(), of_topic()), (Subscription::crd(), of_subscription())]
        {
            let root = json!(definition.spec.versions[0].schema)["openAPIV3Schema"].take();
            for Field { path, description, kind } in fields {
                let schema = path.split('.').fold(&root, |outer, name| &outer["properties"][name]);
                assert_eq!(schema["description"].as_str().unwrap().replace('\n', " "), description);

                let words = schema["enum"].as_array().into_iter().flatten();
                let words: Vec<&str> = words.filter_map(Value::as_str).collect();
                let (type_name, choices) = match kind {
                    FieldKind::Switch => ("boolean", vec![]),
                    FieldKind::Count(_) => ("integer", vec![]),
                    FieldKind::Choice(choices) => ("string", choices),
                    FieldKind::Text => ("string", vec![]),
                    FieldKind::List => ("array", vec![]),
                };
                assert_eq!(schema["type"], type_name, "{path}");
                assert_eq!(words, choices, "{path}");
            }
        }
    }
}
