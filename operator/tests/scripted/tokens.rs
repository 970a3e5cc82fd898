//! Token issuers, and the revocation of deleted ServiceAccounts.

use crate::access::Shop;
use crate::api::Server;
use crate::world::{CLUSTER, World, condition};
use crate::{ADDRESS, ready_cluster};
use kube::runtime::reflector;
use serde_json::{Value, json};
use std::sync::Arc;
use tonic::Code;
use weir_crds::StreamCluster;
use weir_harness::eventually;
use weir_operator::conditions::ConditionUpdate;
use weir_operator::reason::Reason;
use weir_operator::signing_keys::SigningKeys;
use weir_operator::tokens::{issuers, revocation};
use weir_operator::upkeep;
use weir_security::jwt::{Claims, Signer};

const ISSUER: &str = "https://kubernetes.default.svc";
const ACCOUNTS: &str = "/api/v1/serviceaccounts";
const KEYS: &str = "/openid/v1/jwks";

fn key_set(signer: &Signer) -> Value {
    json!({"keys": [serde_json::from_str::<Value>(&signer.key().jwk).unwrap()]})
}

fn publish_key(server: &Server) -> Signer {
    let signer = Signer::generate();
    server.change(|objects| {
        objects.insert("/.well-known/openid-configuration".into(), json!({"issuer": ISSUER}));
        objects.insert(KEYS.into(), key_set(&signer));
    });
    signer
}

/// Returns the conditions of a cluster that is otherwise ready.
async fn apply(shop: &Shop, cluster: &StreamCluster) -> Vec<ConditionUpdate> {
    let snapshot = shop.context.brokers.snapshot(ADDRESS).await.unwrap();
    let mut conditions = vec![ConditionUpdate::new("Ready", true, Reason::Serving, "")];
    issuers::reconcile(&shop.context, cluster, ADDRESS, Some(&snapshot), &mut conditions).await;
    conditions
}

fn with_issuers(entries: Value) -> StreamCluster {
    let mut cluster = ready_cluster();
    cluster.spec.token_issuers = serde_json::from_value(entries).unwrap();
    cluster
}

#[tokio::test]
async fn the_first_reconciliation_at_the_feature_level_applies_the_issuer_of_kubernetes() {
    let world = World::new().await;
    let signer = publish_key(&world.server);
    world.until_settled(3, &mut |_| 0).await;
    world.brokers.state().feature_level = 3;
    world.reconcile(0).await.unwrap();
    let own = world.brokers.state().security.issuers["kubernetes"].clone();
    assert_eq!((&*own.issuer, &*own.audiences[0]), (ISSUER, "weir.dev/shop/default"));
    assert_eq!((&own.keys[0].jwk, own.outage_grace_ms), (&signer.key().jwk, 4 * 3_600_000));
    let cluster = world.server.get(CLUSTER).unwrap();
    assert_eq!(condition(&cluster, "TokensVerifiable")["status"], "True");
}

#[tokio::test]
async fn a_new_cluster_is_not_ready_before_it_has_its_issuer() {
    let shop = Shop::new().await;
    publish_key(&shop.server);
    let new = StreamCluster { status: None, ..ready_cluster() };
    shop.brokers.state().security.fails = Some(Code::Unavailable);
    assert!(!apply(&shop, &new).await[0].holds);
    for _ in 0..3 {
        assert!(apply(&shop, &new).await.iter().all(|condition| condition.holds));
    }
    assert_eq!(shop.brokers.state().security.version, 1);
    assert_eq!(shop.server.take_requests().iter().filter(|(_, path)| path == KEYS).count(), 1);
}

#[tokio::test]
async fn a_new_cluster_waits_for_an_api_server_that_fails_but_not_for_one_without_keys() {
    let new = StreamCluster { status: None, ..ready_cluster() };
    let without = apply(&Shop::new().await, &new).await;
    assert_eq!((without[0].holds, without[1].reason), (true, Reason::TokenKeysIncomplete));
    let shop = Shop::new().await;
    shop.server.end_at(1);
    shop.server.changes_elsewhere(); // from now on, it responds with the status 500
    let ready = apply(&shop, &new).await.remove(0);
    assert!(!ready.holds && ready.message.contains("API server's keys"), "{ready:?}");
}

#[tokio::test]
async fn a_missing_key_of_the_operators_own_token_is_reported_and_can_be_declared() {
    let (mut shop, unlisted) = (Shop::new().await, Signer::generate());
    publish_key(&shop.server);
    let claims = Claims { issuer: ISSUER, audience: "api", issued_ms: 0, expires_ms: 1_000 };
    let file = format!("{}/token-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    std::fs::write(&file, unlisted.sign(&claims.service_account("weir", "a", "uid"))).unwrap();
    Arc::get_mut(&mut shop.context).unwrap().signing_keys = SigningKeys::new((&file).into());
    let found = apply(&shop, &ready_cluster()).await.remove(1);
    assert_eq!(found.reason, Reason::TokenKeysIncomplete);
    assert!(found.message.contains(&unlisted.key().id), "{found:?}");
    let jwks = json!({"keys": key_set(&unlisted).to_string()});
    let cluster = with_issuers(json!([{"name": "kubernetes", "issuer": ISSUER, "jwks": jwks}]));
    assert!(apply(&shop, &cluster).await[1].holds);
    assert_eq!(shop.brokers.state().security.issuers["kubernetes"].keys.len(), 2);
    std::fs::remove_file(file).unwrap();
}

#[tokio::test]
async fn declared_issuers_are_applied_and_removed_and_a_defective_one_affects_no_other() {
    let shop = Shop::new().await;
    publish_key(&shop.server);
    let names = || Vec::from_iter(shop.brokers.state().security.issuers.keys().cloned());
    let cluster = with_issuers(json!([
        {"name": "bad", "issuer": "a", "jwks": {"uri": "https://a", "caSecretRef": {"name": "ca"}}},
        {"name": "corp", "issuer": "b", "jwks": {"uri": "https://b"}}]));
    assert_eq!(apply(&shop, &cluster).await[1].reason, Reason::SecretNotFound);
    assert_eq!(names(), ["corp", "kubernetes"]);
    shop.brokers.state().security.issuers.get_mut("corp").unwrap().keys.push(Default::default());
    apply(&shop, &cluster).await;
    assert_eq!(shop.brokers.state().security.version, 2, "fetched keys are no difference");
    apply(&shop, &ready_cluster()).await;
    assert_eq!(names(), ["kubernetes"]);
}

pub(crate) fn account(uid: &str) -> Value {
    json!({"metadata": {"name": "a", "namespace": "shop", "uid": uid, "resourceVersion": "2"}})
}

#[tokio::test]
async fn accounts_are_revoked_if_they_are_deleted_while_the_operator_is_down_or_while_it_runs() {
    let shop = Shop::new().await;
    let path = "/api/v1/namespaces/shop/serviceaccounts/a";
    shop.server.change(|objects| objects.insert(path.into(), account("current")));
    let seen = [("current", "shop/a"), ("recreated", "shop/a"), ("deleted", "shop/b")];
    shop.brokers.state().security.report.service_accounts =
        seen.map(|(uid, name)| (uid.to_owned(), name.to_owned())).into();
    let context = shop.context.clone();
    let ((policies, _p), (users, _u)) = (reflector::store(), reflector::store());
    tokio::spawn(async move { upkeep::run(&context, policies, users, Default::default()).await });
    let is_revoked = |uid: &str| shop.brokers.state().security.revoked.contains(&uid.into());
    eventually("both are revoked", async || is_revoked("recreated") && is_revoked("deleted")).await;
    shop.brokers.state().security.fails = Some(Code::Unavailable);
    shop.server.announce(ACCOUNTS, "DELETED", account("unused"));
    eventually("it is revoked", async || is_revoked("unused")).await;
    shop.server.forbid(path);
    assert!(revocation::compare(&shop.context, ADDRESS).await.is_err());
    assert!(!is_revoked("current"), "an account that cannot be read is not revoked");
}

#[tokio::test]
async fn beyond_the_limit_a_deleted_account_is_revoked_only_once_brokers_have_seen_it() {
    let (shop, deletions) = (Shop::new().await, revocation::Deletions::new(1));
    let revoked = || shop.brokers.state().security.revoked.clone();
    let all = async {
        for uid in ["first", "unused", "used"] {
            shop.server.announce(ACCOUNTS, "DELETED", account(uid));
            eventually("it is watched", async || !shop.server.has_announcements()).await;
        }
        // with this name no comparison finds it
        let seen = [("used".to_owned(), String::new())];
        shop.brokers.state().security.report.service_accounts = seen.into();
        eventually("two are revoked", async || revoked().len() >= 2).await;
    };
    tokio::select! {
        biased;
        () = deletions.revoke_at(&shop.context, ADDRESS) => {}
        () = deletions.watch(&shop.context) => {}
        () = all => {}
    }
    assert_eq!(revoked(), ["first", "used"]);
}
