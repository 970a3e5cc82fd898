//! The rules for tokens, with keys of the signer and with tokens that PyJWT has signed.

use super::*;
use crate::principal::Principal;
use serde_json::{Value, json};

const NOW_MS: u64 = 1_800_000_000_000;
const CLAIMS: Claims<'_> = Claims {
    issuer: "https://issuer",
    audience: "weir",
    issued_ms: NOW_MS,
    expires_ms: NOW_MS + 600_000,
};

fn issuer(kind: IssuerKind, key: Key) -> Issuer {
    let (issuer, audiences) = (CLAIMS.issuer.into(), vec![CLAIMS.audience.into()]);
    Issuer { name: "corp".into(), kind, issuer, audiences, keys: vec![key], ..Default::default() }
}

/// A key and a token for each algorithm. The first six have the same RSA key.
fn foreign() -> Vec<Value> {
    include_str!("pyjwt.jsonl").lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn a_key_verifies_only_the_tokens_of_its_own_algorithm() {
    for of_key in foreign() {
        let issuers = [issuer(IssuerKind::Oidc, Key::of(&of_key["key"]).unwrap())];
        for of_token in foreign() {
            let refusal = verify(of_token["token"].as_str().unwrap(), &issuers, NOW_MS).err();
            assert_eq!(refusal, (of_key != of_token).then_some(Refusal::Algorithm));
        }
        let other = Signer::generate().sign(&CLAIMS.oidc("root", &[]));
        let mut parts: Vec<_> = of_key["token"].as_str().unwrap().split('.').collect();
        parts[1] = other.split('.').nth(1).unwrap();
        assert_eq!(verify(&parts.join("."), &issuers, NOW_MS).err(), Some(Refusal::Signature));
    }
}

#[test]
fn a_key_set_yields_only_public_keys_for_signatures() {
    let good = foreign()[0]["key"].clone();
    let changes =
        [("kid", ""), ("use", "enc"), ("d", "AA"), ("alg", "HS256"), ("kty", "oct"), ("n", "AQAB")];
    let mut keys = Vec::from(changes.map(|(member, value)| {
        let mut key = good.clone();
        key[member] = value.into();
        key
    }));
    let parse = |keys: &[Value]| parse_key_set(json!({"keys": keys}).to_string().as_bytes());
    assert!(parse(&keys).is_err());
    keys.extend([good.clone(), good]);
    let parsed = parse(&keys).unwrap();
    assert_eq!(parsed, [Key::parse(&parsed[0].jwk).unwrap()]);
}

#[test]
fn each_claim_is_checked_at_its_limit() {
    let (signer, now) = (Signer::generate(), NOW_MS / 1_000);
    let issuers = [issuer(IssuerKind::Kubernetes, signer.key())];
    let account = json!({"namespace": "shop", "serviceaccount": {"name": "a"}});
    for (claim, value, refusal) in [
        ("exp", json!(now - 9), None),
        ("exp", json!(now - 10), Some(Refusal::Expired)),
        ("exp", json!(-1), Some(Refusal::Expired)),
        ("exp", json!(now + 86_400), None),
        ("exp", json!(now + 86_401), Some(Refusal::Lifetime)),
        ("exp", json!(1e300), Some(Refusal::Lifetime)),
        ("nbf", json!(now + 10), None),
        ("nbf", json!(now + 11), Some(Refusal::NotYetValid)),
        ("nbf", json!("0"), Some(Refusal::Claim("nbf"))),
        ("iat", json!(now + 60), None),
        ("iat", json!(now + 61), Some(Refusal::NotYetValid)),
        ("iat", json!(null), Some(Refusal::Claim("iat"))),
        ("aud", json!("weir"), None),
        ("aud", json!([]), Some(Refusal::Audience)),
        ("sub", json!("system:serviceaccount:shop:b"), Some(Refusal::Claim("sub"))),
        ("kubernetes.io", account, Some(Refusal::Claim("kubernetes.io"))),
    ] {
        let mut claims = CLAIMS.service_account("shop", "a", "1");
        claims[claim] = value;
        assert_eq!(verify(&signer.sign(&claims), &issuers, NOW_MS).err(), refusal, "{claims}");
    }
}

#[test]
fn of_issuers_with_the_same_url_the_one_with_the_key_names_the_principal() {
    let signers = [(); 3].map(|()| Signer::generate());
    let (principal_claim, groups_claim) = ("email".into(), "groups".into());
    let issuers = [
        issuer(IssuerKind::Kubernetes, signers[0].key()),
        issuer(IssuerKind::OtherKubernetes, signers[1].key()),
        Issuer { principal_claim, groups_claim, ..issuer(IssuerKind::Oidc, signers[2].key()) },
    ];
    let mut claims = CLAIMS.service_account("shop", "a", "1");
    (claims["email"], claims["groups"]) = (json!("a@corp"), json!(["sre"]));
    let [own, other, oidc] =
        signers.each_ref().map(|s| verify(&s.sign(&claims), &issuers, NOW_MS).unwrap().principal);
    assert_eq!(own, Principal::service_account("shop", "a"));
    assert_eq!(Some(other), Principal::parse("corp/system:serviceaccount:shop:a"));
    assert_eq!((&*oidc.name, &*oidc.groups.concat()), ("oidc:corp:a@corp", "oidc:corp:sre"));
    claims["email_verified"] = json!(false);
    assert!(verify(&signers[2].sign(&claims), &issuers, NOW_MS).is_err());
}

#[test]
fn a_verified_token_follows_the_changes_of_its_issuer() {
    let signer = Signer::generate();
    let original = issuer(IssuerKind::Kubernetes, signer.key());
    let token = signer.sign(&CLAIMS.service_account("shop", "a", "1"));
    let verified = verify(&token, std::slice::from_ref(&original), NOW_MS).unwrap();
    let check = |now_ms, change: &dyn Fn(&mut Issuer)| {
        let mut issuer = original.clone();
        change(&mut issuer);
        verified.check(&[issuer], now_ms).err()
    };
    assert_eq!(check(NOW_MS, &|i| i.name = "previous".into()), None);
    assert_eq!(check(NOW_MS, &|i| i.kind = IssuerKind::Oidc), Some(Refusal::UnknownIssuer));
    assert_eq!(check(NOW_MS, &|i| i.audiences.clear()), Some(Refusal::Audience));
    assert_eq!(check(NOW_MS, &|i| i.keys[0].until_ms = Some(NOW_MS + 1)), None);
    assert_eq!(check(NOW_MS, &|i| i.keys[0].until_ms = Some(NOW_MS)), Some(Refusal::UnknownKey));
    let late_ms = CLAIMS.expires_ms + 60_000;
    let outage = |times| check(late_ms, &|i| (i.seen_ms, i.outage_grace_ms) = times);
    assert_eq!(outage((NOW_MS, 60_001)), None);
    for times in [(NOW_MS, 60_000), (late_ms - OUTAGE_AFTER_MS, 60_001), (0, 60_001)] {
        assert_eq!(outage(times), Some(Refusal::Expired));
    }
}
