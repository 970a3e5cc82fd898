//! Deletions on conditions, compared with a model that collects the votes of the open attempt.

use super::queues::{declaration, declare, temporary};
use super::*;
use crate::features::LEVEL_SAFEGUARDS;
use crate::machine::metadata::routing::Routed;
use proptest::prelude::*;
use std::collections::BTreeSet;

const NAME: &str = "default/q";

proptest! {
    #[test]
    fn a_queue_is_deleted_exactly_when_all_leaders_agree_in_one_attempt(
        steps in prop::collection::vec((0..6_u8, 0..2_u64, 0..2_u64), 1..60)
    ) {
        let mut state = formed(1);
        apply(&mut state, declare(declaration(NAME))).unwrap();
        let id = state.subscriptions[NAME].id;
        let mut agreed: Option<BTreeSet<u64>> = None;
        let mut is_deleted = false;

        for (action, age, group) in steps {
            let name = NAME.to_owned();
            let kind = if action == 0 {
                agreed.get_or_insert_default();
                let groups = vec![0, 1];
                CommandKind::BeginClosing(BeginClosing { name, id, groups, ..Default::default() })
            } else {
                let obstacle = (action == 1).then_some(Obstacle::InUse.into());
                agreed.take_if(|_| age == 0 && obstacle.is_some());
                if let Some(agreed) = agreed.as_mut().filter(|_| age == 0) {
                    agreed.insert(group);
                    is_deleted |= agreed.len() == 2;
                }
                let attempt = state.last_id - age;
                let agreed = vec![group];
                CommandKind::VoteOnClosing(VoteOnClosing { name, attempt, agreed, obstacle })
            };
            prop_assert_eq!(kind.required_level(), LEVEL_SAFEGUARDS);
            prop_assert!(matches!(apply(&mut state, kind), Ok(_) | Err(MetadataError::Stale)));
            state = MetadataState::decode(&state.encode_to_vec()[..]).unwrap();

            let is_open = state.subscriptions.get(NAME).map(|s| s.open_closing().is_some());
            prop_assert_eq!(is_open, (!is_deleted).then_some(agreed.is_some()));
            prop_assert_eq!(state.topics.is_empty(), is_deleted);
        }
    }

    #[test]
    fn nothing_is_routed_to_a_temporary_queue_after_an_attempt_without_conditions(
        is_temporary: bool,
        attempts in prop::collection::vec(any::<bool>(), 1..6)
    ) {
        let mut state = formed(1);
        let mut queue = if is_temporary { temporary(NAME, 1) } else { declaration(NAME) };
        let source = "default/amq.fanout".to_owned();
        queue.binding = Some(Binding { source, destination: NAME.into(), ..Default::default() });
        apply(&mut state, declare(queue)).unwrap();
        let id = state.subscriptions[NAME].id;
        let mut is_ending = false;

        for if_empty in attempts {
            let conditions = Conditions { if_empty, ..Default::default() };
            let begin = BeginClosing { name: NAME.into(), id, groups: vec![0], conditions };
            apply(&mut state, CommandKind::BeginClosing(begin)).unwrap();
            let (attempt, obstacle) = (state.last_id, Some(Obstacle::DeadLetters.into()));
            let vote = VoteOnClosing { name: NAME.into(), attempt, agreed: vec![], obstacle };
            apply(&mut state, CommandKind::VoteOnClosing(vote)).unwrap();
            state = MetadataState::decode(&state.encode_to_vec()[..]).unwrap();

            is_ending |= is_temporary && !if_empty;
            for exchange in ["", "default/amq.fanout"] {
                let topics = state.route("default", exchange, Routed { keys: &["q"], headers: &[] });
                prop_assert_eq!(topics.is_empty(), is_ending);
            }
        }
    }
}
