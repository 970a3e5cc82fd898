//! Subscriptions that adopt consumer groups.

use super::*;
use crate::features::{LEVEL_ADOPTION, LEVEL_KAFKA};

const NAME: &str = "default/s";

fn adopt(name: &str, id: &str, holds_retention: bool) -> CommandKind {
    let group = Some(AdoptedGroup { id: id.into(), holds_retention });
    let spec = SubscriptionSpec { topic: "default/t".into(), group, ..Default::default() };
    let change = ApplySubscription { name: name.into(), spec, ..Default::default() };
    CommandKind::ApplySubscription(change)
}

#[test]
fn a_subscription_keeps_its_group_and_its_snapshots_have_none() {
    let state = &mut formed(2);
    topic(state, 1, "").unwrap();
    let snapshot = TakeSnapshot { subscription: NAME.into(), name: "x".into() };
    for command in [
        subscribe("default/plain", "default/t", ""),
        adopt(NAME, "", false),
        adopt(NAME, "s", true),
        CommandKind::TakeSnapshot(snapshot),
    ] {
        apply(state, command).unwrap();
    }
    for command in [
        adopt(NAME, "other", true),
        subscribe(NAME, "default/t", ""),
        adopt("default/plain", "", true),
        adopt("default/new", "bank/g", true),
    ] {
        let refused = apply(state, command.clone());
        assert!(matches!(refused, Err(MetadataError::Invalid(_))), "{command:?}");
    }
    assert_eq!(state.snapshot(NAME, "x").unwrap().spec.group, None);
    assert_eq!(MetadataState::decode(&state.encode_to_vec()[..]).unwrap(), *state);
}

#[test]
fn an_older_broker_stops_at_an_adopted_group() {
    let record = Command::from(adopt(NAME, "", false)).to_bytes();
    assert!(Command::read(&record, LEVEL_KAFKA).is_err());
    assert!(Command::read(&record, LEVEL_ADOPTION).is_ok());
}
