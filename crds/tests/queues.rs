//! Validates the resources for queues: topics in memory, topics that keep only unacknowledged
//! records, exchanges, the settings of queues, and their policies.

use std::path::Path;
use weir_crds::manifest::{self, Declared};
use weir_crds::{Exchange, Invalid, QueuePolicy, Subscription, Topic};
use weir_proto::v1;

fn topic(spec: &str) -> Result<v1::TopicSpec, Invalid> {
    Ok(Topic::new("a", serde_yaml_ng::from_str(spec).unwrap()).validate()?.spec)
}

#[test]
fn a_memory_topic_has_one_replica_and_no_compaction() {
    let spec = topic("durability: memory").unwrap();
    assert_eq!((spec.memory, spec.quorum_memory, spec.replicas), (true, false, 1));
    let refusal = |more: &str| topic(&format!("{{durability: memory, {more}}}")).err();
    assert_eq!(refusal("replicas: 1, cleanup: {}"), None);
    assert_eq!(refusal("replicas: 3").unwrap().field, "spec.replicas");
    assert_eq!(
        refusal("cleanup: {policy: compactAndDelete}").unwrap().field,
        "spec.cleanup.policy"
    );
    assert_eq!(refusal("retention: {localTime: 2h}").unwrap().field, "spec.retention.localTime");
}

#[test]
fn acknowledged_records_are_kept_unless_the_topic_says_otherwise() {
    assert!(!topic("{}").unwrap().until_acknowledged);
    assert!(topic("untilAcknowledged: true").unwrap().until_acknowledged);
}

fn exchange(spec: &str) -> Result<v1::ApplyExchangeRequest, String> {
    let mut exchange = Exchange::new("events", serde_yaml_ng::from_str(spec).unwrap());
    exchange.metadata.namespace = Some("shop".into());
    exchange.validate().map_err(|error| error.to_string())
}

#[test]
fn all_names_are_in_the_namespace_of_the_resource() {
    let valid = exchange(
        "{exchangeName: Events, type: headers, alternate: rest, delays: true, \
         bindings: [{exchange: amq.topic, arguments: {x-match: any, region: eu}}]}",
    );
    let v1::ApplyExchangeRequest { name, spec, mut bindings, .. } = valid.unwrap();
    let spec = spec.unwrap();
    assert_eq!((&*name, &*spec.alternate), ("shop/Events", "shop/rest"));
    assert!(spec.r#type() == v1::ExchangeType::Headers && spec.delays && !spec.internal);
    let v1::Binding { source, destination, to_exchange, arguments, .. } = bindings.remove(0);
    assert_eq!((source, &*destination, to_exchange), (name, "shop/amq.topic", true));
    assert_eq!(Vec::from_iter(arguments.iter().map(|one| &one.name)), ["region", "x-match"]);
}

#[test]
fn the_order_and_repetitions_of_bindings_change_nothing() {
    let once = exchange("bindings: [{topic: a}, {exchange: a}, {topic: a, key: k}]").unwrap();
    let twice = "bindings: [{topic: a, key: k}, {topic: a}, {exchange: a}, {topic: a}]";
    assert_eq!(once.bindings.len(), 3);
    assert_eq!(exchange(twice), Ok(once));
}

#[test]
fn an_invalid_field_is_refused_with_its_path() {
    for (spec, begin) in [
        ("exchangeName: amq.mine", "spec.exchangeName: the prefix amq. is reserved"),
        (
            "exchangeName: amq.topic",
            "spec: shop/amq.topic is predefined; give it only `type: topic`",
        ),
        ("{exchangeName: amq.direct, internal: true}", "spec: shop/amq.direct is predefined"),
        ("alternate: bank/rest", "spec.alternate: "),
        ("bindings: [{topic: a}, {key: k}]", "spec.bindings: binding 2: a binding needs"),
        ("bindings: [{topic: a, exchange: b}]", "spec.bindings: binding 1: a binding needs"),
        ("bindings: [{topic: bank/a}]", "spec.bindings: binding 1: "),
    ] {
        let refusal = exchange(spec).unwrap_err();
        assert!(refusal.starts_with(begin), "{spec}: {refusal}");
    }
}

#[test]
fn manifests_declare_exchanges_and_fields_without_effect_get_notes() {
    let text = [
        "Topic\nspec: {untilAcknowledged: true, cleanup: {policy: compact}}",
        "Exchange\nspec: {type: fanout, bindings: [{topic: a, key: b, arguments: {c: d}}]}",
    ]
    .map(|rest| format!("apiVersion: weir.dev/v1alpha1\nmetadata: {{name: a}}\nkind: {rest}\n"));
    let mut declared = Declared::default();
    let mut errors = Vec::new();
    manifest::read_text(Path::new("a"), &text.join("---\n"), &mut declared, &mut errors);
    assert_eq!(errors, [], "a topic and an exchange may have the same name");
    assert_eq!(declared.exchanges[0].bindings[0].destination, "default/a");
    let fields = declared.notes.iter().filter_map(|note| note.message.split(':').next());
    let expected = ["spec.untilAcknowledged", "spec.bindings.key", "spec.bindings.arguments"];
    assert_eq!(Vec::from_iter(fields), expected);
}

fn policy(fields: &str) -> Result<v1::QueuePolicy, String> {
    let spec = serde_yaml_ng::from_str(&format!("{{{fields}}}")).unwrap();
    QueuePolicy::new("limits", spec).validate().map_err(|error| error.to_string())
}

#[test]
fn a_policy_has_the_defaults_of_rabbitmq_and_numbers_beyond_32_bits() {
    let valid = policy("policyName: DLX, pattern: a, definition: {max-length-bytes: 5000000000}");
    let v1::QueuePolicy { name, spec, .. } = valid.unwrap();
    let spec = spec.unwrap();

    assert_eq!((&*name, &*spec.apply_to, spec.priority), ("default/DLX", "all", 0));
    assert_eq!(spec.definition["max-length-bytes"], "5000000000");
}

#[test]
fn an_invalid_part_of_a_policy_is_refused_by_name() {
    for (fields, named) in [
        ("pattern: a, definition: {mesage-ttl: 1}", "mesage-ttl"),
        ("pattern: a, definition: {message-ttl: 1.5}", "message-ttl"),
        ("pattern: a, definition: {dead-letter-exchange: null}", "dead-letter-exchange"),
        ("pattern: a, definition: {}", "spec.definition"),
        ("pattern: '(', definition: {expires: 1}", "spec.pattern"),
        ("pattern: a, definition: {expires: 1}, applyTo: topics", "spec.applyTo"),
    ] {
        let refusal = policy(fields).unwrap_err();
        assert!(refusal.contains(named), "{fields}: {refusal}");
    }
}

#[test]
fn the_settings_of_a_queue_must_fit_its_subscription() {
    let validate = |fields: &str| {
        let spec = serde_yaml_ng::from_str(&format!("{{start: earliest, {fields}}}")).unwrap();
        Subscription::new("q", spec).validate()
    };
    assert!(validate("topic: q, mode: shared, queue: {}").unwrap().spec.queue.is_some());

    for fields in [
        "topic: q, queue: {}",
        "topic: other, mode: shared, queue: {}",
        "topic: q, mode: shared, queue: {maxPriority: 5}",
        "topic: q, mode: shared, queue: {deadLetterRoutingKey: k}",
        "topic: q, mode: shared, queue: {deadLetterExchange: bank/x}",
        "topic: q, mode: shared, queue: {deadLetterExchange: x}, deadLetter: {topic: d}",
    ] {
        assert!(validate(fields).unwrap_err().field.starts_with("spec.queue"), "{fields}");
    }
}
