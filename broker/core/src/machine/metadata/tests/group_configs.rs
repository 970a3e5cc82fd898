//! The configurations of groups, and their effect on the subscriptions of share groups.

use super::*;
use crate::features::LEVEL_QUEUES;
use crate::machine::metadata::group_configs::CONFIGURED_MAX;
use proptest::prelude::*;

const GROUPS: [&str; 2] = ["default/g", "default/g:share-group"];

fn lock(ack_deadline_ms: Option<u32>) -> GroupConfig {
    GroupConfig { ack_deadline_ms, ..Default::default() }
}

fn configure(group: &str, before: Option<u32>, after: Option<u32>) -> CommandKind {
    let change = ConfigureGroup {
        name: group.into(),
        before: lock(before),
        config: lock(after),
        ..Default::default()
    };
    CommandKind::ConfigureGroup(Box::new(change))
}

/// Both groups read one topic, with a delivery limit that an administrator has set.
fn subscribed(owner_uid: &str) -> MetadataState {
    let mut state = formed(2);
    topic(&mut state, 1, "").unwrap();
    for group in GROUPS {
        let change = ApplySubscription {
            name: format!("{group}:share-group:t"),
            spec: SubscriptionSpec { deliveries_max: 9, ..lock(None).subscription("default/t", 0) },
            owner_uid: owner_uid.into(),
            ..Default::default()
        };
        apply(&mut state, CommandKind::ApplySubscription(change)).unwrap();
    }
    state
}

proptest! {
    #[test]
    fn a_configuration_changes_only_its_own_fields_in_its_own_subscriptions(
        steps in prop::collection::vec(
            (0..2_usize, prop::option::of(1..3_u32), prop::option::of(1..3_u32)),
            1..20,
        ),
    ) {
        let mut state = subscribed("");
        let mut model = [None; 2];
        for (at, before, after) in steps {
            let answer = apply(&mut state, configure(GROUPS[at], before, after));
            prop_assert_eq!(answer.is_ok(), model[at] == before);
            if answer.is_ok() {
                model[at] = after;
            }

            state = MetadataState::decode(&state.encode_to_vec()[..]).unwrap();
            prop_assert_eq!(state.group_configs.len(), model.iter().flatten().count());
            for (group, lock_ms) in GROUPS.into_iter().zip(model) {
                let specs = state.share_subscriptions(group).map(|found| &found.spec);
                let limits = Vec::from_iter(specs.map(|s| (s.ack_deadline_ms, s.deliveries_max)));
                prop_assert_eq!(limits, [(u64::from(lock_ms.unwrap_or(30_000)), 9)]);
            }
        }
    }
}

#[test]
fn a_named_limit_reaches_the_subscriptions_although_the_configuration_is_unchanged() {
    let mut state = subscribed("");
    let mut change = ConfigureGroup { name: GROUPS[0].into(), ..Default::default() };
    change.named.deliveries = true;
    apply(&mut state, CommandKind::ConfigureGroup(Box::new(change))).unwrap();

    let limit = |group| state.share_subscriptions(group).next().unwrap().spec.deliveries_max;
    assert_eq!(GROUPS.map(limit), [GroupConfig::DELIVERIES_MAX, 9]);
}

#[test]
fn a_configuration_does_not_override_a_resource() {
    let mut state = subscribed("uid");
    assert!(apply(&mut state, configure(GROUPS[0], None, Some(1))).is_err());
    assert!(state.group_configs.is_empty());
}

#[test]
fn each_namespace_has_its_own_limit_of_configured_groups() {
    let mut state = formed(1);
    state.group_configs.extend((0..CONFIGURED_MAX).map(|id| (format!("a/{id}"), lock(Some(1)))));

    assert!(apply(&mut state, configure("a/new", None, Some(1))).is_err());
    apply(&mut state, configure("a/0", Some(1), Some(2))).unwrap();
    apply(&mut state, configure("b/new", None, Some(1))).unwrap();
}

#[test]
fn a_broker_of_level_10_stops_at_a_configuration() {
    let command = Command::from(configure(GROUPS[0], None, Some(1)));
    assert!(Command::read(&command.to_bytes(), LEVEL_QUEUES).is_err());
    assert_eq!(
        Command::read(&command.to_bytes(), command.required_level()).unwrap().kind,
        command.kind
    );
}
