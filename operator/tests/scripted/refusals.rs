//! Tests of what the API server, the brokers or the operator refuse: the StreamCluster reports it,
//! and all other changes are carried out.

use crate::api::Server;
use crate::world::{CLUSTER, World, cluster_object, condition};
use crate::{
    SUBSCRIPTION, TOPIC, delete, reconcile, reconcile_cluster, subscription_object, topic_object,
    with_ready_cluster,
};
use serde_json::{Value, json};
use weir_proto::v1;

const CLAIMS: &str = "/api/v1/namespaces/shop/persistentvolumeclaims";
const CONFIG: &str = "/api/v1/namespaces/shop/configmaps/default-broker";
const ACCOUNT: &str = "/api/v1/namespaces/shop/serviceaccounts/default-broker";

/// Returns the reason and the message of `Progressing`.
fn progressing(world: &World) -> (String, String) {
    let cluster = world.server.get(CLUSTER).unwrap();
    let condition = condition(&cluster, "Progressing");
    let field = |name: &str| condition[name].as_str().unwrap().to_owned();
    (field("reason"), field("message"))
}

#[tokio::test]
async fn a_volume_claim_that_cannot_grow_blocks_no_other_change() {
    // the API server reports refusals of webhooks with code 400 unless they set another one
    let refusals = [400, 403, 422].map(|code| (code, "VolumeCannotGrow"));
    let errors = [409, 429, 500].map(|code| (code, "ApplyFailed"));
    for (code, reason) in refusals.into_iter().chain(errors) {
        let world = World::new().await;
        world.until_settled(3, &mut |_| 0).await;
        let path = format!("{CLAIMS}/data-default-broker-0");
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"name": "data-default-broker-0", "namespace": "shop"},
            "spec": {"resources": {"requests": {"storage": "10Gi"}}},
            "status": {"phase": "Bound"}});
        world.server.change(|objects| objects.insert(path.clone(), claim));
        world.server.refuse(CLAIMS, Some(code));
        world.server.change_spec(CLUSTER, "storage", json!({"size": "20Gi"}));
        world.server.change_spec(CLUSTER, "brokers", json!(5));
        world.until_settled(5, &mut |_| 0).await;
        assert_eq!(world.budget(), 1, "code {code}");
        let (reported, message) = progressing(&world);
        assert!(reported == reason && message.contains("denied by a webhook"), "{code}: {message}");
        assert!(world.server.notes(reason).contains(&message), "an event, code {code}");
        let is_refusal = reason == "VolumeCannotGrow";
        assert_eq!(world.reconcile(0).await.is_ok(), is_refusal, "code {code}");
        world.server.refuse(CLAIMS, None);
        world.reconcile(0).await.unwrap();
        let claim = world.server.get(&path).unwrap();
        assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "20Gi");
    }
}

#[tokio::test]
async fn a_log_level_that_brokers_refuse_is_reported_until_they_accept_it() {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    let level = || world.server.get(CONFIG).unwrap()["data"]["log"].clone();
    world.brokers.state().refuses_levels = true;
    world.server.change_spec(CLUSTER, "logLevel", json!("debug"));
    for _ in 0..2 {
        world.reconcile(0).await.unwrap();
        let (reason, message) = progressing(&world);
        assert_eq!(
            (reason.as_str(), message.as_str()),
            ("Refused", "spec.logLevel: default-broker-0: no such level")
        );
        assert_eq!(level(), "info", "brokers that start use the old level");
    }
    world.brokers.state().refuses_levels = false;
    world.reconcile(0).await.unwrap();
    assert_eq!((level(), progressing(&world).0.as_str()), (json!("debug"), "Settled"));
}

#[tokio::test]
async fn a_cluster_reports_the_invalid_fields_of_its_spec() {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    let defaults = json!({"retention": {"time": "40000d"}});
    let cases: [(&str, Value, Value, &str); 2] = [
        ("topicDefaults", defaults, json!({}), "spec.topicDefaults.retention.time: must be 1s to "),
        ("logLevel", json!("inof"), json!("info"), "spec.logLevel: 'inof' is not a log level"),
    ];
    for (field, wrong, right, error) in cases {
        world.server.change_spec(CLUSTER, field, wrong);
        world.reconcile(0).await.unwrap();
        let (reason, message) = progressing(&world);
        assert!(reason == "Invalid" && message.starts_with(error), "{reason}: {message}");
        world.server.change_spec(CLUSTER, field, right);
        world.reconcile(0).await.unwrap();
        assert_eq!(progressing(&world).0, "Settled");
    }
}

/// OpenShift adds its own secret again whenever the operator removes it.
#[tokio::test]
async fn pull_secrets_that_a_platform_adds_to_the_account_are_kept() {
    let server = Server::with(&[(CLUSTER, cluster_object())]);
    server.change_spec(CLUSTER, "imagePullSecrets", json!([{"name": "registry"}]));
    reconcile_cluster(&server).await;
    let added = json!([{"name": "default-broker-dockercfg"}]);
    server.change(|o| o.get_mut(ACCOUNT).unwrap()["imagePullSecrets"] = added.clone());
    reconcile_cluster(&server).await;
    assert_eq!(server.get(ACCOUNT).unwrap()["imagePullSecrets"], added);
}

#[tokio::test]
async fn a_second_resource_for_a_topic_gets_it_only_after_the_first_is_deleted() {
    let (path, mut second) = (&format!("{TOPIC}-2"), topic_object("Delete"));
    second["metadata"]["name"] = json!("orders-2");
    second["metadata"]["uid"] = json!("second");
    second["metadata"]["finalizers"] = json!(["weir.dev/topic"]);
    second["spec"]["topicName"] = json!("orders");
    let server = Server::with(&[(TOPIC, topic_object("Retain")), (path, second)]);
    let (scripted, context) = with_ready_cluster(&server).await;
    let owner_after = async |path: &str| {
        reconcile(server.get(path).unwrap(), &context).await.unwrap();
        scripted.state().topics.get("shop/orders").map(|topic| topic.owner_uid.clone())
    };
    owner_after(TOPIC).await;
    assert_eq!(owner_after(path).await.unwrap(), "t-uid");
    assert!(server.notes("Conflict")[0].starts_with("Topic orders already declares shop/orders"));
    server.change(|objects| objects.remove(TOPIC));
    assert_eq!(owner_after(path).await.unwrap(), "second");
    delete(&server, path);
    assert_eq!(owner_after(path).await, None);
}

#[tokio::test]
async fn the_deletion_of_a_refused_resource_keeps_the_object_of_a_client() {
    let paths = [SUBSCRIPTION, TOPIC];
    let server =
        Server::with(&[(TOPIC, topic_object("Delete")), (SUBSCRIPTION, subscription_object())]);
    server.change_spec(TOPIC, "retention", json!({"time": "50000d"}));
    server.change_spec(SUBSCRIPTION, "ackDeadline", json!("50000d"));
    let (scripted, context) = with_ready_cluster(&server).await;

    let topic = v1::Topic { name: "shop/orders".into(), ..Default::default() };
    scripted.state().topics.insert(topic.name.clone(), topic);
    let mail = v1::Subscription { name: "shop/mail".into(), ..Default::default() };
    scripted.state().subscriptions.insert(mail.name.clone(), mail);

    for path in paths {
        for _ in 0..2 {
            reconcile(server.get(path).unwrap(), &context).await.unwrap();
        }
        assert_eq!(crate::outages::state(&server, path, "Stalled"), "True Invalid");

        delete(&server, path);
        reconcile(server.get(path).unwrap(), &context).await.unwrap();
    }

    assert_eq!(paths.map(|path| server.get(path)), [None, None]);
    let state = scripted.state();
    assert_eq!((state.topics.len(), state.subscriptions.len()), (1, 1));
}

#[tokio::test]
async fn a_topic_is_stalled_only_while_its_spec_is_invalid() {
    let server = Server::with(&[(TOPIC, topic_object("Retain"))]);
    let (_brokers, context) = with_ready_cluster(&server).await;
    let stalled = async |field: &str, value: Value| {
        server.change_spec(TOPIC, field, value);
        reconcile(server.get(TOPIC).unwrap(), &context).await.unwrap();
        crate::outages::state(&server, TOPIC, "Stalled")
    };

    assert_eq!(stalled("retention", json!({"time": "50000d"})).await, "True Invalid");
    assert_eq!(stalled("retention", json!({"time": "5d"})).await, "");
    assert_eq!(stalled("retention", json!({"time": "50000d"})).await, "True Invalid");
    assert_eq!(stalled("clusterRef", json!({"name": "later"})).await, "");
}

#[tokio::test]
async fn a_service_that_is_refused_keeps_no_broker_from_starting() {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    world.server.refuse("/api/v1/namespaces/shop/services/default-brokers", Some(422));
    world.server.change_spec(CLUSTER, "brokers", json!(5));
    world.until_settled(5, &mut |_| 0).await;

    let message = "applying a Service: denied by a webhook".to_owned();
    assert_eq!(progressing(&world), ("ApplyFailed".to_owned(), message));
}
