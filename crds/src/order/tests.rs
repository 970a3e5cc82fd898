//! Schedules for the existing queues `a` and `b`.

use super::*;

/// Reads `NAME PATTERN PRIORITY KEY=VALUE...`.
fn policy(text: &str) -> v1::QueuePolicy {
    let words = Vec::from_iter(text.split(' '));
    let pairs = words.iter().filter_map(|word| word.split_once('='));
    let spec = v1::QueuePolicySpec {
        pattern: words[1].into(),
        apply_to: "all".into(),
        priority: words[2].parse().unwrap(),
        definition: pairs.map(|(key, value)| (key.into(), value.into())).collect(),
    };
    v1::QueuePolicy { name: format!("n/{}", words[0]), spec: Some(spec), ..Default::default() }
}

/// Returns the names in the order of their changes. `spec` is a change of the queue `a`.
fn order(stored: &[&str], wanted: &[&str], spec: Option<v1::SubscriptionSpec>) -> String {
    let queues = ["n/a", "n/b"].map(|name| v1::Subscription {
        name: name.into(),
        queue: Some(v1::Queue::default()),
        ..Default::default()
    });
    let [stored, wanted] =
        [stored, wanted].map(|all| Vec::from_iter(all.iter().copied().map(policy)));
    let changed = spec.map(|spec| ValidatedSubscription { name: "n/a".into(), spec });

    let mut names = Vec::new();
    for round in Setup::new(&stored, &queues).schedule(Vec::from_iter(changed), wanted).rounds {
        names.extend(round.subscriptions.into_iter().map(|queue| queue.name));
        names.extend(round.policies.into_iter().map(|policy| policy.name));
    }
    names.join(" ").replace("n/", "")
}

#[test]
fn a_limit_follows_the_policy_that_shadows_it() {
    for shadow in ["high a 9 max-length=99", "high a 9 max-length=1 overflow=reject-publish"] {
        assert_eq!(order(&[], &["low . 0 max-length=1", shadow], None), "high low");
    }
}

#[test]
fn a_policy_uncovers_a_queue_only_after_the_limit_below_it_is_raised() {
    let stored = ["high . 9 max-length=99", "low . 0 max-length=1"];
    let wanted = ["high b 9 max-length=99", "low . 0 max-length=50"];
    assert_eq!(order(&stored, &wanted, None), "low high");
}

#[test]
fn a_limit_follows_its_dead_letter_exchange_whichever_of_them_the_policy_has() {
    let limited = v1::SubscriptionSpec { message_ttl_ms: Some(1), ..Default::default() };
    assert_eq!(order(&[], &["p a 0 dead-letter-exchange=x"], Some(limited)), "p a");

    let queue = v1::QueueSettings { dead_letters: Some(Default::default()), ..Default::default() };
    let routed = v1::SubscriptionSpec { queue: Some(queue), ..Default::default() };
    assert_eq!(order(&[], &["p a 0 max-length=1"], Some(routed)), "a p");
}

#[test]
fn policies_swap_their_queues_only_if_no_limit_acts_in_between() {
    let stored = ["p a 1 max-length=9", "q b 1 max-length=9", "low . 0 max-length=1"];
    let wanted = ["p b 1 max-length=9", "q a 1 max-length=9"];
    assert_eq!(order(&stored[..2], &wanted, None), "p q");
    assert_eq!(order(&stored, &wanted, None), "");
}

#[test]
fn limits_are_raised_before_others_are_lowered() {
    let wanted = ["p a 9 max-length=1", "q b 0 max-length=99"];
    assert_eq!(order(&["q b 0 max-length=1"], &wanted, None), "q p");
}

#[test]
fn a_new_queue_on_an_existing_topic_follows_the_policy_that_spares_it() {
    let topic = v1::Topic { name: "n/a".into(), ..Default::default() };
    let setup = Setup::new(&[policy("low . 0 max-length=1")], []).with_topics([&topic]);
    let spec = v1::SubscriptionSpec { queue: Some(Default::default()), ..Default::default() };
    let queue = ValidatedSubscription { name: topic.name, spec };

    let rounds = setup.schedule(vec![queue], vec![policy("high a 9 max-length=99")]).rounds;
    assert_eq!((rounds[0].policies.len(), rounds[1].subscriptions.len()), (1, 1));
}
