//! An operator that watches only some namespaces.

use crate::access::Shop;
use crate::api::Server;
use crate::world::condition;
use crate::{ADDRESS, context, ready_cluster};
use kube::runtime::reflector;
use serde_json::{Value, json};
use std::sync::Arc;
use weir_harness::eventually;
use weir_operator::brokers::Brokers;
use weir_operator::context::Context;
use weir_operator::tokens::revocation;
use weir_operator::watched::Namespaces;
use weir_operator::{orphans, retire, serve};
use weir_proto::v1;

/// All requests in this namespace are forbidden, as if it was deleted with its Role.
const GONE: &str = "/apis/weir.dev/v1alpha1/namespaces/gone";

fn watch(context: &mut Arc<Context>, names: &[&str]) {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    Arc::get_mut(context).unwrap().namespaces = Namespaces::new(&names);
}

fn path(namespace: &str) -> String {
    format!("/apis/weir.dev/v1alpha1/namespaces/{namespace}/topics/orders")
}

/// Returns an API server with a Topic in each namespace. That of `bank` uses a cluster in `other`.
fn with_topics() -> Server {
    let server = Server::default();
    for (namespace, home) in [("shop", "shop"), ("bank", "other"), ("other", "other")] {
        let topic = json!({"apiVersion": "weir.dev/v1alpha1", "kind": "Topic",
            "spec": {"clusterRef": {"name": "default", "namespace": home}},
            "metadata": {"name": "orders", "namespace": namespace, "uid": namespace,
                "generation": 1, "resourceVersion": "1", "finalizers": [FINALIZER]}});
        server.change(|objects| objects.insert(path(namespace), topic));
    }
    server.forbid(GONE);
    server
}

const FINALIZER: &str = <weir_crds::Topic as weir_operator::declared::Declared>::FINALIZER;

fn assert_only_in(server: &Server, namespaces: &[&str]) {
    for (method, path) in server.take_requests() {
        let is_within = |name: &&str| path.contains(&format!("/namespaces/{name}/"));
        assert!(namespaces.iter().any(is_within), "{method} {path}");
    }
}

#[tokio::test]
async fn the_controllers_use_only_the_watched_namespaces_and_continue_if_one_is_gone() {
    let server = with_topics();
    let mut context = context(&server, Brokers::at("127.0.0.1:1"));
    watch(&mut context, &["shop", "bank", "gone"]);
    let status = |namespace| server.get(&path(namespace)).unwrap()["status"].clone();
    let has_status = async || !status("shop").is_null() && !status("bank").is_null();
    tokio::select! {
        () = Box::pin(serve::controllers(context, Arc::default())) => panic!("they have ended"),
        () = eventually("both are reconciled", has_status) => {}
    }
    let message = |namespace| {
        let topic = server.get(&path(namespace)).unwrap();
        condition(&topic, "Ready")["message"].as_str().unwrap().to_owned()
    };
    assert!(message("shop").contains("shop/default not found"), "{}", message("shop"));
    assert!(message("bank").contains("watchNamespaces"), "{}", message("bank"));
    assert_eq!(status("other"), Value::Null);
    assert_only_in(&server, &["shop", "bank", "gone"]);
}

#[tokio::test]
async fn retiring_removes_the_finalizers_in_the_watched_namespaces() {
    let server = with_topics();
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {}});
    let at = "/apis/apps/v1/namespaces/shop/deployments/operator";
    server.change(|objects| objects.insert(at.into(), deployment));
    let watched = Namespaces::new(&["shop", "gone"].map(String::from));
    retire::retire(server.client(), crate::retirement::REQUEST, &watched, std::future::pending())
        .await
        .unwrap();
    let left = |namespace| server.get(&path(namespace)).unwrap()["metadata"]["finalizers"].clone();
    assert_eq!((left("shop"), left("bank")), (json!([]), json!([FINALIZER])));
    assert_only_in(&server, &["shop", "gone"]);
}

#[tokio::test]
async fn accounts_and_policies_that_cannot_be_read_are_not_taken_for_deleted() {
    let mut shop = Shop::new().await;
    watch(&mut shop.context, &["shop", "gone"]);
    for namespace in ["shop", "bank", "gone"] {
        let (name, security) = (format!("{namespace}/a"), &mut shop.brokers.state().security);
        security.report.service_accounts.insert(namespace.into(), name.clone());
        let policy = v1::ApplyPolicyRequest {
            name: name.clone(),
            owner_uid: "u".into(),
            ..Default::default()
        };
        security.policies.insert(name, policy);
    }
    shop.server.forbid("/api/v1/namespaces/gone");
    revocation::compare(&shop.context, ADDRESS).await.unwrap();
    shop.server.forbid(GONE);
    let ((policies, _p), (users, _u)) = (reflector::store(), reflector::store());
    orphans::delete(&shop.context, &ready_cluster(), &policies, &users).await.unwrap();
    let stored = &shop.brokers.state().security;
    assert_eq!(stored.revoked, ["shop"]);
    assert_eq!(Vec::from_iter(stored.policies.keys()), ["bank/a", "gone/a"]);
}
