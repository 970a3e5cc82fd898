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

fn assert_same<T: PartialEq + std::fmt::Debug>(
    found: impl Iterator<Item = T>,
    wanted: impl Iterator<Item = T>,
) {
    let found = Vec::from_iter(found);
    let wanted = Vec::from_iter(wanted);
    assert_eq!(found.len(), wanted.len());
    assert!(wanted.iter().all(|item| found.contains(item)), "{found:?} {wanted:?}");
}

fn check_sets(meta: &Metadata) {
    let topics = || meta.topics.values();
    assert_same(meta.schedules(), topics().filter(|t| !t.spec.schedule_for.is_empty()));
    assert_eq!(meta.has_compacted_topics(), topics().any(|t| t.spec.compaction().is_some()));
    assert_eq!(meta.listed_topic_count(), topics().filter(|t| t.is_listed()).count());

    let naming = meta.subscriptions.values().filter(|s| !s.spec.dead_letter_topic.is_empty());
    assert_same(meta.with_dead_letter_topics(), naming);

    for broker in [1, 2].map(BrokerId) {
        let is_owned = |s: &&Subscription| s.owner().is_some_and(|owner| owner.broker == broker.0);
        assert_same(meta.queues_owned_by(broker), meta.subscriptions.values().filter(is_owned));

        let held = meta.groups.iter().filter(|(_, group)| group.replica_on(broker).is_some());
        assert_same(meta.groups_at(broker).map(|id| id.0), held.map(|(id, _)| *id));
        assert_eq!(meta.has_memory_at(broker), meta.memory_topics_of(broker).next().is_some());
    }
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
            check_sets(&meta);
            let anew = Metadata::from(MetadataState::clone(&meta));
            assert_eq!(meta.checkpoint_bytes(), anew.checkpoint_bytes());
        }
    }
}

#[test]
fn the_estimated_size_is_slightly_above_that_of_the_checkpoint() {
    let mut state = MetadataState { last_id: 1_000_000, ..formed(1) };
    for number in 0..300 {
        apply(&mut state, declare(declaration(&format!("default/queue-{number}")))).unwrap();
    }

    let encoded = state.encode_to_vec().len() as u64;
    let estimated = Metadata::from(state).checkpoint_bytes();
    assert!((encoded..encoded * 11 / 10).contains(&estimated), "{estimated} for {encoded}");
}
