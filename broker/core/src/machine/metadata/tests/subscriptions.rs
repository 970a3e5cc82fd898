//! Commands about subscriptions, and about internal objects.

use super::*;

#[test]
fn a_redrive_has_one_position_in_each_topic_which_is_deleted_with_it_or_the_subscription() {
    let mut state = formed(2);
    let made = |name: &str| {
        let (spec, placements) = (
            TopicSpec { partitions: 1, replicas: 1, ..Default::default() },
            vec![Placement { brokers: vec![1] }],
        );
        CommandKind::ApplyTopic(ApplyTopic {
            name: name.into(),
            spec,
            placements,
            ..Default::default()
        })
    };
    let redrive = || CommandKind::OpenRedrive(OpenRedrive { subscription: "default/s".into() });
    let mut apply = |kind: CommandKind| state.apply(&kind.into()).map(|_| state.clone()).unwrap();
    for topic in ["default/t", "default/dead", "default/dead-2"] {
        apply(made(topic));
    }
    let positions = |state: MetadataState| {
        let redrives = state.subscriptions.values().filter(|s| s.redrive_of != 0);
        redrives.map(|s| (s.spec.topic.clone(), s.id)).collect::<Vec<_>>()
    };
    apply(subscribe("default/s", "default/t", "default/dead"));
    let first = positions(apply(redrive()));
    assert_eq!(positions(apply(redrive())), first, "it keeps its position");
    // dead letters may remain in a former topic, even if nothing was redriven from there
    apply(subscribe("default/s", "default/t", "default/dead-2"));
    let both = positions(apply(subscribe("default/s", "default/t", "default/dead")));
    assert_eq!(
        both.iter().map(|(topic, _)| &**topic).collect::<Vec<_>>(),
        ["default/dead", "default/dead-2"]
    );
    assert!(both.contains(&first[0]), "a change of the topic keeps the position");
    assert_eq!(positions(apply(subscribe("default/s", "default/t", ""))), both);
    assert_eq!(positions(apply(redrive())), both, "also without a dead-letter topic");
    let deleted = |name: &str| Delete { name: name.to_owned(), ..Default::default() };
    assert_eq!(positions(apply(CommandKind::DeleteTopic(deleted("default/dead-2")))), first);
    assert!(apply(CommandKind::DeleteSubscription(deleted("default/s"))).subscriptions.is_empty());
    apply(subscribe("default/s", "default/t", "default/dead"));
    apply(redrive());
    assert!(
        apply(CommandKind::DeleteTopic(deleted("default/t"))).subscriptions.is_empty(),
        "also with the topic of its subscription"
    );
}

#[test]
fn internal_objects_cannot_be_created_changed_read_or_deleted() {
    let mut state = formed(2);
    topic(&mut state, 1, "").unwrap();
    let made = schedule(&state, 1);
    apply(&mut state, made).unwrap();
    apply(&mut state, subscribe("default/s", "default/t", "default/t")).unwrap();
    let take = TakeSnapshot { subscription: "default/s".into(), name: "x".into() };
    apply(&mut state, CommandKind::TakeSnapshot(take)).unwrap();
    apply(&mut state, CommandKind::OpenRedrive(OpenRedrive { subscription: "default/s".into() }))
        .unwrap();
    let internal: Vec<String> = state
        .topics
        .keys()
        .chain(state.subscriptions.keys())
        .filter(|n| names::is_internal(n))
        .cloned()
        .collect();
    assert_eq!(internal.len(), 4, "a topic, its position, a snapshot and a redrive: {internal:?}");
    let before = state.clone();
    let new = format!("{}/mine", names::INTERNAL_NAMESPACE);
    for name in internal.iter().chain([&new]) {
        let spec = TopicSpec { partitions: 1, replicas: 1, ..Default::default() };
        let placements = vec![Placement { brokers: vec![1] }];
        let delete = Delete { name: name.clone(), ..Default::default() };
        let mut refused = vec![
            CommandKind::ApplyTopic(ApplyTopic {
                name: name.clone(),
                spec,
                placements,
                ..Default::default()
            }),
            CommandKind::DeleteTopic(delete.clone()),
            subscribe(name, "default/t", ""),
            subscribe("default/new", name, ""),
            subscribe("default/new", "default/t", name),
            CommandKind::TakeSnapshot(TakeSnapshot {
                subscription: name.clone(),
                name: "y".into(),
            }),
            CommandKind::OpenRedrive(OpenRedrive { subscription: name.clone() }),
        ];
        if state.subscriptions.get(name).is_none_or(|s| s.snapshot_of == 0) {
            // Only a snapshot may be deleted, by its owner.
            refused.push(CommandKind::DeleteSubscription(delete));
        }
        for kind in refused {
            assert!(apply(&mut state, kind.clone()).is_err(), "{kind:?}");
        }
    }
    let same = MetadataState { version: before.version, ..state.clone() };
    assert_eq!(same, before, "refused commands change nothing");
}

#[test]
fn snapshots_and_the_redrive_are_deleted_with_their_subscription_and_nothing_else() {
    let mut state = formed(2);
    topic(&mut state, 1, "").unwrap();
    for name in ["default/s", "default/s.redrive", "default/s.scheduled"] {
        apply(&mut state, subscribe(name, "default/t", "default/t")).unwrap();
    }
    let open = || CommandKind::OpenRedrive(OpenRedrive { subscription: "default/s".into() });
    apply(&mut state, open()).unwrap();
    let name = names::redrive(state.subscriptions["default/s"].id, state.topics["default/t"].id);
    let first = state.subscriptions[&name].clone();
    apply(&mut state, open()).unwrap();
    assert_eq!(
        state.subscriptions[&name], first,
        "a redrive that is opened again keeps its position"
    );
    let take = TakeSnapshot { subscription: "default/s".into(), name: "x".into() };
    apply(&mut state, CommandKind::TakeSnapshot(take)).unwrap();
    assert_eq!(state.snapshot("default/s", "x").unwrap().snapshot_name, "x");
    let delete = Delete { name: "default/s".into(), ..Default::default() };
    apply(&mut state, CommandKind::DeleteSubscription(delete)).unwrap();
    let left: Vec<&String> = state.subscriptions.keys().collect();
    assert_eq!(left, ["default/s.redrive", "default/s.scheduled"]);
}

#[test]
fn a_broker_that_would_ignore_a_selector_refuses_it() {
    use crate::features::{LEVEL_REACH, LEVEL_SECURITY};
    let spec = SubscriptionSpec { selector: "a = 1".into(), ..Default::default() };
    let change = ApplySubscription { spec, ..Default::default() };
    let bytes = Command::from(CommandKind::ApplySubscription(change)).to_bytes();
    assert!(Command::read(&bytes, LEVEL_SECURITY).is_err());
    assert!(Command::read(&bytes, LEVEL_REACH).is_ok());
}
