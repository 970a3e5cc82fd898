//! What is derived from the state by its changes equals a computation from the whole state.

use super::queues::{declaration, declare, delete, temporary};
use super::*;
use crate::features::LEVEL_MAX;
use crate::machine::metadata::index::Metadata;
use proptest::prelude::*;

const NAMES: [&str; 3] = ["default/a", "default/b", "default/c"];

fn command(state: &MetadataState, kind: u8, name: &str, other: &str, broker: u64) -> CommandKind {
    let spec = TopicSpec { partitions: 1, replicas: 1, ..Default::default() };
    let deletion = Delete { name: name.into(), ..Default::default() };
    match (kind, state.topics.get(name)) {
        (0, _) => placed(name, TopicSpec { memory: true, ..spec }, &[&[broker]]),
        (1, _) => declare(declaration(name)),
        (2, _) => declare(DeclareQueue { brokers: vec![1], ..temporary(name, broker) }),
        (3, _) => subscribe(name, other, ""),
        (4, _) => subscribe(name, other, NAMES[0]),
        (5, _) => CommandKind::OpenRedrive(OpenRedrive { subscription: name.into() }),
        (6, _) => {
            CommandKind::TakeSnapshot(TakeSnapshot { subscription: name.into(), name: "x".into() })
        }
        (7, _) => CommandKind::DeleteTopic(deletion),
        (8, _) => CommandKind::DeleteSubscription(deletion),
        (9, _) => delete(state, name),
        (10, _) => CommandKind::LoseMemory(LoseMemory { broker, successors: vec![3 - broker] }),
        (11, Some(topic)) => {
            let spec = TopicSpec { schedule_for: name.into(), ..spec };
            placed(&names::scheduled(topic.id), spec, &[&[broker]])
        }
        (12, Some(topic)) => CommandKind::Reassign(Reassign {
            group: topic.groups[0],
            brokers: vec![broker],
            ..Default::default()
        }),
        (13, Some(_)) => {
            let cleanup = Cleanup { policy: CleanupPolicy::Compact.into(), ..Default::default() };
            placed(name, TopicSpec { cleanup: (broker == 1).then_some(cleanup), ..spec }, &[])
        }
        _ => placed(name, spec, &[&[broker]]),
    }
}

fn check_dependents(state: &MetadataState) {
    for id in 1..=state.last_id {
        let depends = |s: &&Subscription| [s.topic_id, s.snapshot_of, s.redrive_of].contains(&id);
        assert!(
            state.subscriptions.dependents(id).eq(state.subscriptions.values().filter(depends))
        );
    }
    assert_eq!(MetadataState::decode(&*state.encode_to_vec()).unwrap(), *state);
}

proptest! {
    #[test]
    fn every_index_equals_a_full_computation(
        steps in prop::collection::vec((0..14_u8, 0..3_usize, 0..3_usize, 1..3_u64), 1..50)
    ) {
        let feature_level = LEVEL_MAX.stored();
        let mut meta = Metadata::from(MetadataState { feature_level, ..formed(2) });
        for (kind, name, other, broker) in steps {
            let mut state = MetadataState::clone(&meta);
            let _ = apply(&mut state, command(&meta, kind, NAMES[name], NAMES[other], broker));
            meta = meta.after(state.into()).0;

            check_dependents(&meta);
        }
    }
}
