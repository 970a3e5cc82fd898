//! Tests that grants allow nothing that RabbitMQ's permissions deny.

use super::{Difference, Note, assert_lines, plan};
use regex::Regex;
use serde_json::{Value, json};
use weir_crds::access::RuleAction::{Consume, Describe, Manage, Publish, Read, Seek};
use weir_proto::names::encode;

fn permission(user: &str, [configure, write, read]: [&str; 3]) -> Value {
    json!({"user": user, "configure": configure, "write": write, "read": read})
}

fn rules(expressions: [&str; 3], tags: &str) -> Vec<String> {
    let (plan, _) = plan(json!({
        "users": [{"name": "u", "tags": tags}],
        "permissions": [permission("u", expressions)],
        "queues": [{"name": "a-1"}, {"name": "a.1"}, {"name": "b"}],
    }));
    let rules = plan.grants.iter().flat_map(|grants| &grants.spec.rules);
    let texts = rules.map(|rule| {
        format!("{:?} {}{}", rule.allow, rule.topics.join(" "), rule.subscriptions.join(" "))
    });
    texts.collect()
}

#[test]
fn usual_permissions_become_grants() {
    let all = ["[Publish] #", "[Read] #", "[Manage] #", "[Consume] #", "[Manage, Seek] #"];
    assert_eq!(rules([".*"; 3], "monitoring, policymaker"), all);
    assert_eq!(rules([".*"; 3], "")[4], "[Manage, Seek] *.#");

    assert_eq!(rules(["", ".*", "^$"], ""), ["[Publish] #"]);
    assert_eq!(rules(["", "^b$", r"^(a\..*|c)$"], ""), ["[Consume] a.*.# c"]);
    assert_eq!(rules(["", "", r"^a-\d+"], ""), ["[Consume] a-1"]);
}

#[test]
fn guest_and_users_that_would_share_a_name_get_no_grants() {
    let permissions = ["guest", "a_b", "A-B"].map(|user| permission(user, [".*"; 3]));
    assert_eq!(plan(json!({"permissions": permissions})).0.grants, []);
}

fn random_text(random: &mut fastrand::Rng, parts: &str) -> String {
    let parts = Vec::from_iter(parts.split(' '));
    (0..random.usize(1..5)).map(|_| parts[random.usize(..parts.len())]).collect()
}

fn random_expression(random: &mut fastrand::Rng) -> String {
    let text = random_text(random, r"a a b - # \* \. \. . .* .+ a? ^ $ | (a|b\.) (?:a$|) [^a] \b");
    match random.u8(..8) {
        0 => String::new(),
        1 => ".*".to_owned(),
        2 => text,
        3 => format!("^{text}"),
        4 => format!(r"^(amq\.default|{text})$"),
        5 => format!(r"^(amq\.topic|{text})"),
        _ => format!(r"^(amq\..*|{text})$"),
    }
}

#[test]
fn no_grant_is_wider_than_its_permission() {
    let mut checked = 0;
    for seed in 0..300 {
        let random = &mut fastrand::Rng::with_seed(seed);
        let texts = [(); 3].map(|()| random_expression(random));
        let names = [(); 80].map(|()| random_text(random, "a a b . . - # *"));
        let restricted = ["a", "a.b", "amq.topic", "none"][random.usize(..4)];
        let keys = [(); 2].map(|()| if random.bool() { ".*" } else { "^k$" });
        let export = json!({
            "permissions": [permission("u", texts.each_ref().map(String::as_str))],
            "topic_permissions":
                [{"user": "u", "exchange": restricted, "write": keys[0], "read": keys[1]}],
            "queues": Vec::from_iter(names[..10].iter().map(|name| json!({"name": name}))),
        });

        let [configure, write, read] = texts.each_ref().map(|text| {
            let regex = Regex::new(if text.is_empty() { "^$" } else { text }).unwrap();
            move |name: &str| regex.is_match(name)
        });
        let publishes = |name: &str| write(name) && (name != restricted || keys[0] == ".*");
        let binds = |name: &str| read(name) && (name != restricted || keys[1] == ".*");
        let owns = |name: &str| configure(name) && write(name) && read(name);
        let is_allowed = |action, name: &str| match action {
            Publish => publishes(name) && publishes("amq.default") && publishes("amq.topic"),
            Read => binds(name) && binds("amq.topic") && owns("amq.gen-x"),
            Consume => read(name),
            Manage | Seek => owns(name),
            Describe => false,
        };

        for rule in plan(export.clone()).0.grants.into_iter().flat_map(|grants| grants.spec.rules) {
            let may_create = configure("amq.gen-x") && read("amq.gen-x");
            assert!(rule.without_temporary_queues || may_create, "seed {seed}: {export}");

            let granted = [rule.topics, rule.subscriptions].concat();
            let is_granted = |name: &&String| {
                granted.iter().any(|pattern| weir_pattern::covers(pattern, &encode(name)))
            };
            for name in names.iter().filter(is_granted) {
                let wider = rule.allow.iter().find(|action| !is_allowed(**action, name));
                assert_eq!(wider, None, "seed {seed}: {granted:?} covers {name}: {export}");
                checked += 1;
            }
        }
    }
    assert!(checked > 1_000, "only {checked} grants were checked");
}

#[test]
fn server_named_queues_need_configure_and_read() {
    for (configure, read, is_allowed, is_reported) in [
        (".*", ".*", true, false),
        ("^amq.gen.*", r"^(amq\.gen-.*|a)$", true, false),
        ("", ".*", false, false),
        ("^a$", ".*", false, false),
        (".*", "^a$", false, true),
        ("^[^z]", ".*", false, true),
    ] {
        let permission = permission("u", [configure, ".*", read]);
        let (plan, findings) = plan(json!({"permissions": [permission]}));

        let rules = &plan.grants[0].request.rules;
        assert!(
            rules.iter().all(|rule| rule.without_temporary_queues != is_allowed),
            "{configure}"
        );
        let notes = findings.lines(Note).concat();
        assert_eq!(notes.contains("queues are not granted"), is_reported, "{notes}");
    }
}

#[test]
fn a_permission_that_is_too_large_for_a_policy_is_a_difference() {
    let queues = Vec::from_iter((0..4_097).map(|n| json!({"name": format!("q{n}")})));
    let permissions = [permission("u", ["", ".*", r"^q\d"]), permission("idle", [""; 3])];
    let (_, findings) = plan(json!({"permissions": permissions, "queues": queues}));
    assert_lines(&findings, Difference, &["permissions of u in v: not imported"]);
}

#[test]
fn a_lost_permission_to_publish_is_a_difference() {
    for (write, expected) in [(r"^amq\.", "as routing keys"), (r"^(a)(?1)|", "cannot read")] {
        let (_, findings) = plan(json!({"permissions": [permission("u", ["", write, ""])]}));
        assert_lines(&findings, Difference, &[expected]);
    }
}
