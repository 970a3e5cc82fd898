//! Life cycles of AccessPolicies and StreamUsers.

use crate::api::Server;
use crate::brokers::Scripted;
use crate::world::condition;
use crate::{ADDRESS, context, delete, ready_cluster};
use k8s_openapi::ByteString;
use kube::runtime::{reflector, watcher::Event};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio_stream::StreamExt as _;
use tonic::Code;
use weir_crds::StreamCluster;
use weir_crds::access::{AccessPolicy, StreamUser};
use weir_operator::context::Context;
use weir_operator::{declared, orphans};
use weir_proto::{levels, v1};
use weir_security::scram::{Hash, Verifier};

const POLICY: &str = "/apis/weir.dev/v1alpha1/namespaces/shop/accesspolicies/erp";
const USER: &str = "/apis/weir.dev/v1alpha1/namespaces/shop/streamusers/erp";
const SECRETS: &str = "/api/v1/namespaces/shop/secrets";
const SECRET: &str = "/api/v1/namespaces/shop/secrets/erp-weir";

/// A ready cluster of one broker at feature level 3, with a policy and a user that are not applied.
pub(crate) struct Shop {
    pub(crate) server: Server,
    pub(crate) brokers: Scripted,
    pub(crate) context: Arc<Context>,
    clusters: reflector::store::Writer<StreamCluster>,
}

fn rules(topic: &str) -> Value {
    json!([{"from": [{"user": "erp"}], "allow": ["Read"], "topics": [topic]}])
}

fn secret(password: &str, label: &str) -> Value {
    json!({"metadata": {"name": "erp-weir", "namespace": "shop", "resourceVersion": "2",
        "labels": {"weir.dev/credentials": label}},
        "data": {"password": ByteString(password.into())}})
}

impl Shop {
    pub(crate) async fn new() -> Self {
        let object = |kind: &str, spec: Value| {
            json!({"apiVersion": "weir.dev/v1alpha1", "kind": kind, "spec": spec,
                "metadata": {"name": "erp", "namespace": "shop", "uid": "first", "generation": 1}})
        };
        let policy = object("AccessPolicy", json!({"rules": rules("orders.#")}));
        let server = Server::with(&[(POLICY, policy), (USER, object("StreamUser", json!({})))]);
        let (brokers, at) = Scripted::lonely(&server).await;
        brokers.state().feature_level = 3;
        let (context, (store, mut clusters)) = (context(&server, at), reflector::store());
        let _ = context.clusters.set(store);
        clusters.apply_watcher_event(&Event::InitDone);
        let mut shop = Self { server, brokers, context, clusters };
        shop.cache_cluster(|cluster| cluster.status.as_mut().unwrap().feature_level = Some(3));
        shop
    }

    fn cache_cluster(&mut self, change: impl FnOnce(&mut StreamCluster)) {
        let mut cluster = ready_cluster();
        change(&mut cluster);
        self.clusters.apply_watcher_event(&Event::Apply(cluster));
    }

    async fn reconcile(&self, path: &str) {
        let Some(object) = self.server.get(path) else { return };
        if path == USER {
            declared::reconcile::<StreamUser>(
                Arc::new(serde_json::from_value(object).unwrap()),
                self.context.clone(),
            )
            .await
            .unwrap();
        } else {
            declared::reconcile::<AccessPolicy>(
                Arc::new(serde_json::from_value(object).unwrap()),
                self.context.clone(),
            )
            .await
            .unwrap();
        }
    }

    /// Returns reason and message of the condition `Ready`.
    fn ready(&self, path: &str) -> String {
        let object = self.server.get(path).unwrap_or_default();
        let text = |field: &str| condition(&object, "Ready")[field].as_str().unwrap_or_default();
        format!("{}: {}", text("reason"), text("message"))
    }

    async fn settle(&self, path: &str) -> String {
        for _ in 0..3 {
            self.context.brokers.forget(ADDRESS);
            self.reconcile(path).await;
        }
        self.ready(path)
    }

    fn has_policy(&self) -> bool {
        !self.brokers.state().security.policies.is_empty()
    }

    fn set_secret(&self, secret: Value) {
        self.server.change(|objects| objects.insert(SECRET.into(), secret));
    }

    fn password(&self) -> Vec<u8> {
        let value = self.server.get(SECRET).unwrap()["data"]["password"].clone();
        serde_json::from_value::<ByteString>(value).unwrap().0
    }

    /// Checks a password as a broker does, which announces the salt of the first verifier.
    fn accepts(&self, password: &[u8]) -> bool {
        let all = self.brokers.state().security.users["shop/erp"].verifiers.clone();
        let derived = Verifier::derive(Hash::Sha256, password, &all[0].salt, all[0].iterations);
        all.iter().any(|stored| stored.stored_key == derived.stored_key)
    }
}

#[tokio::test]
async fn a_policy_is_applied_once_and_is_ready_when_the_brokers_report_its_version() {
    let shop = Shop::new().await;
    shop.brokers.state().security.lag = 1;
    assert_eq!(shop.settle(POLICY).await, "Creating: in force on 0 of 1 brokers");
    shop.brokers.state().security.lag = 0;
    for (topic, warnings) in
        [("bank/orders", json!(["rule 1 matches no topic yet"])), ("shop/orders.eu", Value::Null)]
    {
        let stored = v1::Topic { name: topic.into(), ..Default::default() };
        shop.brokers.state().topics.insert(topic.into(), stored);
        assert_eq!(shop.settle(POLICY).await, "Enforced: in force on 1 of 1 brokers");
        assert_eq!(shop.server.get(POLICY).unwrap()["status"]["warnings"], warnings);
    }
    shop.server.take_requests();
    shop.settle(POLICY).await;
    assert_eq!(shop.server.take_requests(), [], "a settled policy does not load the API server");
    assert_eq!(shop.brokers.state().security.version, 1);
    shop.brokers.state().security.policies.get_mut("shop/erp").unwrap().rules.clear();
    shop.settle(POLICY).await;
    let repaired = shop.brokers.state().security.policies["shop/erp"].clone();
    assert_eq!(repaired.rules[0].subjects, ["user:shop/erp"]);
}

#[tokio::test]
async fn an_invalid_policy_is_withdrawn_but_other_failures_leave_it_in_force() {
    for (topic, fails, ready, stays) in [
        ("bank/orders", None, "Invalid: not in force: spec.rules: rule 1", false),
        ("other", Some(Code::InvalidArgument), "Invalid: not in force: scripted", false),
        ("other", Some(Code::ResourceExhausted), "Refused: ", true),
        ("other", Some(Code::Unavailable), "ClusterUnreachable: ", true),
    ] {
        let shop = Shop::new().await;
        shop.settle(POLICY).await;
        shop.server.change_spec(POLICY, "rules", rules(topic));
        shop.brokers.state().security.fails = fails;
        shop.reconcile(POLICY).await;
        assert!(shop.ready(POLICY).starts_with(ready), "{}", shop.ready(POLICY));
        assert_eq!(shop.has_policy(), stays, "{ready}");
    }
}

#[tokio::test]
async fn a_policy_is_withdrawn_when_the_cluster_no_longer_allows_its_namespace() {
    let mut shop = Shop::new().await;
    shop.context.brokers.set_member(&ADDRESS.replace("shop", "weir"), None);
    shop.server.change_spec(POLICY, "clusterRef", json!({"name": "default", "namespace": "weir"}));
    for allowed in ["shop", "bank"] {
        shop.cache_cluster(|cluster| {
            cluster.metadata.namespace = Some("weir".into());
            cluster.spec.allowed_namespaces = vec![allowed.into()];
        });
        let ready = shop.settle(POLICY).await;
        assert_eq!(shop.has_policy(), allowed == "shop", "{ready}");
    }
}

#[tokio::test]
async fn policies_and_users_are_deleted_even_while_partitions_have_no_leader() {
    let mut shop = Shop::new().await;
    shop.cache_cluster(|cluster| {
        let ready = &mut cluster.status.as_mut().unwrap().conditions[0];
        (ready.status, ready.reason) = ("False".into(), "Leaderless".into());
    });
    for path in [POLICY, USER] {
        shop.settle(path).await;
        delete(&shop.server, path);
        shop.settle(path).await;
        assert_eq!(shop.server.get(path), None);
    }
    let stored = &shop.brokers.state().security;
    assert_eq!((stored.version, stored.policies.len(), stored.users.len()), (4, 0, 0));
}

#[tokio::test]
async fn a_low_feature_level_is_reported_and_does_not_block_a_deletion() {
    let shop = Shop::new().await;
    shop.brokers.state().feature_level = 2;
    for path in [POLICY, USER] {
        assert!(shop.settle(path).await.starts_with("FeatureLevelTooLow: "));
        delete(&shop.server, path);
        shop.settle(path).await;
        assert_eq!(shop.server.get(path), None);
    }
}

#[tokio::test]
async fn prefixes_wait_for_their_feature_level_while_the_previous_policy_stays_in_force() {
    let shop = Shop::new().await;
    shop.brokers.state().feature_level = levels::QUEUES;
    shop.settle(POLICY).await;
    let stored = || shop.brokers.state().security.policies["shop/erp"].rules[0].clone();

    let rule = json!({"from": [{"user": "erp"}], "allow": ["Publish"],
        "transactionalIdPrefixes": ["erp-"]});
    shop.server.change_spec(POLICY, "rules", json!([rule]));
    assert!(shop.settle(POLICY).await.starts_with("FeatureLevelTooLow: "));
    assert_eq!(stored().topics, ["orders.#"]);

    shop.brokers.state().feature_level = levels::SAFEGUARDS;
    shop.settle(POLICY).await;
    assert_eq!(stored().transactional_id_prefixes, ["erp-"]);
}

#[tokio::test]
async fn objects_without_their_resource_are_deleted_but_not_because_a_cache_lacks_it() {
    let shop = Shop::new().await;
    shop.settle(POLICY).await;
    shop.settle(USER).await;
    let by_hand = v1::ApplyPolicyRequest { name: "shop/by-hand".into(), ..Default::default() };
    shop.brokers.state().security.policies.insert(by_hand.name.clone(), by_hand);
    let (policies, users) = (reflector::store().0, reflector::store().0);
    for (removed, left) in [("", (2, 1)), (POLICY, (1, 1)), (USER, (1, 0))] {
        shop.server.change(|objects| objects.remove(removed));
        orphans::delete(&shop.context, &ready_cluster(), &policies, &users).await.unwrap();
        let stored = &shop.brokers.state().security;
        assert_eq!((stored.policies.len(), stored.users.len()), left);
    }
    assert!(shop.server.notes("Withdrawn")[0].starts_with("AccessPolicy shop/erp"));
}

#[tokio::test]
async fn a_password_is_generated_once_and_replaced_with_an_overlap_if_its_secret_is_deleted() {
    let shop = Shop::new().await;
    assert_eq!(shop.settle(USER).await, "Serving: sign in as shop/erp");
    let first = shop.password();
    shop.server.change(|objects| objects.remove(SECRET));
    shop.settle(USER).await;
    let second = shop.password();
    assert!(first != second && shop.accepts(&first) && shop.accepts(&second));
    shop.server.take_requests();
    shop.settle(USER).await;
    assert!(shop.server.take_requests().iter().all(|(method, _)| method == "GET"));
    assert_eq!(shop.brokers.state().security.version, 2);
    shop.server.change_spec(USER, "overlap", json!("0s"));
    shop.settle(USER).await;
    assert!(!shop.accepts(&first) && shop.accepts(&second));
}

#[tokio::test]
async fn a_user_that_is_restored_with_another_uid_keeps_its_generated_password() {
    let shop = Shop::new().await;
    shop.settle(USER).await;
    let password = shop.password();

    shop.server.change(|objects| {
        objects.get_mut(USER).unwrap()["metadata"]["uid"] = json!("second");
    });
    assert!(shop.settle(USER).await.starts_with("Conflict"), "Kubernetes deletes that Secret");

    shop.server.change(|objects| {
        objects.get_mut(SECRET).unwrap()["metadata"]["ownerReferences"] = json!([]);
    });
    assert_eq!(shop.settle(USER).await, "Serving: sign in as shop/erp");
    assert!(shop.password() == password && shop.accepts(&password));
    assert_eq!(shop.server.get(SECRET).unwrap()["metadata"]["ownerReferences"][0]["uid"], "second");
}

#[tokio::test]
async fn a_foreign_secret_with_the_generated_name_is_neither_used_nor_changed() {
    for label in ["true", "false"] {
        let shop = Shop::new().await;
        shop.set_secret(secret("foreign", label));
        assert!(shop.settle(USER).await.starts_with("Conflict: Secret erp-weir exists"));
        assert_eq!(shop.server.get(SECRET), Some(secret("foreign", label)));
        assert!(shop.brokers.state().security.users.is_empty());
    }
}

#[tokio::test]
async fn a_named_secret_needs_its_label_and_access_and_the_messages_have_the_commands() {
    let shop = Shop::new().await;
    shop.server.change_spec(USER, "password", json!({"secretRef": {"name": "erp-weir"}}));
    assert!(shop.settle(USER).await.starts_with("SecretNotFound: "));
    shop.set_secret(secret("one\n", "false"));
    let label = "kubectl -n shop label secret erp-weir weir.dev/credentials=true";
    assert!(shop.settle(USER).await.ends_with(label));
    shop.set_secret(secret("\n", "true"));
    assert!(shop.settle(USER).await.contains("has no value"));
    shop.set_secret(secret("one\n", "true"));
    shop.settle(USER).await;
    shop.server.forbid(SECRETS);
    let ready = shop.settle(USER).await;
    assert!(ready.starts_with("NoSecretsAccess: the previous password stays valid"), "{ready}");
    assert!(ready.ends_with("--serviceaccount=weir:weir-operator") && shop.accepts(b"one"));
}

#[tokio::test]
async fn a_changed_secret_is_reported_by_its_watch_and_read_from_the_cache() {
    let shop = Shop::new().await;
    shop.server.change_spec(USER, "password", json!({"secretRef": {"name": "erp-weir"}}));
    shop.set_secret(secret("one", "true"));
    let context = shop.context.clone();
    let mut changes = Box::pin(context.secrets.changes().timeout(Duration::from_secs(60)));
    tokio::spawn(async move { context.secrets.watch(&context.client).await });
    shop.settle(USER).await;
    changes.next().await.unwrap().expect("the watch begins");
    shop.server.announce(SECRETS, "MODIFIED", secret("two", "true"));
    changes.next().await.unwrap().expect("the change is reported");
    shop.settle(USER).await;
    assert!(shop.accepts(b"two"));
}

#[tokio::test]
async fn subscriptions_are_reconciled_after_a_policy_is_applied_or_deleted() {
    const { assert!(<weir_crds::Subscription as declared::Declared>::NEEDS_GRANTS) };
    let notifies = async |deletes: bool| {
        let shop = Shop::new().await;
        if deletes {
            shop.settle(POLICY).await;
            delete(&shop.server, POLICY);
        }
        let changes = shop.context.brokers.grant_changes().timeout(Duration::from_secs(60));
        shop.settle(POLICY).await;
        Box::pin(changes).next().await.unwrap().is_ok()
    };
    assert_eq!(tokio::join!(notifies(false), notifies(true)), (true, true));
}

/// While a watch begins again, the cache holds each resource twice.
#[test]
#[ignore = "measures the memory of the process, so it must run alone: make security"]
fn ten_thousand_policies_fit_twice_into_the_memory_limit_of_the_chart() {
    let fields = |names: &str| Value::from_iter(names.split(' ').map(|f| (f, json!({}))));
    let ready = fields(". f:lastTransitionTime f:message f:observedGeneration f:reason f:status");
    let managed = [
        json!({"f:metadata": {"f:annotations": fields(". f:last-applied-configuration")},
            "f:spec": {"f:clusterRef": fields(". f:name f:namespace"), "f:rules": {}}}),
        json!({"f:metadata": {"f:finalizers": fields(". v:weir.dev/access-policy")}}),
        json!({"f:status": {"f:conditions": {"k:Ready": ready}, "f:brokers": {}, "f:version": {}}}),
    ];
    let spec = json!({"rules": vec![rules("orders.#")[0].clone(); 10]});
    let text = json!({"spec": spec, "metadata": {"annotations": {"applied": spec.to_string()},
        "managedFields": managed.map(|fields| json!({"manager": "kubectl", "fieldsV1": fields}))}});
    let text = text.to_string();
    let parse = |_| serde_json::from_str::<AccessPolicy>(&text).unwrap();
    let _cache = std::hint::black_box(Vec::from_iter((0..20_000).map(parse)));
    let used_mib = weir_harness::Process::this().resident_mib();
    println!("figure: 10,000 policies of ten rules, cached twice: {used_mib:.0} MiB");
    let values = std::fs::read_to_string("../charts/weir/values.yaml").unwrap();
    let limit = values.split_once("limits: {memory:").unwrap().1.split_once('M').unwrap().0;
    assert!(used_mib + 128.0 <= limit.trim().parse().unwrap());
}
