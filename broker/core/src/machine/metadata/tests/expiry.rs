//! Limits of subscriptions, and their expiry.

use super::*;
use crate::features::{LEVEL_ADOPTION, LEVEL_PAUSE, LEVEL_REACH, LEVEL_SECURITY};
use proptest::prelude::*;

const NAME: &str = "default/s";

fn declare(spec: SubscriptionSpec, uid: &str, generation: u64) -> CommandKind {
    let spec = SubscriptionSpec { topic: "default/t".into(), ..spec };
    CommandKind::ApplySubscription(ApplySubscription {
        name: NAME.into(),
        spec,
        owner_uid: uid.into(),
        generation,
        ..Default::default()
    })
}

fn expiring(uid: &str, generation: u64) -> CommandKind {
    declare(SubscriptionSpec { expire_after_ms: 1_000, ..Default::default() }, uid, generation)
}

fn used(at_ms: u64) -> CommandKind {
    CommandKind::RecordUse(RecordUse { names: vec![NAME.into()], at_ms })
}

fn expire(at_ms: u64) -> CommandKind {
    CommandKind::ExpireSubscription(ExpireSubscription { name: NAME.into(), at_ms })
}

#[test]
fn a_subscription_expires_only_when_it_is_due_and_returns_only_for_a_changed_resource() {
    let state = &mut formed(2);
    topic(state, 1, "").unwrap();
    apply(state, expiring("a", 1)).unwrap();
    assert_eq!(apply(state, expire(u64::MAX)), Err(MetadataError::Stale), "it has not started");
    let snapshot = TakeSnapshot { subscription: NAME.into(), name: "x".into() };
    for command in [used(500), used(100), expiring("a", 2), CommandKind::TakeSnapshot(snapshot)] {
        apply(state, command).unwrap();
    }
    assert_eq!(state.snapshot(NAME, "x").unwrap().due_ms(), None);
    assert_eq!(apply(state, expire(1_549)), Err(MetadataError::Stale));
    apply(state, expire(1_550)).unwrap();
    assert!(state.subscriptions.is_empty());
    assert_eq!(MetadataState::decode(&state.encode_to_vec()[..]).unwrap(), *state);
    assert_eq!(apply(state, expiring("a", 2)), Err(MetadataError::Expired(NAME.into())));
    let delete = Delete { name: NAME.into(), owner_uid: "a".into(), release: false };
    for command in [
        expiring("a", 3),
        expiring("b", 1),
        expiring("", 0),
        CommandKind::DeleteSubscription(delete),
    ] {
        let mut state = state.clone();
        apply(&mut state, command).unwrap();
        assert!(state.expired.is_empty());
    }
}

#[test]
fn an_older_broker_stops_at_limits_of_subscriptions() {
    let ttl = SubscriptionSpec { message_ttl_ms: 1, ..Default::default() };
    let quota = SubscriptionSpec { backlog_quota: Some(Default::default()), ..Default::default() };
    for kind in [declare(ttl, "", 0), declare(quota, "", 0), expiring("", 0), used(1), expire(1)] {
        let record = Command::from(kind).to_bytes();
        assert!(Command::read(&record, LEVEL_SECURITY).is_err());
        assert!(Command::read(&record, LEVEL_REACH).is_ok());
    }
}

fn pausing(paused: bool) -> CommandKind {
    declare(SubscriptionSpec { expire_after_ms: 1_000, paused, ..Default::default() }, "", 0)
}

#[test]
fn an_older_broker_stops_at_a_pause_and_at_an_expected_subscription() {
    let expecting =
        Command { expected_subscription: Some(Box::default()), ..pausing(false).into() };
    for command in [pausing(true).into(), expecting] {
        assert!(Command::read(&command.to_bytes(), LEVEL_ADOPTION).is_err());
        assert!(Command::read(&command.to_bytes(), LEVEL_PAUSE).is_ok());
    }
    assert!(Command::read(&Command::from(pausing(false)).to_bytes(), LEVEL_ADOPTION).is_ok());
}

#[test]
fn a_change_that_was_derived_from_an_earlier_subscription_is_stale() {
    let state = &mut formed(2);
    topic(state, 1, "").unwrap();
    apply(state, pausing(false)).unwrap();
    let read = Some(Box::new(state.subscriptions[NAME].spec.clone()));
    let change = |paused| Command { expected_subscription: read.clone(), ..pausing(paused).into() };
    state.apply(&change(true)).unwrap();
    assert_eq!(state.apply(&change(false)), Err(MetadataError::Stale));
    assert!(state.subscriptions[NAME].spec.paused);
}

proptest! {
    #[test]
    fn a_subscription_expires_neither_during_a_pause_nor_for_the_time_of_it(
        steps in prop::collection::vec((0..4, 1..800u64), 1..40),
    ) {
        let state = &mut formed(2);
        topic(state, 1, "").unwrap();
        apply(state, pausing(false)).unwrap();
        // the model: whether it is paused, and the last use since a pause
        let (mut is_paused, mut used_ms, mut now_ms) = (false, None, 0);
        for (step, passed_ms) in steps {
            now_ms += passed_ms;
            match step {
                0 | 1 => {
                    apply(state, pausing(step == 0)).unwrap();
                    used_ms = used_ms.filter(|_| !is_paused);
                    is_paused = step == 0;
                }
                2 => {
                    apply(state, used(now_ms)).unwrap();
                    used_ms = Some(now_ms);
                }
                _ => {}
            }
            let is_due = !is_paused && used_ms.is_some_and(|used_ms| now_ms >= used_ms + 1_050);
            prop_assert_eq!(apply(&mut state.clone(), expire(now_ms)).is_ok(), is_due);
            prop_assert_eq!(&MetadataState::decode(&state.encode_to_vec()[..]).unwrap(), &*state);
        }
    }
}
