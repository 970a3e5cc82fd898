//! A log that c185fc4 wrote gives the ids that this commit has computed from it.

use super::*;

fn create(name: &str, schedule_for: &str) -> CommandKind {
    let schedule_for = schedule_for.to_owned();
    let spec = TopicSpec { partitions: 1, replicas: 1, schedule_for, ..Default::default() };
    placed(name, spec, &[&[1]])
}

fn named(name: &str) -> Delete {
    Delete { name: name.into(), ..Default::default() }
}

fn snapshot() -> CommandKind {
    CommandKind::TakeSnapshot(TakeSnapshot { subscription: "default/s".into(), name: "x".into() })
}

/// Applies commands to a cluster whose only broker has id 1. Returns the number of new ids.
fn ids_taken(state: &mut MetadataState, log: Vec<CommandKind>) -> u64 {
    let (before, count) = (state.clone(), log.len() as u64);
    for kind in log {
        state.apply_logged(&kind.into()).unwrap();
    }
    assert_eq!(state.version, before.version + count);
    state.last_id - before.last_id
}

/// A cluster with the topics `t` and `dead`, and the subscription `s`.
fn declared(first: Broker) -> MetadataState {
    let mut state = MetadataState::form("c", &[first]);
    let subscription = subscribe("default/s", "default/t", "default/dead");
    let log = vec![create("default/t", ""), create("default/dead", ""), subscription];
    assert_eq!(ids_taken(&mut state, log), 7);
    state
}

#[test]
fn a_schedule_takes_its_ids_and_is_deleted_with_its_topic() {
    let state = &mut declared(broker(1));
    let name = "default/t.scheduled";
    assert_eq!(ids_taken(state, vec![create(name, "default/t"), subscribe(name, name, "")]), 4);
    let log = vec![create("default/later", ""), CommandKind::DeleteTopic(named("default/t"))];
    ids_taken(state, log);
    assert_eq!(state.topics["default/later"].groups, [14]);
    assert_eq!(Vec::from_iter(state.deleted_groups.keys()), [&3, &10]);
    assert!(state.subscriptions.is_empty());
}

#[test]
fn a_snapshot_is_deleted_by_its_legacy_name_and_taken_again() {
    let state = &mut declared(broker(1));
    let log = vec![snapshot(), CommandKind::DeleteSubscription(named("default/s@x")), snapshot()];
    assert_eq!(ids_taken(state, log), 2);
}

#[test]
fn partitions_are_placed_on_a_broker_that_was_drained_since_the_decision() {
    let state = &mut declared(broker(1));
    let drain = SetPhase { broker: 1, phase: Phase::Draining.into(), removed: false };
    assert_eq!(ids_taken(state, vec![CommandKind::SetPhase(drain), create("default/u", "")]), 3);
}

#[test]
fn another_dead_letter_topic_takes_an_id_only_once_a_later_version_has_written() {
    let change = || subscribe("default/s", "default/t", "");
    let upgraded = Broker { version: "0.1.0".into(), ..broker(1) };
    let started = CommandKind::SetIncarnation(SetIncarnation { broker: 1, incarnation: 1 });
    assert_eq!(ids_taken(&mut declared(broker(1)), vec![change()]), 0);
    assert_eq!(ids_taken(&mut declared(upgraded.clone()), vec![change()]), 1);
    for first in [CommandKind::UpdateBroker(upgraded), started] {
        assert_eq!(ids_taken(&mut declared(broker(1)), vec![first, change()]), 1);
    }
}
