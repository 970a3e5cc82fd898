//! Creation of the coordinators, and their replicas as the cluster grows and shrinks.

use super::*;
use crate::features::{LEVEL_KAFKA, LEVEL_REACH};
use crate::machine::MachineKind;
use crate::machine::metadata::plan::plan;
use std::collections::BTreeSet;

fn with_coordinators(brokers: u64) -> MetadataState {
    let mut state = formed(brokers);
    state.feature_level = LEVEL_KAFKA.stored();
    assert_eq!(state.coordinator_of("default/g"), None);
    let create =
        CommandKind::CreateCoordinators(state.place_coordinators(16, &Default::default()).unwrap());
    assert!(Command::read(&Command::from(create.clone()).to_bytes(), LEVEL_REACH).is_err());
    for _ in 0..2 {
        apply(&mut state, create.clone()).unwrap();
    }
    state
}

/// Carries out the plan, and returns the numbers of replicas that the coordinators then have.
fn settle(state: &mut MetadataState) -> BTreeSet<usize> {
    while let Some(command) = plan(state, &Default::default(), &Default::default()).first() {
        state.apply(command).unwrap();
        for (group, assignment) in state.groups.clone() {
            apply(state, CommandKind::Settled(Settled { group, epoch: assignment.epoch })).unwrap();
        }
    }
    state.coordinators().map(|id| state.groups[&id.0].replicas.len()).collect()
}

#[test]
fn coordinators_are_created_once_and_a_group_never_changes_its_own() {
    let mut state = with_coordinators(3);
    let all: Vec<_> = state.coordinators().collect();
    assert_eq!((all.len(), state.groups.len()), (16, 17));
    assert!(all.iter().all(|id| state.groups[&id.0].kind == MachineKind::Coordinator.stored()));
    let shard = |name: &str| all.iter().position(|id| Some(*id) == state.coordinator_of(name));
    assert_eq!(["default/a", "default/b", "shop/a"].map(shard), [12, 8, 2].map(Some));
    let used: BTreeSet<_> = (0..200).map(|number| shard(&format!("default/g-{number}"))).collect();
    assert_eq!(used.len(), 16);
    let delete = Delete { name: names::COORDINATORS.into(), ..Default::default() };
    assert!(apply(&mut state, CommandKind::DeleteTopic(delete)).is_err());
}

#[test]
fn coordinators_have_as_many_replicas_as_the_topic_with_the_most() {
    let mut state = with_coordinators(6);
    let placements = vec![Placement { brokers: vec![1, 2, 3, 4, 5] }];
    let spec = TopicSpec { partitions: 1, replicas: 5, ..Default::default() };
    let topic = ApplyTopic { name: "default/t".into(), spec, placements, ..Default::default() };
    apply(&mut state, CommandKind::ApplyTopic(topic)).unwrap();
    assert_eq!(settle(&mut state), BTreeSet::from([5]));

    let delete = Delete { name: "default/t".into(), ..Default::default() };
    apply(&mut state, CommandKind::DeleteTopic(delete)).unwrap();
    assert_eq!(settle(&mut state), BTreeSet::from([3]));
}

#[test]
fn the_replicas_of_coordinators_follow_the_size_of_the_cluster() {
    let mut state = with_coordinators(1);
    assert_eq!(settle(&mut state), BTreeSet::from([1]));
    for name in [2, 3, 4] {
        apply(&mut state, CommandKind::Expect(broker(name))).unwrap();
        let joining = Broker { feature_level_max: LEVEL_KAFKA.stored(), ..broker(name) };
        apply(&mut state, CommandKind::Register(joining)).unwrap();
    }
    assert_eq!(settle(&mut state), BTreeSet::from([3]));
    for id in state.brokers.keys().copied().take(2).collect::<Vec<_>>() {
        apply(&mut state, phase(id, Phase::Draining)).unwrap();
    }
    assert_eq!((settle(&mut state), state.brokers.len()), (BTreeSet::from([2]), 2));
}
