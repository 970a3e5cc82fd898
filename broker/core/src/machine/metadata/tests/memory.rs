//! Memory topics and temporary queues, and the loss of their broker's memory.

use super::queues::{declare, temporary, without_effect};
use super::*;
use crate::features::LEVEL_QUEUES;
use crate::ids::Incarnation;
use crate::machine::metadata::index::Metadata;
use crate::machine::metadata::plan;

const TOPIC: &str = "default/t";
const QUEUE: &str = "default/q";

fn in_memory(partitions: u32) -> TopicSpec {
    TopicSpec { partitions, replicas: 1, memory: true, ..Default::default() }
}

fn bound_to(destination: &str) -> CommandKind {
    let source = "default/amq.fanout".to_owned();
    CommandKind::Bind(Binding { source, destination: destination.into(), ..Default::default() })
}

/// Three brokers. The topic is at the first two, and the temporary queue at the first.
fn cluster() -> MetadataState {
    let mut state = MetadataState { feature_level: LEVEL_QUEUES.stored(), ..formed(3) };
    for kind in [
        placed(TOPIC, in_memory(3), &[&[1], &[2], &[1]]),
        subscribe("default/s", TOPIC, ""),
        declare(temporary(QUEUE, 1)),
        bound_to(TOPIC),
        bound_to(QUEUE),
    ] {
        apply(&mut state, kind).unwrap();
    }
    state
}

fn lose(broker: u64, successors: &[u64]) -> CommandKind {
    CommandKind::LoseMemory(LoseMemory { broker, successors: successors.to_vec() })
}

fn started(broker: u64, incarnation: Incarnation) -> CommandKind {
    CommandKind::SetIncarnation(SetIncarnation { broker, incarnation: incarnation.0 })
}

fn holders(state: &MetadataState) -> Vec<u64> {
    state.topics[TOPIC].groups.iter().map(|group| state.groups[group].replicas[0].broker).collect()
}

#[test]
fn a_lost_topic_gets_new_ids_and_keeps_its_subscriptions_and_bindings() {
    let first_start = Incarnation::default().next_start();
    for (loss, brokers) in [(lose(1, &[2, 3]), [2, 2, 3]), (started(1, first_start), [1, 2, 1])] {
        let before = cluster();
        let mut state = before.clone();
        apply(&mut state, loss).unwrap();
        let topic = &state.topics[TOPIC];
        assert!(topic.groups.iter().chain([&topic.id]).all(|id| *id > before.last_id));
        assert!(topic.groups.iter().all(|group| state.groups[group].is_volatile));
        assert_eq!((holders(&state), &topic.spec), (brokers.to_vec(), &in_memory(3)));
        let kept = Subscription { topic_id: topic.id, ..before.subscriptions["default/s"].clone() };
        assert_eq!(Vec::from_iter(state.subscriptions.values()), [&kept]);
        let bound = state.routes.bindings().keys().map(|binding| &binding.destination);
        assert_eq!(Vec::from_iter(bound), [TOPIC], "the temporary queue is deleted");
        assert_eq!((state.topics.len(), state.groups.len()), (1, 4));
        assert_eq!(MetadataState::decode(&state.encode_to_vec()[..]).unwrap(), state);
    }
}

#[test]
fn only_a_later_start_of_its_own_broker_replaces_a_topic() {
    let mut state = cluster();
    let start = Incarnation::default().next_start().next_start();
    apply(&mut state, started(1, start)).unwrap();
    let topics = state.topics.clone();
    let earlier = Incarnation::default().next_start();
    for kind in [
        started(1, start),
        started(1, start.next_mark()),
        started(1, earlier),
        started(3, start),
        lose(3, &[1]),
    ] {
        apply(&mut state, kind.clone()).unwrap();
        assert_eq!(state.topics, topics, "{kind:?}");
    }
}

#[test]
fn a_temporary_queue_ends_with_the_broker_of_its_owner() {
    let mut state = cluster();
    let elsewhere = DeclareQueue { brokers: vec![2], ..temporary("default/r", 3) };
    apply(&mut state, declare(elsewhere)).unwrap();
    apply(&mut state, lose(3, &[1])).unwrap();
    assert_eq!(Vec::from_iter(state.topics.keys()), [QUEUE, TOPIC]);
}

#[test]
fn only_active_brokers_take_over() {
    let mut state = cluster();
    apply(&mut state, phase(3, Phase::Draining)).unwrap();
    for successors in [&[][..], &[2, 3], &[9]] {
        assert_eq!(without_effect(&state, lose(1, successors)), Err(MetadataError::Stale));
    }
}

#[test]
fn the_memory_of_a_silent_broker_is_given_up_and_that_of_a_draining_one_last() {
    let planned = |state: &MetadataState, silent: &[u64]| {
        let is_silent = |broker: BrokerId| silent.contains(&broker.0);
        let meta = Metadata::from(state.clone());
        let commands = plan::lose_memory(&meta, is_silent, |broker| !is_silent(broker));
        Vec::from_iter(commands.into_iter().filter_map(|command| command.kind))
    };
    let mut state = cluster();
    assert_eq!(planned(&state, &[]), []);
    assert_eq!(planned(&state, &[2, 3]), [lose(2, &[1])], "the third has no memory topic");
    assert_eq!(planned(&state, &[1, 2, 3]), []);

    let stored = TopicSpec { memory: false, ..in_memory(1) };
    apply(&mut state, placed("default/stored", stored, &[&[1]])).unwrap();
    apply(&mut state, phase(1, Phase::Draining)).unwrap();
    assert_eq!(planned(&state, &[]), []);
    let deletion = Delete { name: "default/stored".into(), ..Default::default() };
    apply(&mut state, CommandKind::DeleteTopic(deletion)).unwrap();
    assert_eq!(planned(&state, &[]), [lose(1, &[2, 3])]);
}

#[test]
fn memory_is_neither_replicated_nor_moved_nor_made_durable() {
    let state = cluster();
    let group = state.topics[TOPIC].groups[0];
    let mut stored = temporary("default/r", 1);
    stored.topic.memory = false;
    for kind in [
        placed("default/r", TopicSpec { replicas: 3, ..in_memory(1) }, &[&[1, 2, 3]]),
        placed(TOPIC, TopicSpec { memory: false, ..in_memory(3) }, &[]),
        CommandKind::Reassign(Reassign { group, brokers: vec![3], ..Default::default() }),
        declare(stored),
    ] {
        assert!(without_effect(&state, kind.clone()).is_err(), "{kind:?}");
    }
}

#[test]
fn nothing_else_can_depend_on_a_temporary_queue() {
    let state = cluster();
    for kind in [
        subscribe("default/audit", QUEUE, ""),
        subscribe("default/audit", TOPIC, QUEUE),
        placed(QUEUE, in_memory(2), &[&[1]]),
        CommandKind::TakeSnapshot(TakeSnapshot { subscription: QUEUE.into(), name: "s".into() }),
        CommandKind::DeleteSubscription(Delete { name: QUEUE.into(), ..Default::default() }),
    ] {
        let refusal = without_effect(&state, kind).unwrap_err().to_string();
        assert!(refusal.contains("is a temporary queue"), "{refusal}");
    }
    assert_eq!([TOPIC, QUEUE].map(|name| state.topics[name].matches("default/*")), [true, false]);
}
