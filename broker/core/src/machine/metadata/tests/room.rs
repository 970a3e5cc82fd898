//! Commands near the size limit of the metadata.

use super::queues::{declaration, declare, delete};
use super::*;
use crate::limits::Limits;
use crate::machine::metadata::index::Metadata;
use crate::machine::metadata::security::*;

const QUEUE: &str = "default/q0";

fn policy(name: &str, bytes: usize) -> CommandKind {
    let rule = Rule { subjects: vec!["x".repeat(bytes)], ..Default::default() };
    CommandKind::ApplyPolicy(Policy::new(name, vec![rule]))
}

fn issuer(name: &str, bytes: usize) -> CommandKind {
    let keys = vec![IssuerKey { jwk: "k".repeat(bytes), until_ms: None }];
    let kind = IssuerKind::Oidc.into();
    CommandKind::ApplyIssuer(Issuer { name: name.into(), kind, keys, ..Default::default() })
}

fn revocation() -> CommandKind {
    let of = Some(Revoked::Principal("p".repeat(500)));
    CommandKind::Revoke(Revocation { of, at_ms: 1, until_ms: 2 })
}

fn filled() -> Metadata {
    let mut state = formed(1);
    let queues = (0..100).map(|number| declare(declaration(&format!("default/q{number}"))));
    for command in queues.chain([policy("default/p", 100), issuer("i", 10)]) {
        apply(&mut state, command).unwrap();
    }
    state.into()
}

/// Asks metadata that refuses creations, and has `room` bytes for other growth.
fn fits(meta: &Metadata, command: &CommandKind, room: u64, pending_bytes: u64) -> bool {
    let limits = Limits {
        metadata_bytes_max: meta.checkpoint_bytes(),
        metadata_growth_bytes_max: meta.checkpoint_bytes() + room,
        ..Default::default()
    };
    meta.check_room(&command.clone().into(), pending_bytes, &limits).is_ok()
}

#[test]
fn growth_is_refused_once_the_reserve_is_used_or_promised() {
    let user = User { name: "default/u".into(), ..Default::default() };
    let config = GroupConfig { deliveries_max: Some(3), ..Default::default() };
    let group = ConfigureGroup { name: "default/g".into(), config, ..Default::default() };
    let meta = filled();

    for command in [
        policy("default/new", 1),
        policy("default/p", 101),
        CommandKind::ApplyUser(user),
        CommandKind::ConfigureGroup(group.into()),
        issuer("new", 10),
        subscribe(QUEUE, QUEUE, "default/q1"),
    ] {
        assert!(fits(&meta, &command, 1_000, 0), "{command:?}");
        assert!(!fits(&meta, &command, 1_000, 1_000), "{command:?}");
        assert!(!fits(&meta, &command, 0, 0), "{command:?}");
    }
}

#[test]
fn a_queue_policy_needs_room_in_all_its_queues() {
    let policy = QueuePolicy {
        name: "default/p".into(),
        apply_to: "all".into(),
        definition: [("max-length".to_owned(), "5".to_owned())].into(),
        ..Default::default()
    };
    let command = CommandKind::ApplyQueuePolicy(ApplyQueuePolicy { policy, at_ms: 0 });

    let meta = filled();
    assert!(!fits(&meta, &command, 1_000, 0));
    assert!(fits(&meta, &command, 20_000, 0));
}

#[test]
fn repetitions_reductions_and_upkeep_need_no_room() {
    let meta = filled();
    for command in [
        declare(declaration(QUEUE)),
        policy("default/p", 100),
        policy("default/p", 99),
        delete(&meta, QUEUE),
        issuer("i", 500),
        revocation(),
        CommandKind::Expect(broker(2)),
    ] {
        assert!(fits(&meta, &command, 0, 1_000), "{command:?}");
    }
}

#[test]
fn brokers_issuers_and_revocations_count_toward_the_size() {
    let meta = filled();
    for command in [CommandKind::Expect(broker(2)), issuer("i", 500), revocation()] {
        let mut state = MetadataState::clone(&meta);
        apply(&mut state, command).unwrap();
        assert!(meta.after(state.into()).0.checkpoint_bytes() > meta.checkpoint_bytes());
    }
}
