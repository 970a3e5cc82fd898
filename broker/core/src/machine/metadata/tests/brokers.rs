//! Commands about brokers.

use super::*;

#[test]
fn a_new_disk_under_an_old_name_is_a_new_broker_and_unknown_names_are_refused() {
    let mut state = formed(2);
    let Ok(Answer::Broker(id)) = state.apply(&CommandKind::Register(broker(2)).into()) else {
        panic!()
    };
    assert_eq!(state.brokers[&2].phase(), Phase::Lost);
    assert_eq!(state.broker_named("b-2").unwrap().id, id);
    assert!(state.apply(&CommandKind::Register(broker(9)).into()).is_err());
    state.apply(&CommandKind::Expect(broker(9)).into()).unwrap();
    assert!(state.apply(&CommandKind::Register(broker(9)).into()).is_ok());
}

fn remove(broker: u64) -> CommandKind {
    CommandKind::SetPhase(SetPhase { broker, phase: 0, removed: true })
}

#[test]
fn two_drains_at_one_time_leave_as_many_brokers_as_a_topic_has_replicas() {
    let mut state = formed(3);
    topic(&mut state, 1, "").unwrap();
    apply(&mut state, phase(1, Phase::Draining)).unwrap();
    let (broker, name) = ("b-2".to_owned(), "default/t".to_owned());
    let needed = PlacementError::NeededBroker { broker, topic: name, replicas: 2, left: 1 };
    assert_eq!(apply(&mut state, phase(2, Phase::Draining)), Err(needed.into()));
    assert_eq!(state.brokers[&2].phase(), Phase::Active);
    assert_eq!(
        apply(&mut state, phase(1, Phase::Draining)),
        Ok(Answer::Done),
        "a drain may be repeated"
    );
    apply(&mut state, phase(1, Phase::Active)).unwrap();
    assert_eq!(apply(&mut state, phase(2, Phase::Draining)), Ok(Answer::Done));
}

#[test]
fn set_phase_refuses_what_would_lose_a_replica_or_never_end() {
    let mut state = formed(4);
    apply(&mut state, replicated(2, &[1, 2])).unwrap();
    apply(&mut state, CommandKind::Expect(broker(9))).unwrap();
    let expected = state.broker_named("b-9").unwrap().id;
    apply(&mut state, CommandKind::Register(broker(4))).unwrap();
    apply(&mut state, phase(1, Phase::Draining)).unwrap();
    // 2 and 3 are active, as is the broker that replaces 4, which is lost; 1 is draining
    for (kind, refused) in [
        (phase(77, Phase::Draining), "broker 77 does not exist"),
        (phase(expected, Phase::Active), "is Expected"),
        (phase(expected, Phase::Draining), "is Expected"),
        (phase(4, Phase::Active), "is Lost"),
        (phase(4, Phase::Draining), "is Lost"),
        (phase(2, Phase::Lost), "phase 2"),
        (phase(2, Phase::Expected), "phase 3"),
        (CommandKind::SetPhase(SetPhase { broker: 2, phase: 7, removed: false }), "phase 7"),
        (remove(3), "is active"),
        (remove(1), "still holds a replica"),
    ] {
        let error = apply(&mut state, kind.clone()).unwrap_err().to_string();
        assert!(error.contains(refused), "{kind:?}: {error}");
    }
    // a replica that leaves still counts
    let group = state.topics["default/t"].groups[0];
    let change = Reassign { group, expected_epoch: 0, brokers: vec![2, 3], ..Default::default() };
    apply(&mut state, CommandKind::Reassign(change)).unwrap();
    leave_metadata(&mut state, 1);
    let holds = |state: &mut MetadataState| apply(state, remove(1)).unwrap_err().to_string();
    assert!(holds(&mut state).contains("still holds a replica of group 0"));
    apply(&mut state, CommandKind::Settled(Settled { group: 0, epoch: 1 })).unwrap();
    assert!(holds(&mut state).contains(&format!("still holds a replica of group {group}")));
    apply(&mut state, CommandKind::Settled(Settled { group, epoch: 1 })).unwrap();
    assert_eq!(apply(&mut state, remove(1)), Ok(Answer::Done));
    assert_eq!(apply(&mut state, remove(1)), Ok(Answer::Done), "a removal may be repeated");
    assert_eq!(apply(&mut state, remove(expected)), Ok(Answer::Done), "it never joined");
}

#[test]
fn the_last_active_broker_is_not_drained_even_without_topics() {
    let mut state = formed(1);
    apply(&mut state, CommandKind::Expect(broker(9))).unwrap();
    let last = PlacementError::LastBroker { broker: "b-1".to_owned() };
    assert_eq!(
        apply(&mut state, phase(1, Phase::Draining)),
        Err(last.into()),
        "b-9 has not joined"
    );
}

#[test]
fn a_drain_is_cancelled_only_while_the_broker_follows_the_metadata() {
    let mut state = formed(2);
    apply(&mut state, phase(2, Phase::Draining)).unwrap();
    apply(&mut state, phase(2, Phase::Active)).unwrap();
    apply(&mut state, phase(2, Phase::Draining)).unwrap();
    leave_metadata(&mut state, 2);
    assert_eq!(
        apply(&mut state, phase(2, Phase::Active)),
        Err(MetadataError::Stale),
        "it has left the metadata group"
    );
    assert_eq!(state.brokers[&2].phase(), Phase::Draining);
}

fn register(state: &mut MetadataState, broker: Broker) -> Broker {
    match apply(state, CommandKind::Register(broker)) {
        Ok(Answer::Broker(id)) => state.brokers[&id].clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_broker_that_loses_its_disk_while_it_is_drained_is_drained_under_its_new_id() {
    let mut state = formed(3);
    apply(&mut state, replicated(2, &[2, 3])).unwrap();
    apply(&mut state, phase(3, Phase::Draining)).unwrap();
    // twice: the disk that replaces the first one is lost, too
    for _ in 0..2 {
        let before = state.broker_named("b-3").unwrap().id;
        let successor = register(&mut state, broker(3));
        assert_eq!(successor.phase(), Phase::Draining);
        assert_eq!(state.brokers[&before].phase(), Phase::Lost);
        let id = BrokerId(successor.id);
        assert!(placement::candidates(&state).iter().all(|c| c.id != id), "it gets nothing");
        assert_eq!(
            apply(&mut state, phase(successor.id, Phase::Active)),
            Err(MetadataError::Stale),
            "it never followed the metadata, and would not learn that it stays"
        );
    }
    let last = state.broker_named("b-3").unwrap().id;
    assert_eq!(apply(&mut state, remove(last)), Ok(Answer::Done), "it holds nothing");
    assert!(apply(&mut state, CommandKind::Register(broker(3))).is_err(), "the drain has ended");
    apply(&mut state, CommandKind::Expect(broker(3))).unwrap();
    assert_eq!(register(&mut state, broker(3)).phase(), Phase::Active, "it was added again");
}

#[test]
fn a_broker_that_registers_does_not_choose_its_phase_and_a_cancelled_drain_stays_cancelled() {
    let mut state = formed(3);
    apply(&mut state, phase(3, Phase::Draining)).unwrap();
    apply(&mut state, phase(3, Phase::Active)).unwrap();
    for asked in [Phase::Draining, Phase::Lost, Phase::Expected] {
        let successor = register(&mut state, Broker { phase: asked.into(), ..broker(3) });
        assert_eq!(successor.phase(), Phase::Active, "{asked:?}");
    }
}

#[test]
fn a_rack_that_an_administrator_named_outlives_the_disk_unless_the_broker_names_another() {
    let mut state = formed(2);
    apply(&mut state, CommandKind::Expect(broker(3))).unwrap();
    let expected = state.broker_named("b-3").unwrap().id;
    let located = Broker { rack: "a".into(), ..broker(expected) };
    apply(&mut state, CommandKind::UpdateBroker(located)).unwrap();
    for (named, rack) in [("", "a"), ("", "a"), ("b", "b"), ("", "b")] {
        let successor = register(&mut state, Broker { rack: named.into(), ..broker(3) });
        assert_eq!(successor.rack, rack);
    }
}

#[test]
fn a_drain_continues_when_another_drained_broker_is_removed() {
    let mut state = formed(4);
    apply(&mut state, replicated(2, &[1, 2])).unwrap();
    for id in [3, 4] {
        apply(&mut state, phase(id, Phase::Draining)).unwrap();
    }
    leave_metadata(&mut state, 4);
    apply(&mut state, CommandKind::Settled(Settled { group: 0, epoch: 1 })).unwrap();
    apply(&mut state, remove(4)).unwrap();
    assert_eq!(state.brokers[&3].phase(), Phase::Draining);
    assert_eq!(
        apply(&mut state, phase(4, Phase::Active)),
        Err(not_found("broker", "4")),
        "it is gone"
    );
    let group = state.topics["default/t"].groups[0];
    let change = Reassign { group, expected_epoch: 0, brokers: vec![1, 4], ..Default::default() };
    assert_eq!(
        apply(&mut state, CommandKind::Reassign(change)),
        Err(MetadataError::Stale),
        "decided before"
    );
}

#[test]
fn the_feature_level_never_falls_and_a_broker_below_it_cannot_join() {
    let newer = |id| Broker { feature_level_max: 2, ..broker(id) };
    let raise = |to| CommandKind::RaiseFeatureLevel(RaiseFeatureLevel { to });
    let mut state = MetadataState::form("c", &[newer(1), newer(2)]);
    apply(&mut state, raise(2)).unwrap();
    for (command, text) in
        [(raise(1), "never falls"), (CommandKind::Register(broker(2)), "upgrade it")]
    {
        let refusal = apply(&mut state, command).unwrap_err().to_string();
        assert!(refusal.contains(text), "{refusal}");
    }
    assert_eq!((state.feature_level, state.brokers[&2].phase()), (2, Phase::Active));
    apply(&mut state, CommandKind::Register(newer(2))).unwrap();
}

#[test]
fn addresses_of_further_listeners_are_stored_and_an_older_broker_refuses_them() {
    use crate::features::{LEVEL_KAFKA_NAMES, LEVEL_SECURITY};
    let mut state = formed(1);
    state.feature_level = LEVEL_SECURITY.stored();
    let listeners = [("outer".to_owned(), "b.example.org:443".to_owned())].into();
    let update = Broker { listeners, client_address: "b:7420".into(), ..broker(1) };
    let bytes = Command::from(CommandKind::UpdateBroker(update)).to_bytes();
    assert!(Command::read(&bytes, LEVEL_KAFKA_NAMES).is_err());
    state.apply(&Command::read(&bytes, LEVEL_SECURITY).unwrap()).unwrap();
    let encoded = crate::machine::StateMachine::encode(&std::sync::Arc::new(state));
    let stored = &MetadataState::decode(encoded).unwrap().brokers[&1];
    assert_eq!(stored.address_of("outer"), "b.example.org:443");
    assert_eq!(stored.address_of("unknown"), "b:7420");
}
