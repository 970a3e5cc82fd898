//! Conversion of policies, users, issuers and revocations between the protocol and the metadata.
//! The core limits their number and size; their contents are checked here.

use crate::bounds::owner_uid;
use prost::Message as _;
use std::ops::RangeInclusive;
use weir_core::machine::metadata::security::{
    Issuer, IssuerKey, IssuerKind, OBJECT_BYTES_MAX, Policy, REVOKED_BYTES_MAX, Revoked, Rule,
    RuleAction, User, Verifier,
};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::names::check_not_internal;
use weir_proto::{names, v1};
use weir_security::{Principal, Subject, jwt, scram};

const RULES_MAX: usize = 100;
const SUBJECT_BYTES_MAX: usize = 1_024;
/// Limit of a user's verifiers: those of four passwords for both mechanisms.
const VERIFIERS_MAX: usize = 8;
const SALT_BYTES: RangeInclusive<usize> = 8..=64;
/// Limits of an issuer's keys and of its other fields. A list of all issuers stays below 4 MiB.
const KEYS_BYTES_MAX: usize = 64 << 10;
const ISSUER_BYTES_MAX: usize = 48 << 10;

fn invalid(text: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidSpec, text)
}

fn require(holds: bool, otherwise: &str) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(invalid(otherwise)) }
}

fn count(what: &str, count: usize, accepted: RangeInclusive<usize>) -> Result<(), Error> {
    let min = accepted.start();
    let max = accepted.end();
    let refusal = || invalid(format!("{what} must be {min} to {max}, not {count}"));
    if accepted.contains(&count) { Ok(()) } else { Err(refusal()) }
}

/// Checks the name of a policy or a user. It has no default namespace, because the namespace
/// decides which objects a policy opens.
pub fn owned_name(name: &str) -> Result<String, Error> {
    let full =
        names::full_dns_name(name).map_err(|text| Error::new(ErrorKind::InvalidName, text))?;
    if full != name {
        let text = format!("'{name}' has no namespace; use NAMESPACE/{name}");
        return Err(Error::new(ErrorKind::InvalidName, text));
    }
    check_not_internal(name).map(|()| full)
}

/// Checks the name of an issuer, which is a part of the names of its principals.
pub fn issuer_name(name: &str) -> Result<String, Error> {
    if names::is_label(name) {
        return Ok(name.to_owned());
    }
    let text = "the name of an issuer is a DNS label: at most 63 characters of a-z, 0-9 and '-'";
    Err(Error::new(ErrorKind::InvalidName, text))
}

/// Converts and checks a policy.
pub fn policy(request: v1::ApplyPolicyRequest) -> Result<Policy, Error> {
    count("the rules of a policy", request.rules.len(), 0..=RULES_MAX)?;
    let numbered = |(number, given): (usize, v1::AccessRule)| {
        rule(given).map_err(|error| invalid(format!("rule {number}: {error}")))
    };
    let rules = (1..).zip(request.rules).map(numbered).collect::<Result<_, _>>()?;
    let policy = Policy {
        owner_uid: owner_uid(request.owner_uid)?,
        generation: request.generation,
        ..Policy::new(owned_name(&request.name)?, rules)
    };
    count("the bytes of a policy", policy.encoded_len(), 0..=OBJECT_BYTES_MAX).map(|()| policy)
}

fn rule(rule: v1::AccessRule) -> Result<Rule, Error> {
    let v1::AccessRule {
        subjects,
        actions,
        topics,
        subscriptions,
        transactional_id_prefixes,
        without_temporary_queues,
    } = rule;
    require(!subjects.is_empty(), "it needs a subject")?;
    require(
        !topics.is_empty() || !subscriptions.is_empty() || !transactional_id_prefixes.is_empty(),
        "it needs topics, subscriptions or prefixes of transactional ids",
    )?;
    require(
        !actions.is_empty() && actions.iter().all(|action| RuleAction::try_from(*action).is_ok()),
        "its actions must be some of Publish, Read, Consume, Seek, Describe and Manage",
    )?;
    for subject in &subjects {
        count("the bytes of a subject", subject.len(), 1..=SUBJECT_BYTES_MAX)?;
        Subject::try_from(subject.clone()).map_err(invalid)?;
    }
    topics.iter().chain(&subscriptions).try_for_each(|name| name_or_pattern(name))?;
    for prefix in &transactional_id_prefixes {
        names::check_id_prefix(prefix).map_err(invalid)?;
    }
    Ok(Rule {
        subjects,
        actions,
        topics,
        subscriptions,
        transactional_id_prefixes,
        without_temporary_queues,
    })
}

fn name_or_pattern(text: &str) -> Result<(), Error> {
    if names::is_object_or_pattern(text) {
        return Ok(());
    }
    Err(invalid(format!(
        "'{text:.60}' is neither a name nor a pattern; omit the namespace, and use * and # for \
         whole words between dots"
    )))
}

/// Converts a policy back to its request.
pub fn policy_declared(policy: &Policy) -> v1::ApplyPolicyRequest {
    let rule = |rule: Rule| v1::AccessRule {
        subjects: rule.subjects,
        actions: rule.actions,
        topics: rule.topics,
        subscriptions: rule.subscriptions,
        transactional_id_prefixes: rule.transactional_id_prefixes,
        without_temporary_queues: rule.without_temporary_queues,
    };
    v1::ApplyPolicyRequest {
        name: policy.name.clone(),
        rules: policy.rules().into_iter().map(rule).collect(),
        owner_uid: policy.owner_uid.clone(),
        generation: policy.generation,
    }
}

/// Converts and checks a user.
pub fn user(request: v1::ApplyUserRequest) -> Result<User, Error> {
    let all = &request.verifiers;
    count("the verifiers of a user", all.len(), 1..=VERIFIERS_MAX)?;
    let agree = |a: &v1::ScramVerifier, b: &v1::ScramVerifier| {
        a.mechanism != b.mechanism || (&a.salt, a.iterations) == (&b.salt, b.iterations)
    };
    require(
        all.iter().all(|a| all.iter().all(|b| agree(a, b))),
        "the verifiers of one mechanism must have the same salt and iterations",
    )?;
    Ok(User {
        name: owned_name(&request.name)?,
        verifiers: request.verifiers.into_iter().map(verifier).collect::<Result<_, _>>()?,
        owner_uid: owner_uid(request.owner_uid)?,
        generation: request.generation,
    })
}

fn verifier(given: v1::ScramVerifier) -> Result<Verifier, Error> {
    let key_bytes = match scram::Hash::parse(&given.mechanism) {
        Some(scram::Hash::Sha256) => 32,
        Some(scram::Hash::Sha512) => 64,
        None => return Err(invalid("unknown mechanism; use SCRAM-SHA-256 or SCRAM-SHA-512")),
    };
    let (min, max) = scram::ITERATIONS_ACCEPTED.into_inner();
    count("iterations", given.iterations as usize, min as usize..=max as usize)?;
    count("the bytes of a salt", given.salt.len(), SALT_BYTES)?;
    require(
        [given.stored_key.len(), given.server_key.len()] == [key_bytes; 2],
        "the keys of a verifier must be as long as the hash of its mechanism",
    )?;
    Ok(Verifier {
        mechanism: given.mechanism,
        salt: given.salt.to_vec(),
        iterations: given.iterations,
        stored_key: given.stored_key.to_vec(),
        server_key: given.server_key.to_vec(),
        until_ms: given.until_ms,
    })
}

/// Converts a user back to its request.
pub fn user_declared(user: &User) -> v1::ApplyUserRequest {
    let User { name, verifiers, owner_uid, generation } = user.clone();
    let verifier = |stored: Verifier| v1::ScramVerifier {
        mechanism: stored.mechanism,
        salt: stored.salt.into(),
        iterations: stored.iterations,
        stored_key: stored.stored_key.into(),
        server_key: stored.server_key.into(),
        until_ms: stored.until_ms,
    };
    let verifiers = verifiers.into_iter().map(verifier).collect();
    v1::ApplyUserRequest { name, verifiers, owner_uid, generation }
}

/// Converts and checks an issuer.
pub fn issuer(given: v1::Issuer) -> Result<Issuer, Error> {
    let key = |v1::IssuerKey { jwk, until_ms }| IssuerKey { jwk, until_ms };
    let issuer = Issuer {
        name: given.name,
        kind: given.kind,
        issuer: given.issuer,
        audiences: given.audiences,
        keys: given.keys.into_iter().map(key).collect(),
        jwks_uri: given.jwks_uri,
        jwks_ca: given.jwks_ca,
        principal_claim: given.principal_claim,
        groups_claim: given.groups_claim,
        seen_ms: given.seen_ms,
        outage_grace_ms: given.outage_grace_ms,
    };
    check_issuer(&issuer).map(|()| issuer)
}

/// Checks an issuer with declared or fetched keys.
pub fn check_issuer(issuer: &Issuer) -> Result<(), Error> {
    issuer_name(&issuer.name)?;
    let keys_bytes: usize = issuer.keys.iter().map(|key| key.jwk.len()).sum();
    count("the bytes of an issuer's keys", keys_bytes, 0..=KEYS_BYTES_MAX)?;
    let other_bytes = issuer.encoded_len() - keys_bytes;
    count("the bytes of an issuer without its keys", other_bytes, 0..=ISSUER_BYTES_MAX)?;
    require(issuer.kind() != IssuerKind::Unspecified, "an issuer needs a kind")?;
    require(!issuer.issuer.is_empty(), "an issuer needs the value of the claim iss")?;
    require(
        !issuer.audiences.is_empty() && issuer.audiences.iter().all(|a| !a.is_empty()),
        "an issuer needs audiences that are not empty",
    )?;
    let is_https = |uri: http::Uri| {
        let is_plain_host = uri.authority().is_some_and(|host| !host.as_str().contains('@'));
        uri.scheme_str() == Some("https") && is_plain_host
    };
    require(
        issuer.jwks_uri.is_empty() || issuer.jwks_uri.parse().is_ok_and(is_https),
        "jwks_uri must be an https URL without a user or a password",
    )?;
    require(!issuer.jwks_ca.contains("PRIVATE KEY"), "jwks_ca must contain only certificates")?;
    for (number, key) in (1..).zip(&issuer.keys) {
        jwt::Key::parse(&key.jwk).map_err(|why| invalid(format!("key {number}: {why}")))?;
    }
    Ok(())
}

/// Converts an issuer back to its request.
pub fn issuer_declared(stored: &Issuer) -> v1::Issuer {
    let stored = stored.clone();
    let key = |IssuerKey { jwk, until_ms }| v1::IssuerKey { jwk, until_ms };
    v1::Issuer {
        name: stored.name,
        kind: stored.kind,
        issuer: stored.issuer,
        audiences: stored.audiences,
        keys: stored.keys.into_iter().map(key).collect(),
        jwks_uri: stored.jwks_uri,
        jwks_ca: stored.jwks_ca,
        principal_claim: stored.principal_claim,
        groups_claim: stored.groups_claim,
        seen_ms: stored.seen_ms,
        outage_grace_ms: stored.outage_grace_ms,
    }
}

/// Converts and checks the subject of a revocation.
pub fn revoked(of: Option<v1::revocation::Of>) -> Result<Revoked, Error> {
    let of = match of {
        Some(v1::revocation::Of::ServiceAccountUid(uid)) => Revoked::ServiceAccountUid(uid),
        Some(v1::revocation::Of::Principal(name)) => Revoked::Principal(name),
        None => return Err(invalid("a revocation needs a uid or a principal")),
    };
    check_revoked(&of).map(|()| of)
}

pub(super) fn check_revoked(of: &Revoked) -> Result<(), Error> {
    let (Revoked::ServiceAccountUid(text) | Revoked::Principal(text)) = of;
    count("the bytes of a revoked uid or principal", text.len(), 1..=REVOKED_BYTES_MAX)?;
    require(
        matches!(of, Revoked::ServiceAccountUid(_)) || Principal::parse(text).is_some(),
        "this principal cannot be revoked; use a full name such as user:shop/erp",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A change that makes a request invalid, and a part of its refusal.
    type Mistake<T> = (fn(&mut T), &'static str);

    fn check<T: Clone + PartialEq + std::fmt::Debug>(
        valid: &T,
        round_trip: fn(T) -> Result<T, Error>,
        mistakes: &[Mistake<T>],
    ) {
        assert_eq!(&round_trip(valid.clone()).unwrap(), valid);
        for (change, part) in mistakes {
            let mut request = valid.clone();
            change(&mut request);
            let refusal = round_trip(request).expect_err(part).message;
            assert!(refusal.contains(part), "{refusal}");
        }
    }

    #[test]
    fn a_policy_names_only_objects_of_its_namespace_and_never_allows_administration() {
        let rules = vec![v1::AccessRule {
            subjects: vec!["namespace:billing".into()],
            actions: vec![v1::Action::Manage.into()],
            topics: vec!["Orders_1.*".into()],
            subscriptions: vec!["#".into()],
            transactional_id_prefixes: vec!["billing-".into(), "app.".into()],
            without_temporary_queues: true,
        }];
        let (name, owner_uid) = ("shop/p".into(), "uid".into());
        let valid = v1::ApplyPolicyRequest { name, rules, owner_uid, generation: 2 };
        check(
            &valid,
            |r| policy(r).map(|p| policy_declared(&p)),
            &[
                (|r| r.name = "p".into(), "has no namespace"),
                (|r| r.name = "weir-system/p".into(), "weir-system"),
                (|r| r.rules = vec![r.rules[0].clone(); 101], "0 to 100, not 101"),
                (|r| r.rules[0].topics.push("other/#".into()), "rule 1: 'other/#' is neither"),
                (|r| r.rules[0].topics.push("other/t".into()), "omit the namespace"),
                (|r| r.rules[0].subscriptions.push("mail-*".into()), "whole words"),
                (|r| r.rules[0].transactional_id_prefixes.push("".into()), "not a prefix"),
                (|r| r.rules[0].transactional_id_prefixes.push("a*".into()), "not a prefix"),
                (|r| r.rules[0].transactional_id_prefixes.push("b/a".into()), "not a prefix"),
                (|r| r.rules[0].transactional_id_prefixes.push("a%2".into()), "not a prefix"),
                (|r| r.rules[0].push_actions(v1::Action::Administer), "its actions"),
                (|r| r.rules[0].push_actions(v1::Action::Unspecified), "its actions"),
                (|r| r.rules[0].subjects.push("operator".into()), "not a subject"),
                (|r| r.rules[0].subjects.clear(), "needs a subject"),
            ],
        );
    }

    #[test]
    fn a_user_has_only_verifiers_that_scram_can_use() {
        let verifier = v1::ScramVerifier {
            mechanism: "SCRAM-SHA-256".into(),
            salt: vec![1; 16].into(),
            iterations: 8_192,
            stored_key: vec![2; 32].into(),
            server_key: vec![3; 32].into(),
            until_ms: Some(4),
        };
        let (name, verifiers) = ("shop/erp".into(), vec![verifier; 2]);
        let valid = v1::ApplyUserRequest { name, verifiers, ..Default::default() };
        check(
            &valid,
            |r| user(r).map(|u| user_declared(&u)),
            &[
                (|r| r.verifiers.clear(), "1 to 8, not 0"),
                (|r| r.verifiers[1].salt.truncate(9), "the same salt"),
                (|r| r.verifiers[1].mechanism = "SCRAM-SHA-1".into(), "unknown mechanism"),
                (|r| r.verifiers[1].mechanism = "SCRAM-SHA-512".into(), "as long as the hash"),
                (|r| r.verifiers.iter_mut().for_each(|v| v.iterations = u32::MAX), "4096 to"),
            ],
        );
    }

    #[test]
    fn an_issuer_has_audiences_and_only_public_keys_from_a_secure_source() {
        let valid = v1::Issuer {
            name: "corp".into(),
            kind: v1::IssuerKind::Oidc.into(),
            issuer: "https://example.org".into(),
            audiences: vec!["weir".into()],
            keys: vec![v1::IssuerKey { jwk: jwt::Signer::generate().key().jwk, until_ms: Some(1) }],
            jwks_uri: "https://example.org/keys".into(),
            ..Default::default()
        };
        check(
            &valid,
            |r| issuer(r).map(|i| issuer_declared(&i)),
            &[
                (|r| r.name = "corp:admins".into(), "DNS label"),
                (|r| r.kind = 9, "needs a kind"),
                (|r| r.audiences.clear(), "needs audiences"),
                (|r| r.jwks_uri = "http://example.org/keys".into(), "https URL"),
                (|r| r.jwks_uri = "https://a:b@example.org/keys".into(), "https URL"),
                (|r| r.keys[0].jwk.insert_str(1, r#""d":"AA","#), "not a public key"),
                (|r| r.keys = vec![r.keys[0].clone(); 1_000], "an issuer's keys"),
            ],
        );
    }

    #[test]
    fn brokers_and_the_operator_cannot_be_revoked() {
        let accepts =
            |name: &str| revoked(Some(v1::revocation::Of::Principal(name.into()))).is_ok();
        assert_eq!(["user:shop/erp", "operator", "broker:b"].map(accepts), [true, false, false]);
    }
}
