//! Sets each field in the schemas of Topic and Subscription, and follows it through the API to the
//! stored spec, back, and into the JSON of `describe`. A new field is tested without a change here.

use serde_json::{Value, json};
use weir_proto::limits::{self, Limit, Unit};
use weir_rpc::declare;

/// Fields that only Kubernetes and the operator read, or that name the object.
const NOT_IN_SPEC: [&str; 5] =
    ["clusterRef", "deletionPolicy", "headersSecretRef", "subscriptionName", "topicName"];
/// Fields that `describe` does not print with the spec.
const NOT_PRINTED: [&str; 5] =
    ["spec.deadLetter.topic", "spec.maxMessageBytes", "spec.start", "spec.startTime", "spec.topic"];

/// The spec of a resource, as the brokers return it.
struct Returned {
    all_fields: String,
    numbers: Vec<limits::Number>,
    printed: String,
}

fn topic(resource: &Value) -> Option<Returned> {
    let spec = serde_json::from_value(resource["spec"].clone()).ok()?;
    let sent = weir_crds::Topic::new("t", spec).validate().ok()?.spec;
    assert_eq!(declare::topic_declared(&declare::topic(Some(sent)).ok()?), sent);
    let printed = super::topic::spec_json(&sent).to_string();
    Some(Returned { all_fields: format!("{sent:?}"), numbers: limits::of_topic(&sent), printed })
}

fn subscription(resource: &Value) -> Option<Returned> {
    let spec = serde_json::from_value(resource["spec"].clone()).ok()?;
    let sent = weir_crds::Subscription::new("s", spec).validate().ok()?.spec;
    let stored = declare::subscription(Some(sent.clone())).ok()?;
    assert_eq!(declare::subscription_declared(&stored), sent);
    let printed = super::subscription::spec_json(&sent).to_string();
    let numbers = limits::of_subscription(&sent);
    Some(Returned { all_fields: format!("{sent:?}"), numbers, printed })
}

/// Returns the path and the schema of each field that is not an object.
fn leaves(path: String, schema: &Value) -> Vec<(String, &Value)> {
    let Some(fields) = schema["properties"].as_object() else { return vec![(path, schema)] };
    let fields = fields.iter().filter(|(name, _)| !NOT_IN_SPEC.contains(&name.as_str()));
    fields.flat_map(|(name, field)| leaves(format!("{path}.{name}"), field)).collect()
}

/// Checks that each field has a value that arrives, in one of the resources `bases`.
fn check(plural: &str, table: &[Limit], bases: &[Value], apply: fn(&Value) -> Option<Returned>) {
    let (_, yaml) = weir_crds::crd_files().into_iter().find(|f| f.0.contains(plural)).unwrap();
    let definition: Value = serde_yaml_ng::from_str(&yaml).unwrap();
    let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let fields = leaves("spec".to_owned(), &schema["properties"]["spec"]);
    for limit in table {
        assert!(fields.iter().any(|(path, _)| path == limit.path), "no field {}", limit.path);
    }
    for (path, field) in &fields {
        let limit = table.iter().find(|limit| limit.path == path && **limit != limits::START);
        let samples = match limit {
            Some(limit) if limit.unit == Unit::Count => json!([limit.max]),
            Some(limit) => json!([limit.text(limit.max)]),
            None if field["enum"].is_array() => field["enum"].clone(),
            None => json!([true, "x", ["x"], "http://x/", "2026-01-31T08:00:00Z"]),
        };
        let arrives = |base: &Value, sample: &Value| {
            let mut resource = base.clone();
            *path.split('.').fold(&mut resource, |at, name| &mut at[name]) = sample.clone();
            let before = apply(base).expect("a valid resource");
            let Some(after) = apply(&resource) else { return false };
            let is_stored = after.all_fields != before.all_fields
                && limit.is_none_or(|limit| after.numbers.contains(&(*limit, Some(limit.max))));
            let is_printed = after.printed != before.printed
                && limit.is_none_or(|l| after.printed.contains(&format!("{:?}:{}", l.json, l.max)));
            is_stored && (is_printed || NOT_PRINTED.contains(&path.as_str()))
        };
        let mut samples = samples.as_array().unwrap().iter();
        let found = samples.any(|sample| bases.iter().any(|base| arrives(base, sample)));
        assert!(found, "{path} of {plural} is refused, is not converted, or is not printed");
    }
}

#[test]
fn every_field_of_a_topic_is_stored_returned_and_printed() {
    check("topics", limits::TOPIC, &[json!({"spec": {}})], topic);
}

#[test]
fn every_field_of_a_subscription_is_stored_returned_and_printed() {
    let pushed = json!({"spec": {"topic": "t", "mode": "shared", "push": {"endpoint": "http://a/"},
        "backlogQuota": {"messages": 1}}});
    let group = json!({"spec": {"topic": "t", "mode": "group"}});
    check("subscriptions", limits::SUBSCRIPTION, &[pushed, group], subscription);
}
