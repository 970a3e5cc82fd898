//! Policies, users, issuers, revocations and the cluster key.

use super::*;
use crate::features::{LEVEL_ASSIGNMENTS, LEVEL_QUEUES, LEVEL_SAFEGUARDS, LEVEL_SECURITY};
use crate::limits::Limits;
use crate::machine::metadata::security::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

fn restored(state: &MetadataState) -> MetadataState {
    MetadataState::decode(&state.encode_to_vec()[..]).unwrap()
}

fn policy(number: usize, bytes: usize) -> CommandKind {
    let rule = Rule { subjects: vec!["x".repeat(bytes)], ..Default::default() };
    CommandKind::ApplyPolicy(Policy::new(format!("a/p-{number}"), vec![rule]))
}

fn issuer(name: &str, uri: &str, key: &str) -> Issuer {
    let (kind, keys) =
        (IssuerKind::Oidc.into(), vec![IssuerKey { jwk: key.into(), until_ms: None }]);
    Issuer { name: name.into(), kind, jwks_uri: uri.into(), keys, ..Default::default() }
}

fn begin(previous_ms: Option<u64>, begun_ms: u64) -> CommandKind {
    CommandKind::BeginKeyFetch(BeginKeyFetch { issuer: "i".into(), previous_ms, begun_ms })
}

fn fetched(uri: &str, begun_ms: u64, key: &str) -> CommandKind {
    CommandKind::SetIssuerKeys(SetIssuerKeys { issuer: issuer("i", uri, key), begun_ms })
}

fn revoke(of: Revoked, at_ms: u64, until_ms: u64) -> CommandKind {
    CommandKind::Revoke(Revocation { of: Some(of), at_ms, until_ms })
}

fn cluster_key(byte: u8) -> CommandKind {
    CommandKind::SetClusterKey(ClusterKey { secret: vec![byte; 32] })
}

proptest! {
    /// The model maps kind and name to owner, generation and the size of the contents.
    #[test]
    fn policies_and_users_follow_a_model(
        steps in prop::collection::vec(
            (any::<bool>(), 0..2, 0..5, 0..3usize, 0..3u64, 0..2usize), 0..60
        )
    ) {
        let mut state = MetadataState::default();
        let mut model: BTreeMap<_, (&str, u64, usize)> = BTreeMap::new();
        for (is_user, name, verb, uid, generation, size) in steps {
            let (name, uid) = (format!("a/n{name}"), ["", "x", "y"][uid]);
            let (key, owner_uid) = ((is_user, name.clone()), uid.to_owned());
            let (before, earlier) = (state.security.clone(), model.clone());
            let is_done = match (verb, model.get(&key).copied()) {
                (_, Some((owner @ ("x" | "y"), ..))) if !["", owner].contains(&uid) => false,
                (0 | 1, None) => false,
                (0, _) => model.remove(&key).is_some(),
                (1, Some((_, old, size))) => model.insert(key, ("", old, size)).is_some(),
                (_, Some(("x" | "y", old, _))) if !uid.is_empty() && generation < old => false,
                (_, old) => {
                    model.insert(key, (old.map_or(uid, |old| old.0.max(uid)), generation, size));
                    true
                }
            };
            let (release, verifiers) = (verb == 1, vec![Verifier::default(); size]);
            let policy = Policy::new(&name, vec![Rule::default(); size]);
            let command = match (verb, is_user) {
                (0 | 1, true) => CommandKind::DeleteUser(Delete { name, owner_uid, release }),
                (0 | 1, _) => CommandKind::DeletePolicy(Delete { name, owner_uid, release }),
                (_, false) => CommandKind::ApplyPolicy(Policy { owner_uid, generation, ..policy }),
                _ => CommandKind::ApplyUser(User { name, verifiers, owner_uid, generation }),
            };
            prop_assert_eq!(apply(&mut state, command).is_ok(), is_done);
            let Security { policies, users, .. } = &state.security;
            let mut stored = BTreeMap::new();
            for (name, p) in policies {
                let entry = (&*p.owner_uid, p.generation, p.rules().len());
                stored.insert((false, name.clone()), entry);
            }
            for (name, u) in users {
                let entry = (&*u.owner_uid, u.generation, u.verifiers.len());
                stored.insert((true, name.clone()), entry);
            }
            prop_assert_eq!(&stored, &model);
            prop_assert_eq!(policies.ptr_eq(&before.policies), is_user || model == earlier);
            prop_assert_eq!(users.ptr_eq(&before.users), !is_user || model == earlier);
            prop_assert_eq!(&restored(&state), &state); // counts the bytes anew
        }
    }
}

#[test]
fn each_command_needs_level_3_survives_a_checkpoint_and_prints_no_secret() {
    let secret = || vec![177; 32];
    let verifier = Verifier { stored_key: secret(), server_key: secret(), ..Default::default() };
    let user = User { name: "a/u".into(), verifiers: vec![verifier], ..Default::default() };
    let delete = |name: &str| Delete { name: name.into(), ..Default::default() };
    let mut state = MetadataState::default();
    assert_eq!(state.encode_to_vec(), [], "older brokers write the same checkpoints");
    for kind in [
        policy(1, 1),
        CommandKind::ApplyUser(user),
        CommandKind::ApplyIssuer(issuer("i", "one", "a")),
        begin(None, 1),
        fetched("one", 1, "b"),
        revoke(Revoked::Principal("p".into()), 1, 2),
        cluster_key(177),
        CommandKind::DeletePolicy(delete("a/p-1")),
        CommandKind::DeleteUser(delete("a/u")),
        CommandKind::DeleteIssuer("i".into()),
    ] {
        let (bytes, before) = (Command::from(kind).to_bytes(), state.security.clone());
        assert!(Command::read(&bytes, LEVEL_ASSIGNMENTS).is_err());
        let command = Command::read(&bytes, LEVEL_SECURITY).unwrap();
        state.apply(&command).unwrap();
        assert_ne!(state.security, before);
        assert_eq!(restored(&state), state);
        assert!(!format!("{command:?} {state:?}").contains("177"));
    }
}

#[test]
fn a_full_cluster_refuses_more_objects_but_changes_those_that_it_has() {
    let user = |n| CommandKind::ApplyUser(User { name: format!("a/u{n}"), ..Default::default() });
    let named = |n| CommandKind::ApplyIssuer(issuer(&format!("i{n}"), "", "k"));
    let small: fn(usize) -> CommandKind = |n| policy(n, 1);
    let mut state = MetadataState::default();
    for (limit, create) in [(OWNED_MAX, small), (OWNED_MAX, user), (ISSUERS_MAX, named)] {
        assert_eq!((0..=limit).find(|n| apply(&mut state, create(*n)).is_err()), Some(limit));
        apply(&mut state, create(0)).unwrap();
    }
    assert!(apply(&mut state, policy(0, OBJECT_BYTES_MAX)).is_err());
    let refused = (0..200).find(|n| apply(&mut state, policy(*n, 250_000)).is_err()).unwrap();
    let bytes = state.encode_to_vec().len();
    assert!(bytes.abs_diff(OWNED_BYTES_MAX) < 250_000, "{bytes}");
    let others = ISSUERS_MAX * OBJECT_BYTES_MAX + REVOCATIONS_MAX * REVOKED_BYTES_MAX;
    assert!(bytes + others < Limits::default().truncation_state_bytes_max as usize);
    apply(&mut state, policy(0, 1)).unwrap();
    apply(&mut state, policy(refused, 250_000)).unwrap();
}

#[test]
fn only_the_newest_fetch_from_the_declared_url_sets_keys() {
    let declare = |uri| CommandKind::ApplyIssuer(issuer("i", uri, "declared"));
    let mut state = MetadataState::default();
    for (kind, is_done, key) in [
        (declare("one"), true, "declared"),
        (begin(None, 1), true, "declared"),
        (begin(None, 2), false, "declared"),
        (fetched("one", 1, "a"), true, "a"),
        (declare("one"), true, "a"),
        (begin(Some(1), 3), true, "a"),
        (fetched("one", 1, "late"), false, "a"),
        (declare("two"), true, "declared"),
        (begin(None, 3), true, "declared"),
        (fetched("one", 3, "of the former URL"), false, "declared"),
        (declare(""), true, "declared"),
        (begin(None, 4), false, "declared"),
    ] {
        assert_eq!(apply(&mut state, kind.clone()).is_ok(), is_done, "{kind:?}");
        assert_eq!(state.security.issuers["i"].keys[0].jwk, key, "{kind:?}");
    }
}

#[test]
fn a_full_list_loses_expired_revocations_and_then_the_oldest_service_account() {
    let account = |n: u64| Revoked::ServiceAccountUid(n.to_string());
    let (mut state, user) = (MetadataState::default(), Revoked::Principal("user:a/u".into()));
    let full = REVOCATIONS_MAX as u64;
    apply(&mut state, revoke(user.clone(), 0, u64::MAX)).unwrap();
    for n in 1..full {
        apply(&mut state, revoke(account(n), n, if n == 77 { full } else { u64::MAX })).unwrap();
    }
    assert!(!state.security.is_revoked(&account(77), full));
    for (n, removed, dropped) in [(full, 77, 0), (full + 1, 1, 1), (full + 2, 2, 2)] {
        apply(&mut state, revoke(account(n), n, u64::MAX)).unwrap();
        let Security { revocations, revocations_dropped, .. } = &state.security;
        assert_eq!((revocations.len(), *revocations_dropped), (REVOCATIONS_MAX, dropped));
        assert!(!revocations.contains_key(&account(removed)));
    }
    assert!(state.security.is_revoked(&user, full));
    apply(&mut state, revoke(user.clone(), full, 0)).unwrap();
    assert!(!state.security.is_revoked(&user, full));
    assert_eq!(restored(&state), state);
}

#[test]
fn the_first_cluster_key_remains() {
    let mut state = MetadataState::default();
    assert!(apply(&mut state, CommandKind::SetClusterKey(ClusterKey::default())).is_err());
    for byte in [1, 2] {
        apply(&mut state, cluster_key(byte)).unwrap();
        assert_eq!(state.security.cluster_key.as_ref().unwrap().secret, [1; 32]);
    }
}

#[test]
fn a_policy_with_prefixes_of_transactional_ids_needs_feature_level_11() {
    let rule = Rule { transactional_id_prefixes: vec!["billing-".into()], ..Default::default() };
    let policy = Policy::new("a/p", vec![Rule::default(), rule]);
    let command = Command::from(CommandKind::ApplyPolicy(policy)).to_bytes();
    assert!(Command::read(&command, LEVEL_QUEUES).is_err());
    assert!(Command::read(&command, LEVEL_SAFEGUARDS).is_ok());
}

#[test]
fn a_policy_without_temporary_queues_needs_feature_level_11() {
    let rule = Rule { without_temporary_queues: true, ..Default::default() };
    let command =
        Command::from(CommandKind::ApplyPolicy(Policy::new("a/p", vec![rule]))).to_bytes();
    assert!(Command::read(&command, LEVEL_QUEUES).is_err());
    assert!(Command::read(&command, LEVEL_SAFEGUARDS).is_ok());
}
