//! The commands of a restore, against a model of what clients see.

use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use weir_core::entry::Control;
use weir_core::features::LEVEL_RESTORE;
use weir_core::machine::metadata::command::*;
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::names;
use weir_core::machine::metadata::state::*;

fn apply(state: &mut MetadataState, kind: CommandKind) -> Result<Answer, MetadataError> {
    state.apply(&kind.into())
}

fn name(number: u32) -> String {
    format!("default/t{number}")
}

fn step(id: u64, step: RestoreStep) -> CommandKind {
    CommandKind::Restore(Restore { id, step: Some(step) })
}

fn declared(number: u32, owner_uid: &str) -> ApplyTopic {
    let spec = TopicSpec { partitions: 1, replicas: 1, retention_ms: 7, ..Default::default() };
    let placements = vec![Placement { brokers: vec![1] }];
    ApplyTopic { name: name(number), spec, owner_uid: owner_uid.into(), generation: 0, placements }
}

fn reader(number: u32) -> ApplySubscription {
    let spec = SubscriptionSpec { topic: name(number), ..Default::default() };
    ApplySubscription { name: name(number), spec, ..Default::default() }
}

/// Ids of the topics that are not internal, by name.
fn visible(state: &MetadataState) -> BTreeMap<String, u64> {
    state.topics.values().filter(|t| !t.is_internal()).map(|t| (t.name.clone(), t.id)).collect()
}

proptest! {
    #[test]
    fn a_restore_is_visible_whole_or_not_at_all_and_replaces_only_sealed_topics(
        steps in prop::collection::vec((0..10, 0..3u32, any::<bool>()), 0..60),
    ) {
        let mut state = MetadataState::form("c", &[Broker { id: 1, ..Default::default() }]);
        let mut indexed = Metadata::from(state.clone());
        let mut expected = BTreeMap::new();
        let mut owned = BTreeSet::new();
        let mut staged = BTreeMap::<u32, u64>::new();
        let mut sealed = Vec::new();
        let (mut open, mut earlier) = (0, 0);
        for (kind, number, flag) in steps {
            match kind {
                0 => {
                    let Ok(Answer::Restore(id)) = apply(&mut state, step(0, RestoreStep::Begin(()))) else {
                        panic!("it has not begun")
                    };
                    earlier = std::mem::replace(&mut open, id);
                    staged.clear();
                    sealed.clear();
                }
                1..=3 => {
                    let topic = declared(number, "");
                    let schedule = if flag { topic.placements.clone() } else { Vec::new() };
                    let stage = RestoreStep::Stage(RestoreStage { number, topic, schedule });
                    prop_assert!(apply(&mut state, step(earlier, stage.clone())).is_err());
                    prop_assert_eq!(apply(&mut state, step(open, stage)).is_ok(), open != 0);
                    if let Some(topic) = state.topics.get(&names::staged(open, number)) {
                        prop_assert_eq!(topic.spec.retention_ms, 0);
                        prop_assert_eq!(*staged.entry(number).or_insert(topic.id), topic.id);
                    }
                }
                4 if !expected.contains_key(&name(number)) => {
                    apply(&mut state, CommandKind::ApplyTopic(declared(number, "uid"))).unwrap();
                    expected.insert(name(number), state.topics[&name(number)].id);
                    owned.insert(name(number));
                    if flag {
                        apply(&mut state, CommandKind::ApplySubscription(reader(number))).unwrap();
                    }
                }
                5 | 6 => {
                    let topic = state.topics.get(&name(number));
                    let schedule = topic.and_then(|topic| state.schedule_of(topic));
                    sealed.extend(topic.into_iter().chain(schedule).flat_map(|t| &t.groups));
                }
                7 | 8 => {
                    let is_free = |number: &u32| {
                        state.topics.get(&name(*number)).is_none_or(|t| sealed.contains(&t.groups[0]))
                    };
                    let succeeds = open != 0 && staged.keys().all(is_free);
                    let commit = step(open, RestoreStep::Commit(RestoreCommit {
                        topics: staged.keys().copied().collect(),
                        subscriptions: staged.keys().copied().map(reader).collect(),
                        sealed: sealed.clone(),
                    }));
                    prop_assert_eq!(apply(&mut state, commit.clone()).is_ok(), succeeds);
                    if succeeds {
                        prop_assert!(apply(&mut state, commit).is_ok(), "it can be repeated");
                        for (number, id) in std::mem::take(&mut staged) {
                            expected.insert(name(number), id);
                            prop_assert_eq!(state.subscriptions[&name(number)].topic_id, id);
                        }
                        earlier = std::mem::take(&mut open);
                    }
                }
                9 => {
                    apply(&mut state, step(if flag { open } else { earlier }, RestoreStep::Abort(()))).unwrap();
                    if flag {
                        earlier = std::mem::take(&mut open);
                        staged.clear();
                    }
                }
                _ => {}
            }
            prop_assert_eq!(&visible(&state), &expected);
            let groups: usize = state.topics.values().map(|topic| topic.groups.len()).sum();
            prop_assert_eq!(state.groups.len(), 1 + groups, "a group has no topic");
            indexed = indexed.after(state.clone().into()).0;
            for topic in state.topics.values() {
                prop_assert!(topic.staged.is_none() || open != 0);
                prop_assert_eq!(topic.owner_uid == "uid", owned.contains(&topic.name));
                prop_assert_eq!(indexed.topic(weir_core::ids::TopicId(topic.id)), Some(topic));
                let readers = indexed.subscriptions_of(weir_core::ids::TopicId(topic.id)).count();
                prop_assert_eq!(readers, usize::from(state.subscriptions.contains_key(&topic.name)));
            }
            prop_assert_eq!(&MetadataState::decode(&state.encode_to_vec()[..]).unwrap(), &state);
        }
    }
}

#[test]
fn the_records_of_a_restore_need_its_feature_level() {
    assert_eq!(Command::from(step(0, RestoreStep::Begin(()))).required_level(), LEVEL_RESTORE);
    assert_eq!(Control { skip: 1, ..Default::default() }.required_level(), LEVEL_RESTORE);
    assert_eq!(Control { seal: Some(0), ..Default::default() }.required_level(), LEVEL_RESTORE);
}
