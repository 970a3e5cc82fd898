//! Policies of queues and exchanges, and queues that a spec declares.

use super::queues::{declaration, declare, delete, temporary, without_effect};
use super::*;
use crate::features::{LEVEL_QUEUES, LEVEL_SAFEGUARDS};
use crate::machine::metadata::routing::Routed;
use proptest::prelude::*;
use std::collections::BTreeMap;

const QUEUE: &str = "default/q";

fn texts(pairs: &str) -> BTreeMap<String, String> {
    let pairs = pairs.split(' ').filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn policy(definition: &str) -> QueuePolicy {
    let definition = texts(definition);
    QueuePolicy {
        name: "default/p".into(),
        apply_to: "all".into(),
        definition,
        ..Default::default()
    }
}

fn set(policy: QueuePolicy, at_ms: u64) -> CommandKind {
    CommandKind::ApplyQueuePolicy(ApplyQueuePolicy { policy, at_ms })
}

fn clear(name: &str, at_ms: u64) -> CommandKind {
    CommandKind::DeleteQueuePolicy(DeleteQueuePolicy {
        name: name.into(),
        at_ms,
        ..Default::default()
    })
}

fn queue_with(arguments: &str) -> DeclareQueue {
    let mut change = declaration(QUEUE);
    change.queue.arguments = texts(arguments);
    change
}

fn after(commands: impl IntoIterator<Item = CommandKind>) -> MetadataState {
    let mut state = formed(1);
    for command in commands {
        apply(&mut state, command).unwrap();
    }
    state
}

/// Returns a queue under a policy. Either may come first, and a removal restores the declaration.
fn under(definition: &str, queue: &DeclareQueue) -> Subscription {
    let queue = || declare(queue.clone());
    let policy = || set(policy(definition), 0);
    let governed = after([queue(), policy()]).subscriptions;

    assert_eq!(after([policy(), queue()]).subscriptions, governed);
    assert_eq!(
        after([policy(), queue(), clear("default/p", 0)]).subscriptions,
        after([queue()]).subscriptions
    );
    governed[QUEUE].clone()
}

fn applied(spec: SubscriptionSpec) -> CommandKind {
    CommandKind::ApplySubscription(ApplySubscription {
        name: QUEUE.into(),
        spec,
        ..Default::default()
    })
}

fn manifest() -> CommandKind {
    applied(SubscriptionSpec { queue: Some(Box::default()), ..declaration(QUEUE).subscription })
}

#[test]
fn the_lower_number_and_the_declared_exchange_count() {
    let mut queue = temporary(QUEUE, 1);
    queue.subscription.message_ttl_ms = 5;
    queue.queue.consumer_timeout_ms = 9;
    queue.queue.dead_letters = Some(DeadLetterExchange::default());

    let definition =
        "message-ttl=7 consumer-timeout=7 dead-letter-exchange=x dead-letter-routing-key=k";
    let found = under(definition, &queue);
    let properties = found.queue.unwrap();
    assert_eq!((found.spec.message_ttl_ms, properties.consumer_timeout_ms), (5, 7));
    assert_eq!(
        properties.dead_letters,
        Some(DeadLetterExchange { exchange: String::new(), key: Some("k".into()) })
    );
}

#[test]
fn only_a_quorum_queue_prefers_the_overflow_of_its_policy() {
    for (arguments, definition, refuses) in [
        ("", "max-length=1", false),
        ("", "max-length=1 overflow=reject-publish", true),
        ("x-overflow=reject-publish", "max-length=1 overflow=drop-head", true),
        ("x-overflow=reject-publish x-queue-type=quorum", "max-length=1", true),
        ("x-overflow=reject-publish x-queue-type=quorum", "max-length=1 overflow=drop-head", false),
    ] {
        let quota = under(definition, &queue_with(arguments)).spec.backlog_quota.unwrap();
        assert_eq!(quota.refuse_publish, refuses, "{arguments}, {definition}");
    }
}

#[test]
fn a_delivery_limit_replaces_the_default_and_only_lowers_an_argument() {
    for (limit, without, with) in [(0, 1, 1), (50, 51, 21), (-1, 0, 21), (100_000, 0, 21)] {
        for (argument, expected) in [("", without), ("x-delivery-limit=20", with)] {
            let mut queue = queue_with(&format!("x-queue-type=quorum {argument}"));
            queue.subscription.deliveries_max = 21;
            assert_eq!(
                under(&format!("delivery-limit={limit}"), &queue).spec.deliveries_max,
                expected
            );
        }
    }
}

#[test]
fn a_shorter_expiry_starts_anew() {
    let used = CommandKind::RecordUse(RecordUse { names: vec![QUEUE.into()], at_ms: 1 });
    let mut state = after([declare(declaration(QUEUE)), set(policy("expires=900000"), 1), used]);

    apply(&mut state, set(policy("expires=900000 max-length=1"), 2)).unwrap();
    assert!(state.subscriptions[QUEUE].due_ms().is_some());
    apply(&mut state, set(policy("expires=1000"), 800_000)).unwrap();
    assert_eq!(state.subscriptions[QUEUE].due_ms(), None);
}

#[test]
fn no_change_of_a_policy_shortens_the_lifetime_of_a_stored_message() {
    let mut state = after([declare(declaration(QUEUE))]);
    for at_ms in 1..=20 {
        apply(&mut state, set(policy(&format!("message-ttl={}", 100 - at_ms)), at_ms)).unwrap();
    }
    apply(&mut state, applied(declaration(QUEUE).subscription)).unwrap();

    let saved = state.subscriptions[QUEUE].declared_queue().unwrap().clone();
    let restored = DeclareQueue { queue: saved, ..declaration(QUEUE) };
    for state in [after([set(policy("message-ttl=80"), 30), declare(restored)]), state] {
        let queue = state.subscriptions[QUEUE].queue.as_ref().unwrap();
        assert_eq!([1, 20, 21].map(|ms| queue.earlier_ttl_ms(ms)), [Some(0), Some(81), None]);
        assert_eq!(queue.earlier_lifetimes.len(), 8);
    }
}

#[test]
fn a_spec_that_brings_a_policy_gives_stored_messages_only_its_own_lifetime() {
    let (topic, plain) = declaration(QUEUE).parts();
    let of_quorum = QueuePolicy { apply_to: "quorum_queues".into(), ..policy("message-ttl=5") };

    for before in [applied(plain.spec.clone()), manifest()] {
        for (declared_ms, expected) in [(0, [0, 5]), (60, [60, 5]), (3, [3, 3])] {
            let mut change = ApplySubscription { at_ms: 100, ..plain.clone() };
            change.spec.message_ttl_ms = declared_ms;
            change.spec.queue.get_or_insert_default().quorum = true;
            let state = after([
                CommandKind::ApplyTopic(topic.clone()),
                before.clone(),
                set(of_quorum.clone(), 1),
                CommandKind::ApplySubscription(change.clone()),
                CommandKind::ApplySubscription(ApplySubscription { at_ms: 200, ..change }),
            ]);

            let found = &state.subscriptions[QUEUE];
            let queue = found.queue.as_ref().unwrap();
            let lifetime = |ms| queue.earlier_ttl_ms(ms).unwrap_or(found.spec.message_ttl_ms);
            assert_eq!([100, 101].map(lifetime), expected);
        }
    }

    let timed = CommandKind::ApplySubscription(ApplySubscription { at_ms: 1, ..plain });
    assert!(Command::read(&Command::from(timed).to_bytes(), LEVEL_QUEUES).is_err());
}

#[test]
fn a_subscription_has_a_policy_only_while_its_spec_makes_it_a_queue() {
    let (topic, plain) = declaration(QUEUE).parts();
    let mut state = after([
        CommandKind::ApplyTopic(topic),
        applied(plain.spec.clone()),
        set(policy("message-ttl=5 expires=5000"), 0),
    ]);
    let untouched = state.subscriptions[QUEUE].clone();
    assert_eq!(untouched.spec, plain.spec);

    apply(&mut state, manifest()).unwrap();
    let queue = &state.subscriptions[QUEUE];
    assert_eq!((queue.spec.message_ttl_ms, queue.spec.expire_after_ms), (5, 0));
    assert!(state.has_subscription(QUEUE, queue.declared_spec()));
    assert!(without_effect(&state, delete(&state, QUEUE)).is_err());

    apply(&mut state, applied(plain.spec)).unwrap();
    assert_eq!(state.subscriptions[QUEUE], untouched);
}

#[test]
fn a_spec_that_has_lost_its_queue_cannot_remove_a_dead_letter_exchange() {
    let queue = declaration(QUEUE);
    let state =
        after([declare(queue.clone()), manifest(), set(policy("dead-letter-exchange=x"), 0)]);
    assert!(without_effect(&state, applied(queue.subscription)).is_err());
}

#[test]
fn a_declared_alternate_exchange_precedes_that_of_a_policy() {
    let spec = ExchangeSpec { alternate: "default/none".into(), ..Default::default() };
    let binding = Binding {
        source: "default/amq.fanout".into(),
        destination: QUEUE.into(),
        ..Default::default()
    };
    let state = after([
        declare(DeclareQueue { binding: Some(binding), ..declaration(QUEUE) }),
        CommandKind::DeclareExchange(DeclareExchange { name: "default/x".into(), spec }),
        set(policy("alternate-exchange=amq.fanout"), 0),
    ]);

    let reached = |from| state.route("default", from, Routed { keys: &["k"], headers: &[] }).len();
    assert_eq!(["default/amq.direct", "default/x"].map(reached), [1, 0]);
}

#[test]
fn invalid_costly_and_foreign_policies_change_nothing() {
    let owned = |uid: &str| QueuePolicy { owner_uid: uid.into(), ..policy("max-length=1") };
    let pattern = |text: &str| QueuePolicy { pattern: text.into(), ..policy("max-length=2") };
    let state = after([declare(declaration(QUEUE)), set(owned("a"), 0)]);

    for refused in [
        policy(""),
        policy("ha-mode=all"),
        owned("b"),
        pattern("("),
        pattern("(((){999}){999}){999}"),
    ] {
        assert!(without_effect(&state, set(refused, 0)).is_err());
    }
}

#[test]
fn policies_and_the_queues_of_specs_need_feature_level_11() {
    let mut restored = declaration(QUEUE);
    restored.queue.earlier_lifetimes.push(EarlierLifetime::default());

    for kind in [set(policy("expires=1"), 0), clear("default/p", 0), manifest(), declare(restored)]
    {
        let command = Command::from(kind).to_bytes();
        assert!(Command::read(&command, LEVEL_QUEUES).is_err());
        assert!(Command::read(&command, LEVEL_SAFEGUARDS).is_ok());
    }
}

const NAMES: [&str; 4] = ["default/a", "default/a%2Fb", "default/b", "default0/a"];
/// Patterns, with the names that they match in their namespace.
const PATTERNS: [(&str, [bool; 4]); 4] = [
    (".*", [true; 4]),
    ("^a", [true, true, false, true]),
    ("/", [false, true, false, false]),
    ("^(?!a$)", [false, true, true, false]),
];

/// The model: it compares all policies for the object with the name `NAMES[at]`.
fn winner<'a>(
    all: &'a BTreeMap<&str, QueuePolicy>,
    at: usize,
    kind: &str,
) -> Option<&'a QueuePolicy> {
    let matches = |policy: &&QueuePolicy| {
        policy.name.split('/').next() == NAMES[at].split('/').next()
            && (policy.apply_to == "all" || kind.ends_with(&policy.apply_to))
            && (kind != "classic_queues" || !policy.definition.contains_key("delivery-limit"))
            && PATTERNS.iter().any(|(pattern, names)| *pattern == policy.pattern && names[at])
    };
    all.values().filter(matches).min_by_key(|policy| -policy.priority)
}

proptest! {
    #[test]
    fn every_object_always_has_the_policy_that_a_full_search_finds(
        steps in prop::collection::vec((0..9, 0..4_usize, 0..4_usize, 0..5_usize, -1..2), 1..50),
    ) {
        check_against_model(&steps);
    }
}

fn check_against_model(steps: &[(i32, usize, usize, usize, i32)]) {
    let mut state = formed(1);
    let mut model = BTreeMap::new();
    for (number, &(action, at, pattern, target, priority)) in (1..).zip(steps) {
        let name = NAMES[at];
        let command = match action {
            0..=2 => {
                let limit = if action == 0 { "delivery-limit=1" } else { "" };
                let policy = QueuePolicy {
                    name: name.into(),
                    pattern: PATTERNS[pattern].0.into(),
                    apply_to: weir_limits::policy::APPLY_TO[target].into(),
                    priority,
                    ..policy(&format!("message-ttl={number} {limit}"))
                };
                model.insert(name, policy.clone());
                set(policy, number)
            }
            3 => {
                model.remove(name);
                clear(name, number)
            }
            4 => declare(declaration(name)),
            5 => declare(DeclareQueue {
                queue: queue_with("x-queue-type=quorum").queue,
                ..declaration(name)
            }),
            6 => delete(&state, name),
            7 => CommandKind::DeclareExchange(DeclareExchange {
                name: name.into(),
                ..Default::default()
            }),
            _ => CommandKind::RetractExchange(RetractExchange {
                name: name.into(),
                if_unused: false,
            }),
        };
        apply(&mut state, command).unwrap();

        for (at, name) in NAMES.into_iter().enumerate() {
            let expected = state.routes.kind_of(name).and(winner(&model, at, "exchanges"));
            let found = state.routes.policy_of(name).map(|found| &found.policy);
            assert_eq!(found, expected.map(|policy| &policy.name));

            let Some(queue) = state.subscriptions.get(name) else { continue };
            let is_quorum = queue.declared_queue().unwrap().is_quorum();
            let expected =
                winner(&model, at, if is_quorum { "quorum_queues" } else { "classic_queues" });
            let ttl = expected.map_or("0", |policy| &policy.definition["message-ttl"]);
            assert_eq!(queue.spec.message_ttl_ms.to_string(), ttl);
            assert_eq!(*queue.declared_spec(), declaration(name).subscription);
        }
    }
    assert_eq!(MetadataState::decode(&state.encode_to_vec()[..]).unwrap(), state);
}
