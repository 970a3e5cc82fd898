//! Tests of planning. RabbitMQ 4.2.5 has written the two exports in `tests/`.

mod grants;

use super::existing::Existing;
use super::export::Export;
use super::findings::Findings;
use super::findings::Severity::{self, Difference, Error, Note};
use super::hosts::Selection;
use super::manifests;
use super::plan::Plan;
use super::precedence::objects;
use serde_json::{Value, json};
use weir_proto::policy::Ranking;
use weir_proto::{levels, queues, v1};

const BROKER: &str = include_str!("tests/rabbitmq-4.2.5.json");
const VIRTUAL_HOST: &str = include_str!("tests/rabbitmq-4.2.5-vhost.json");

fn plan_with(text: impl ToString, selection: &Selection) -> (Plan, Findings) {
    let export = Export::parse(text.to_string().into()).unwrap();
    let mut findings = Findings::default();
    (Plan::new(&export, selection, "default", &mut findings), findings)
}

fn only(virtual_host: &str) -> Selection {
    Selection { vhost: Some(virtual_host.to_owned()), ..Default::default() }
}

/// Plans an export of the virtual host `v`.
fn plan(export: Value) -> (Plan, Findings) {
    plan_with(export, &only("v"))
}

fn policy(name: &str, pattern: &str, priority: i32, definition: Value) -> Value {
    json!({"name": name, "pattern": pattern, "priority": priority, "definition": definition})
}

fn binding(source: &str, queue: &str, key: &str) -> Value {
    json!({"source": source, "destination": queue, "destination_type": "queue", "routing_key": key})
}

/// Asserts that the findings of a severity are as many as `parts`, and contain them in this order.
#[track_caller]
fn assert_lines(findings: &Findings, severity: Severity, parts: &[&str]) {
    let lines = findings.lines(severity);
    let contains = lines.iter().zip(parts).all(|(line, part)| line.contains(part));
    assert!(contains && lines.len() == parts.len(), "{lines:#?}");
}

#[test]
fn a_real_export_is_planned_and_all_that_is_left_out_is_named() {
    let (plan, findings) = plan_with(BROKER, &Selection::default());
    assert_eq!(Vec::from_iter(plan.namespaces.values()), ["default", "prod", "my-app"]);
    assert_eq!(plan.counts().map(|(_, count)| count), [5, 7, 7, 4, 3]);
    assert_eq!(plan.topology.queues["prod/Dead Letters%2FEU"]["x-message-ttl"], "86400000");

    assert_lines(&findings, Error, &[]);
    let differences = [
        "operator policy my-app/cap",
        "Publish on orders is not granted",
        "only the granted names as routing keys",
        "orders gets no Publish",
        "queue prod/history",
        "shovel default/move",
    ];
    assert_lines(&findings, Difference, &differences);
    let notes = findings.lines(Note).join("\n");
    for part in ["password hashes", "tag monitoring", "policy prod/history", "my_app: limits"] {
        assert!(notes.contains(part), "{part}: {notes}");
    }
}

#[test]
fn the_export_of_a_virtual_host_equals_its_part_of_the_whole() {
    let (part, _) = plan_with(BROKER, &Selection { no_permissions: true, ..only("my_app") });
    assert_eq!(plan_with(VIRTUAL_HOST, &Selection::default()).0, part);

    let nameless = VIRTUAL_HOST.replace("original_vhost_name", "other");
    assert_eq!(plan_with(&nameless, &only("my_app")).0, part);
    assert_lines(&plan_with(nameless, &Selection::default()).1, Error, &["add --vhost"]);
    assert_lines(&plan_with(BROKER, &only("prod")).1, Error, &["only /, /prod, my_app"]);
}

#[test]
fn files_are_read_as_windows_saves_them_and_other_files_are_refused() {
    let marked = format!("\u{feff}{BROKER}\r\n");
    for bytes in [marked.encode_utf16().flat_map(u16::to_le_bytes).collect(), marked.into_bytes()] {
        assert_eq!(Export::parse(bytes).unwrap().queues.len(), 8);
    }

    for (text, expected) in [
        ("", "not an export"),
        ("[]", "not an export"),
        (r#"{"error": "not_authorized"}"#, "not an export"),
        (r#"{"queues": [{}]}"#, "missing field `name` at line 1"),
        (&BROKER[..500], "EOF"),
    ] {
        let error = Export::parse(text.into()).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn virtual_hosts_cannot_share_a_namespace() {
    for (first, second) in [("/prod", "Prod"), ("/", "default")] {
        let export = json!({"vhosts": [{"name": first}, {"name": second}]});
        for selection in [Selection::default(), only(first)] {
            assert_lines(&plan_with(&export, &selection).1, Error, &["would share namespace"]);
        }

        let apart = Selection { map: vec![(first.into(), "other".into())], ..Default::default() };
        let (_, findings) = plan_with(&export, &apart);
        assert_lines(&findings, Error, &[]);
        assert_lines(&findings, Note, &["must open the virtual host other"]);
    }
}

#[test]
fn the_type_of_a_queue_is_found_wherever_a_version_writes_it() {
    let (plan, findings) = plan(json!({
        "rabbit_version": "3.13.7",
        "vhosts": [{"name": "v", "default_queue_type": "quorum", "limits": []}],
        "queues": [
            {"name": "a", "arguments": []},
            {"name": "b", "type": "rabbit_classic_queue"},
            {"name": "c", "auto_delete": true},
            {"name": "d", "arguments": {"x-queue-type": "undefined", "x-delivery-limit": 5}},
        ],
    }));
    let types = plan.topology.queues.values().map(|arguments| &arguments["x-queue-type"]);
    assert_eq!(Vec::from_iter(types), ["quorum", "classic", "classic", "quorum"]);
    assert_lines(&findings, Difference, &["queue v/a: as in RabbitMQ 4"]);
}

#[test]
fn leaving_out_keys_does_not_change_which_policy_wins() {
    let (plan, findings) = plan(json!({
        "policies": [
            policy("low", "", 0, json!({"message-ttl": 1})),
            policy("mirrored", "^a", 1, json!({"ha-mode": "all"})),
            policy("federated", "^b", 1, json!({"federation-upstream-set": "all"})),
            policy("streams", "", 2, json!({"max-age": "1D", "max-length-bytes": 1})),
        ],
        "queues": [
            {"name": "a1"}, {"name": "a2", "type": "quorum"},
            {"name": "b1"}, {"name": "b2", "type": "quorum"},
        ],
    }));
    let ranking = Ranking::new(&plan.policies);
    let winners = objects(&plan.topology).map(|queue| queue.policies(&ranking)[0].name);
    assert_eq!(Vec::from_iter(winners), ["v/mirrored", "v/low", "v/federated", "v/federated"]);
    assert_lines(&findings, Difference, &["no key federation-upstream-set"]);
}

#[test]
fn whatever_could_drop_messages_is_a_difference() {
    let (plan, findings) = plan(json!({
        "policies": [
            policy("a", "", 0, json!({"message-ttl": 1})),
            policy("b", "", 0, json!({"overflow": "reject-publish-dlx"})),
        ],
        "exchanges": [{"name": "x", "type": "x-random"}],
        "queues": [{"name": "q"}, {"name": "amq.gen-1"}],
        "bindings": [binding("x", "q", ""), binding("amq.topic", "amq.gen-1", "")],
        "polices": [{}],
    }));
    assert_eq!(plan.policies["v/b"].definition["overflow"], "reject-publish");
    let expected = ["v/x to v/q", "x-random", "reject-publish-dlx", "same priority", "polices"];
    assert_lines(&findings, Difference, &expected);
}

#[test]
fn all_errors_are_reported_together() {
    let (_, findings) = plan(json!({
        "policies": [policy("p", "(", 0, json!({"message-ttl": 1}))],
        "exchanges": [{"name": "x", "type": "x-consistent-hash"}],
        "queues": [
            {"name": "."}, {"name": "q"}, {"name": "q", "durable": false},
            {"name": "r", "arguments": {"x-message-ttl": -1}},
        ],
        "bindings": [binding("x", "q", "heavy")],
    }));
    let expected = ["weight", "policy v/p", "not a valid name", "twice", "x-message-ttl"];
    assert_lines(&findings, Error, &expected);
}

#[test]
fn a_plan_is_checked_against_the_queues_and_policies_of_the_cluster() {
    let (stored, _) = plan(json!({"policies": [policy("old", "new", 1, json!({"expires": 1}))]}));
    let mut existing = Existing {
        feature_level: levels::SAFEGUARDS,
        topics: ["v/topic", "v/both", "v/other"].map(|name| (name.to_owned(), false)).into(),
        policies: stored.policies,
        users: ["v/ann".to_owned()].into(),
        ..Default::default()
    };
    for name in ["v/both", "v/other"] {
        let spec = Some(v1::SubscriptionSpec { topic: name.into(), ..Default::default() });
        let queue =
            v1::Subscription { spec, queue: Some(Default::default()), ..Default::default() };
        existing.subscriptions.insert(name.into(), queue);
    }

    let (mut plan, mut findings) = plan(json!({
        "policies": [policy("all", "", 0, json!({"message-ttl": 1}))],
        "queues": [{"name": "topic"}, {"name": "both"}, {"name": "new"}],
        "permissions": [{"user": "Ann", "configure": "", "write": "", "read": ".*"}],
    }));
    existing.subtract_from(&mut plan, &mut findings);

    assert_eq!(Vec::from_iter(plan.topology.queues.keys()), ["v/new"]);
    assert_lines(&findings, Error, &["queue v/topic"]);
    let expected = ["v/both: it exists", "v/old applies", "v/other: it is not in", "user v/ann"];
    assert_lines(&findings, Difference, &expected);
}

#[test]
fn policies_precede_new_queues_unless_they_or_higher_ones_match_an_existing_queue() {
    let queue = v1::Subscription { queue: Some(Default::default()), ..Default::default() };
    let existing = Existing { subscriptions: [("v/b".into(), queue)].into(), ..Default::default() };
    let policies = [("a", 1), ("b", 2), ("c", 3)]
        .map(|(name, priority)| policy(name, name, priority, json!({"max-length": 1})));

    let (early, late) = existing.schedule_policies(&plan(json!({"policies": policies})).0);
    assert_eq!(Vec::from_iter(early.iter().map(|policy| &policy.name)), ["v/c"]);
    assert_eq!(Vec::from_iter(late.iter().map(|policy| &policy.name)), ["v/b", "v/a"]);
}

#[test]
fn only_queues_that_expire_after_an_hour_or_more_get_manifests() {
    let queues = [("a", 3_599_999), ("b", 3_600_000)]
        .map(|(name, ms)| json!({"name": name, "arguments": {"x-expires": ms}}));
    let (plan, mut findings) = plan(json!({"queues": queues}));

    assert_eq!(manifests::resources(&plan, None, &mut findings)[1].get("spec.expireAfter"), "1h");
    assert_lines(&findings, Difference, &["v/a: a manifest cannot", "v/b: once it has expired"]);
}

#[test]
fn manifests_are_read_again_with_the_settings_of_the_plan() {
    let (plan, _) = plan_with(BROKER, &Selection::default());
    let mut findings = Findings::default();
    let resources = manifests::resources(&plan, Some("weir/default"), &mut findings);
    assert_lines(&findings, Error, &[]);
    assert_lines(&findings, Difference, &[]);
    assert_eq!(resources.len(), 2 * 7 + 6 + 4 + 3);

    let mut kinds = Vec::from_iter(resources.iter().filter_map(|found| found.get("kind").as_str()));
    kinds.dedup();
    assert_eq!(kinds, ["Topic", "Exchange", "Subscription", "QueuePolicy", "AccessPolicy"]);

    for resource in resources {
        assert_eq!(resource.get("spec.clusterRef.namespace"), "weir");
        let declared = resource.printed_and_read();
        for topic in declared.topics {
            let is_durable = topic.name != "prod/scratch";
            assert_eq!(topic.spec, queues::topic_spec(is_durable, topic.spec.replicas));
        }
        for policy in declared.queue_policies {
            assert_eq!(policy.spec.as_ref(), plan.policies.get(&policy.name));
        }
        for policy in declared.policies {
            assert!(plan.grants.iter().any(|grants| grants.request == policy));
        }
    }
}
