//! The record of deleted groups.

use super::queues::{declaration, declare, delete, temporary};
use super::*;
use crate::features::{LEVEL_QUEUES, LEVEL_TRANSACTIONS};
use crate::ids::RaftGroupId;
use proptest::prelude::*;
use std::collections::BTreeSet;

fn delete_topic(name: &str) -> CommandKind {
    CommandKind::DeleteTopic(Delete { name: name.into(), ..Default::default() })
}

#[test]
fn deletions_before_level_10_are_stored_as_older_brokers_do_and_remain_known() {
    let mut state = formed(1);
    let deleted = [LEVEL_TRANSACTIONS, LEVEL_QUEUES].map(|level| {
        state.feature_level = level.stored();
        apply(&mut state, replicated(1, &[1])).unwrap();
        let group = state.topics["default/t"].groups[0];
        apply(&mut state, delete_topic("default/t")).unwrap();
        group
    });
    assert_eq!(Vec::from_iter(state.deleted_groups.keys()), [&deleted[0]]);
    assert_eq!(Vec::from_iter(state.deleted_ranges.clone()), [(deleted[1], deleted[1])]);
    assert_eq!(deleted.map(|group| state.is_deleted(RaftGroupId(group))), [true, true]);
}

#[test]
fn queues_that_come_and_go_between_temporary_ones_leave_one_range() {
    let mut state = MetadataState { feature_level: LEVEL_QUEUES.stored(), ..formed(1) };
    for _ in 0..5 {
        for queue in [declaration("default/a"), temporary("default/b", 1), declaration("default/c")]
        {
            apply(&mut state, declare(queue)).unwrap();
        }
        for name in ["default/a", "default/c", "default/b"] {
            let deletion = delete(&state, name);
            apply(&mut state, deletion).unwrap();
        }
    }
    assert_eq!(state.deleted_ranges.len(), 1);
}

proptest! {
    /// Each step deletes the topic with a number, or creates it in one of three ways.
    #[test]
    fn ranges_contain_all_deleted_groups_and_no_other_and_are_as_few_as_possible(
        steps in proptest::collection::vec((0..6, 0..3), 1..80)
    ) {
        let mut state = MetadataState { feature_level: LEVEL_QUEUES.stored(), ..formed(1) };
        let mut deleted = BTreeSet::new();
        for (number, kind) in steps {
            let name = format!("default/t{number}");
            let before = state.clone();
            let gone = before.topics.get(&name).map(|topic| topic.groups.clone());
            let wide = TopicSpec { partitions: 3, replicas: 1, ..Default::default() };
            let command = match kind {
                _ if gone.is_some() => delete_topic(&name),
                0 => declare(declaration(&name)),
                1 => declare(temporary(&name, 1)),
                _ => placed(&name, wide, &[&[1], &[1], &[1]]),
            };
            apply(&mut state, command).unwrap();

            let changed = state.changed_ranges(&before);
            for group in gone.into_iter().flatten().map(RaftGroupId) {
                prop_assert!(changed.iter().any(|range| range.contains(&group)));
                deleted.insert(group);
            }
            prop_assert!(deleted.iter().all(|group| state.is_deleted(*group)));
            let mut others = state.groups.keys().copied().chain([state.last_id + 1]);
            prop_assert_eq!(others.find(|id| state.is_deleted(RaftGroupId(*id))), None);
            let ranges = Vec::from_iter(state.deleted_ranges.clone());
            for pair in ranges.windows(2) {
                prop_assert!(state.groups.range(pair[0].1..pair[1].0).next().is_some());
            }
        }
        prop_assert!(state.deleted_groups.is_empty());
        prop_assert_eq!(MetadataState::decode(&state.encode_to_vec()[..]).unwrap(), state);
    }
}
