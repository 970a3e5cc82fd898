//! Tokens that must be refused, and unknown keys.

use super::*;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::hmac;
use serde_json::{Value, json};
use v1::IssuerKind::{Kubernetes, Oidc};

/// Returns a token with any header, signed with HS256 and the issuer's public key as the secret.
fn forged(tokens: &Tokens, header: Value) -> String {
    let claims = tokens.claims(600).service_account("shop", "a", "1");
    let message = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    let key = hmac::Key::new(hmac::HMAC_SHA256, tokens.signer.key().jwk.as_bytes());
    format!("{message}.{}", BASE64.encode(hmac::sign(&key, message.as_bytes())))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_bad_token_gets_the_same_text_and_the_audit_log_names_the_cause() {
    let (broker, channel) = start(&[Mechanism::ServiceAccount]).await;
    let (own, other) = (Tokens::kubernetes(&broker).await, Tokens::new("corp", Oidc));
    other.apply(&broker).await;
    revoke(&broker, v1::revocation::Of::ServiceAccountUid("shop-deleted".into())).await;
    let (good, now) = (own.claims(600).service_account("shop", "a", "1"), now_ms() / 1_000);
    let with = |claim: &str, value: Value| {
        let mut claims = good.clone();
        claims[claim] = value;
        claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        own.signer.sign(&claims)
    };
    let header = |alg| json!({"alg": alg, "kid": own.signer.key().id});
    let legacy = json!({"iss": "kubernetes/serviceaccount", "sub": good["sub"]});
    let cases = [
        ("garbage".to_owned(), "token is malformed"),
        (forged(&own, header("none")), "algorithm"),
        (forged(&own, header("HS256")), "algorithm"),
        (forged(&own, header("ES256")), "signature"),
        (forged(&own, json!({"alg": "ES256"})), "no key id"),
        (with("exp", json!(now - 11)), "has expired"),
        (with("nbf", json!(now + 60)), "not valid yet"),
        (with("exp", json!((now + 600).to_string())), "claim exp"),
        (with("exp", Value::Null), "claim exp"),
        (with("aud", json!("https://kubernetes.default.svc")), "another audience"),
        (with("aud", json!("weir.dev/weir/other")), "another audience"),
        (with("iss", json!("https://stranger")), "issuer of the token is unknown"),
        (own.signer.sign(&legacy), "issuer of the token is unknown"),
        (Tokens::new("kubernetes", Kubernetes).account("shop", "a"), "does not have the key"),
        (other.signer.sign(&good), "does not have the key"),
        (with("padding", json!("x".repeat(6_600))), "larger than 8 KiB"),
        (other.signer.sign(&other.claims(600).oidc("ann", &[])), "does not accept this kind"),
        (own.account("shop", "deleted"), "revoked"),
    ];
    let none = who_am_i(&caller(&channel, "")).await.unwrap_err();
    assert_eq!(none.message(), "no valid credential: listener grpc accepts serviceAccount");
    let valid = bearer(&channel, &with("aud", json!(["other", secured::tokens::AUDIENCE])));
    for (token, cause) in &cases {
        // the connection remembers the valid token, which must not help the next one
        assert_eq!(outcome(&valid).await, "system:serviceaccount:shop:a");
        let status = who_am_i(&bearer(&channel, token)).await.expect_err(cause);
        assert_eq!((status.code(), status.message()), (Code::Unauthenticated, none.message()));
        assert_eq!(status.details() == none.details(), *cause != "revoked");
        // cases with the same cause are neighbours, because repeated lines are combined
        let line = broker.audit().into_iter().rfind(|line| line["kind"] == "authn").unwrap();
        assert!(line["reason"].as_str().unwrap().contains(cause), "{cause}: {line}");
        assert!(token.split('.').all(|part| !line.to_string().contains(part)), "{line}");
    }
    let failed = r#"weir_authentication_total{method="serviceAccount",result="failed"}"#;
    assert_eq!(broker.metric(failed).await as usize, cases.len() - 1);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_unknown_keys_leaves_little_and_a_new_key_counts_at_once() {
    let (broker, channel) = start(&[Mechanism::ServiceAccount]).await;
    let (old, mut new) = (Tokens::kubernetes(&broker).await, Tokens::new("kubernetes", Kubernetes));
    for n in 0..200 {
        let token = forged(&old, json!({"alg": "ES256", "kid": n.to_string()}));
        assert_eq!(outcome(&bearer(&channel, &token)).await, "UNAUTHENTICATED");
    }
    let early = bearer(&channel, &new.account("shop", "a"));
    assert_eq!(outcome(&early).await, "UNAUTHENTICATED");
    let unknown = report(&broker).await.unknown_key_ids;
    assert!(unknown.len() == 16 && unknown.contains(&new.signer.key().id), "{unknown:?}");
    assert_eq!(broker.running.api().authenticator.issuers_with_unknown_keys(), ["kubernetes"]);

    let of_forgotten_key = inbox(&bearer(&channel, &old.account("shop", "a"))).await;
    let audiences = std::mem::replace(&mut new.issuer.audiences, vec!["other".into()]);
    new.apply(&broker).await;
    assert!(!report(&broker).await.unknown_key_ids.contains(&new.signer.key().id));
    assert_eq!(outcome(&early).await, "UNAUTHENTICATED", "this refusal is cached");
    new.issuer.audiences = audiences;
    new.apply(&broker).await;
    assert_eq!(outcome(&early).await, "system:serviceaccount:shop:a");
    assert_eq!(of_forgotten_key.end().await, "REVOKED");
    broker.running.stop().await;
}
