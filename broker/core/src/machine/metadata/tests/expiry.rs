//! Limits of subscriptions, and their expiry.

use super::*;
use crate::features::{LEVEL_REACH, LEVEL_SECURITY};

const NAME: &str = "default/s";

fn declare(spec: SubscriptionSpec, uid: &str, generation: u64) -> CommandKind {
    let spec = SubscriptionSpec { topic: "default/t".into(), ..spec };
    CommandKind::ApplySubscription(ApplySubscription {
        name: NAME.into(),
        spec,
        owner_uid: uid.into(),
        generation,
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
