//! Commands with an expected id, and subscriptions that outlive their topic.

use super::*;
use crate::features::{LEVEL_REACH, LEVEL_SECURITY};
use crate::machine::metadata::index::Metadata;
use proptest::prelude::*;

fn subscription(outlives_topic: bool) -> CommandKind {
    let spec = SubscriptionSpec { topic: "default/t".into(), outlives_topic, ..Default::default() };
    let change = ApplySubscription { name: "default/s".into(), spec, ..Default::default() };
    CommandKind::ApplySubscription(change)
}

fn create(kind: CommandKind) -> Command {
    Command { expected_id: Some(0), ..kind.into() }
}

#[test]
fn a_broker_of_level_3_applies_neither_conditions_nor_annotations() {
    let spec = TopicSpec { annotation: "a".into(), ..Default::default() };
    let annotated = CommandKind::ApplyTopic(ApplyTopic { spec, ..Default::default() });
    for command in [create(subscription(false)), subscription(true).into(), annotated.into()] {
        let read = |level| Command::read(&command.to_bytes(), level);
        assert!(read(LEVEL_SECURITY).is_err());
        assert_eq!(read(LEVEL_REACH), Ok(Command { level: 4, ..command.clone() }));
    }
}

#[test]
fn a_change_that_was_derived_from_an_earlier_spec_is_stale_and_needs_level_5() {
    let mut state = formed(1);
    state.apply(&replicated(1, &[1]).into()).unwrap();
    let read = state.topics["default/t"].spec.clone();
    let change = |retention_ms| {
        let spec = TopicSpec { retention_ms, ..read.clone() };
        let change = ApplyTopic { name: "default/t".into(), spec, ..Default::default() };
        let expected_spec = Some(Box::new(read.clone()));
        Command { expected_spec, ..CommandKind::ApplyTopic(change).into() }
    };
    state.apply(&change(1_000)).unwrap();
    assert_eq!(state.apply(&change(2_000)), Err(MetadataError::Stale));
    assert!(Command::read(&change(1_000).to_bytes(), LEVEL_REACH).is_err());
}

proptest! {
    #[test]
    fn a_subscription_is_created_once_and_never_reads_the_successor_of_its_topic(
        steps in prop::collection::vec((0..6, any::<bool>()), 1..30),
    ) {
        let mut state = formed(1);
        let mut indexed = Metadata::from(state.clone());
        // the model of the subscription: whether it outlives its topic, and whether it reads one
        let (mut has_topic, mut model) = (false, None::<(bool, bool)>);
        let delete = |name: &str| Delete { name: name.into(), ..Default::default() };
        for (step, outlives) in steps {
            let name = state.version.to_string();
            let snapshot = TakeSnapshot { subscription: "default/s".into(), name };
            let (command, succeeds) = match step {
                0 => (create(replicated(1, &[1])), !has_topic),
                1 => (CommandKind::DeleteTopic(delete("default/t")).into(), has_topic),
                2 => (create(subscription(outlives)), has_topic && model.is_none()),
                3 => (subscription(outlives).into(), has_topic),
                4 => (CommandKind::DeleteSubscription(delete("default/s")).into(), model.is_some()),
                _ => (CommandKind::TakeSnapshot(snapshot).into(), model.is_some()),
            };
            prop_assert_eq!(state.apply(&command).is_ok(), succeeds);
            match (step, succeeds) {
                (0, _) => has_topic = true,
                (1, _) => {
                    has_topic = false;
                    model = model.filter(|m| m.0).and(Some((true, false)));
                }
                (2 | 3, true) => model = Some((outlives, true)),
                (4, _) => model = None,
                _ => {}
            }
            indexed = indexed.after(state.clone().into()).0;
            let found = state.subscriptions.get("default/s");
            let reads = found.map(|found| indexed.topics_of(&found.spec).count() == 1);
            prop_assert_eq!(reads, model.map(|m| m.1));
            let belongs = |s: &Subscription| found.is_some_and(|f| f == s || f.id == s.snapshot_of);
            prop_assert!(state.subscriptions.values().all(belongs));
        }
    }
}
