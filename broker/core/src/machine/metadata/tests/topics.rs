//! Commands about topics and the replicas of their partitions.

use super::*;

#[test]
fn topics_grow_never_shrink_and_have_one_owner() {
    let mut state = formed(2);
    topic(&mut state, 2, "a").unwrap();
    topic(&mut state, 4, "a").unwrap();
    assert_eq!(state.topics["default/t"].groups.len(), 4);
    assert!(matches!(topic(&mut state, 1, "a"), Err(MetadataError::Invalid(_))));
    assert!(matches!(topic(&mut state, 4, "b"), Err(MetadataError::Conflict { .. })));
}

#[test]
fn a_topic_made_again_has_new_groups_and_the_old_ones_are_recorded_as_deleted() {
    let mut state = formed(2);
    topic(&mut state, 1, "").unwrap();
    let old = state.topics["default/t"].groups[0];
    state
        .apply(
            &CommandKind::DeleteTopic(Delete { name: "default/t".into(), ..Default::default() })
                .into(),
        )
        .unwrap();
    topic(&mut state, 1, "").unwrap();
    assert_ne!(state.topics["default/t"].groups[0], old);
    assert!(state.deleted_groups.contains_key(&old) && !state.groups.contains_key(&old));
}

#[test]
fn reassigning_keeps_replicas_that_stay_and_gives_new_ids_to_the_others() {
    let mut state = formed(3);
    topic(&mut state, 1, "").unwrap();
    let group = state.topics["default/t"].groups[0];
    let before = state.groups[&group].replicas.clone();
    let change = Reassign { group, expected_epoch: 0, brokers: vec![1, 3], ..Default::default() };
    state.apply(&CommandKind::Reassign(change.clone()).into()).unwrap();
    let after = state.groups[&group].clone();
    assert_eq!(after.replicas[0], before[0]);
    assert_eq!(after.leaving, vec![before[1]]);
    assert_eq!(state.apply(&CommandKind::Reassign(change).into()), Err(MetadataError::Stale));
    let renew = Reassign {
        group,
        expected_epoch: 1,
        brokers: vec![1, 3],
        replaced: before[0].id,
        ..Default::default()
    };
    state.apply(&CommandKind::Reassign(renew).into()).unwrap();
    assert_ne!(state.groups[&group].replicas[0].id, before[0].id);
    state.apply(&CommandKind::Settled(Settled { group, epoch: 2 }).into()).unwrap();
    assert!(state.groups[&group].leaving.is_empty());
}

#[test]
fn the_schedule_of_a_topic_follows_the_topic_and_is_deleted_with_it() {
    let mut state = formed(2);
    topic(&mut state, 1, "").unwrap();
    let made = schedule(&state, 1);
    apply(&mut state, made).unwrap();
    let name = names::scheduled(state.topics["default/t"].id);
    let position = state.subscriptions[&name].clone();
    assert_eq!(
        (position.topic_id, position.spec.start()),
        (state.topics[&name].id, Start::Earliest)
    );
    topic(&mut state, 3, "").unwrap();
    let grown = schedule(&state, 3);
    apply(&mut state, grown.clone()).unwrap();
    assert_eq!(state.subscriptions[&name], position, "it keeps its position as it grows");
    let spec = TopicSpec {
        partitions: 3,
        replicas: 1,
        quorum_memory: true,
        retention_ms: 5,
        ..Default::default()
    };
    let change = ApplyTopic { name: "default/t".into(), spec, ..Default::default() };
    apply(&mut state, CommandKind::ApplyTopic(change)).unwrap();
    let kept = &state.topics[&name].spec;
    assert_eq!((kept.replicas, kept.quorum_memory), (1, true), "as safe as its topic");
    assert_eq!(
        (kept.retention_ms, kept.message_bytes_max, kept.partitions),
        (0, 9, 3),
        "the rest is its own"
    );
    let groups = state.topics[&name].groups.clone();
    apply(
        &mut state,
        CommandKind::DeleteTopic(Delete { name: "default/t".into(), ..Default::default() }),
    )
    .unwrap();
    assert!(state.topics.is_empty() && state.subscriptions.is_empty());
    assert!(groups.iter().all(|g| state.deleted_groups.contains_key(g)));
    topic(&mut state, 1, "").unwrap();
    assert_eq!(
        apply(&mut state, grown),
        Err(MetadataError::Stale),
        "decided for the topic that was deleted"
    );
}

#[test]
fn a_topic_that_was_decided_before_a_drain_does_not_keep_it_from_ending() {
    let mut state = formed(2);
    apply(&mut state, phase(1, Phase::Draining)).unwrap();
    assert_eq!(topic(&mut state, 1, ""), Err(MetadataError::Stale));
    apply(&mut state, replicated(1, &[2])).unwrap();
    let spec = TopicSpec { partitions: 1, replicas: 2, ..Default::default() };
    let more = CommandKind::ApplyTopic(ApplyTopic {
        name: "default/t".into(),
        spec,
        ..Default::default()
    });
    assert_eq!(
        apply(&mut state, more.clone()),
        Err(MetadataError::Stale),
        "more replicas of one that exists"
    );
    apply(&mut state, phase(1, Phase::Active)).unwrap();
    assert_eq!(apply(&mut state, more), Ok(Answer::Done));
}

#[test]
fn a_partition_is_placed_on_active_brokers_only_even_if_decided_before() {
    let mut state = formed(3);
    apply(&mut state, phase(2, Phase::Draining)).unwrap();
    leave_metadata(&mut state, 2);
    let Ok(Answer::Broker(successor)) = apply(&mut state, CommandKind::Register(broker(3))) else {
        panic!("it may join")
    };
    for id in [2, 3, 77] {
        assert_eq!(
            apply(&mut state, replicated(1, &[id])),
            Err(MetadataError::Stale),
            "broker {id}"
        );
    }
    assert_eq!(apply(&mut state, replicated(2, &[1, successor])), Ok(Answer::Done));
}

#[test]
fn a_schedule_that_was_decided_before_its_topic_changed_does_not_keep_a_drain_from_ending() {
    let mut state = formed(2);
    topic(&mut state, 1, "").unwrap();
    let decided = schedule(&state, 1);
    let mut fewer = state.topics["default/t"].spec.clone();
    (fewer.replicas, fewer.quorum_memory) = (1, true);
    let fewer = ApplyTopic { name: "default/t".into(), spec: fewer, ..Default::default() };
    apply(&mut state, CommandKind::ApplyTopic(fewer)).unwrap();
    assert_eq!(
        apply(&mut state, decided),
        Err(MetadataError::Stale),
        "it would have two replicas, and its topic one"
    );
    assert_eq!(apply(&mut state, phase(2, Phase::Draining)), Ok(Answer::Done));
}

#[test]
fn names_that_older_brokers_refuse_need_the_second_feature_level() {
    for (name, level) in [("default/orders-1", 1), ("default/Orders", 2), ("default/a_b", 2)] {
        let topic = CommandKind::ApplyTopic(ApplyTopic { name: name.into(), ..Default::default() });
        for kind in
            [topic, subscribe("default/s", name, ""), subscribe("default/s", "default/#", name)]
        {
            assert_eq!(Command::from(kind).required_level().number(), level, "{name}");
        }
    }
}

#[test]
fn a_schedule_that_was_decided_for_a_deleted_topic_is_not_given_to_its_successor() {
    let mut state = formed(2);
    topic(&mut state, 1, "").unwrap();
    let decided = schedule(&state, 1);
    let deletion = Delete { name: "default/t".into(), ..Default::default() };
    apply(&mut state, CommandKind::DeleteTopic(deletion)).unwrap();
    topic(&mut state, 1, "").unwrap();
    assert_eq!(apply(&mut state, decided), Err(MetadataError::Stale));
}

#[test]
fn wide_names_need_feature_level_4() {
    for name in ["a b", "é", "%25g", &"x".repeat(254)] {
        let mut state = formed(1);
        let full = format!("default/{name}");
        let CommandKind::ApplyTopic(topic) = replicated(1, &[1]) else { unreachable!() };
        let snapshot = TakeSnapshot { subscription: full.clone(), name: name.into() };
        for kind in [
            CommandKind::ApplyTopic(ApplyTopic { name: full.clone(), ..topic }),
            subscribe(&full, "default/#", ""),
            subscribe("default/Mail", "default/#", ""),
            subscribe("default/s", &full, ""),
            CommandKind::TakeSnapshot(snapshot),
        ] {
            assert_eq!(kind.required_level().number(), 4, "{kind:?}");
            apply(&mut state, kind).unwrap();
        }
    }
}

#[test]
fn new_partitions_begin_with_the_first_term_which_only_grows_and_is_bounded() {
    let mut state = formed(2);
    let raise = |term| Command::from(CommandKind::RaiseFirstTerm(term));
    assert!(!raise(1).is_enabled(crate::features::LEVEL_REACH));
    for (partitions, term) in [(1, 0), (2, 50), (3, 7), (4, u64::MAX)] {
        state.apply(&raise(term)).unwrap();
        topic(&mut state, partitions, "").unwrap();
    }
    let terms = state.topics["default/t"].groups.iter().map(|id| state.groups[id].first_term);
    assert_eq!(terms.collect::<Vec<_>>(), [0, 50, 50, 1 << 30]);
    assert_eq!(MetadataState::decode(&state.encode_to_vec()[..]).unwrap(), state);
}

#[test]
fn the_append_time_as_timestamp_needs_level_6() {
    let spec = TopicSpec { log_append_time: true, ..Default::default() };
    let command = Command::from(CommandKind::ApplyTopic(ApplyTopic { spec, ..Default::default() }));
    assert_eq!(command.required_level().number(), 6);
}

/// The model is the set of brokers of the last settled assignment that have kept their replicas.
#[test]
fn from_level_6_on_the_replicas_that_were_added_are_joining_until_the_group_has_settled() {
    for feature_level in [5, 6] {
        let formed = MetadataState::form("c", &[1, 2, 3, 4].map(broker));
        let mut state = MetadataState { feature_level, ..formed };
        topic(&mut state, 1, "").unwrap();
        let (group, mut settled) = (state.topics["default/t"].groups[0], vec![1, 2]);
        for epoch in 0..60 {
            let roll = crate::hash::mix(epoch);
            let brokers: Vec<u64> = (0..=roll % 3).map(|at| ((roll >> 8) + at) % 4 + 1).collect();
            let change = Reassign { group, expected_epoch: epoch, ..Default::default() };
            let change = Reassign { brokers: brokers.clone(), ..change };
            apply(&mut state, CommandKind::Reassign(change)).unwrap();
            settled.retain(|broker| brokers.contains(broker));
            if epoch % 3 == 2 {
                apply(&mut state, CommandKind::Settled(Settled { group, epoch: epoch + 1 }))
                    .unwrap();
                settled = brokers;
            }
            let assignment = &state.groups[&group];
            for replica in &assignment.replicas {
                let is_joining = feature_level == 6 && !settled.contains(&replica.broker);
                assert_eq!(assignment.is_joining(replica), is_joining, "epoch {epoch}");
            }
            assert_eq!(MetadataState::decode(&state.encode_to_vec()[..]).unwrap(), state);
        }
    }
}
