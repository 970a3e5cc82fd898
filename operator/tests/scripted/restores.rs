//! Resources that are deleted and created again, and objects that outlive them.

use crate::api::Server;
use crate::exchanges::{EXCHANGE, exchange_object};
use crate::ports::{SECRETS, secret};
use crate::queue_policies::{QUEUE_POLICY, queue_policy_object};
use crate::world::{CLUSTER, World, cluster_object};
use crate::{
    ADDRESS, SUBSCRIPTION, TOPIC, ready_cluster, reconcile, subscription_object, topic_object,
    with_ready_cluster,
};
use serde_json::json;
use weir_operator::retained;
use weir_proto::levels;

#[tokio::test]
async fn the_authorities_last_as_long_as_the_volumes() {
    let names = ["default-internal-ca", "default-serving-ca"];
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    let keys = names.map(|name| secret(&world.server, name).unwrap());

    for policy in ["Delete", "Retain"] {
        world.server.change_spec(CLUSTER, "deletionPolicy", json!(policy));
        world.reconcile(0).await.unwrap();
        for name in names {
            let found = world.server.get(&format!("{SECRETS}/{name}")).unwrap();
            assert!(found["metadata"]["ownerReferences"].is_null(), "{policy}");
        }
    }

    let mut successor = cluster_object();
    successor["metadata"]["uid"] = json!("another");
    world.server.change(|objects| {
        objects.retain(|_, object| object["metadata"]["ownerReferences"].is_null());
        objects.insert(CLUSTER.to_owned(), successor);
    });
    world.until_settled(3, &mut |_| 0).await;
    assert_eq!(names.map(|name| secret(&world.server, name).unwrap()), keys);
}

#[tokio::test]
async fn objects_are_released_once_their_resources_are_gone_unless_their_deletion_is_pending() {
    let server = Server::with(&[
        (TOPIC, topic_object("Retain")),
        (SUBSCRIPTION, subscription_object()),
        (EXCHANGE, exchange_object()),
        (QUEUE_POLICY, queue_policy_object()),
    ]);
    let (scripted, context) = with_ready_cluster(&server).await;
    scripted.state().feature_level = levels::SAFEGUARDS;
    for path in [TOPIC, SUBSCRIPTION, EXCHANGE, QUEUE_POLICY].repeat(2) {
        reconcile(server.get(path).unwrap(), &context).await.unwrap();
    }
    let owners = async || {
        context.brokers.forget(ADDRESS);
        retained::release(&context, &ready_cluster(), &Default::default()).await.unwrap();
        let state = scripted.state();
        [
            state.topics["shop/orders"].owner_uid.clone(),
            state.subscriptions["shop/mail"].owner_uid.clone(),
            state.exchanges.applied["shop/billing"].owner_uid.clone(),
            state.queue_policies["shop/short"].owner_uid.clone(),
        ]
    };
    assert_eq!(owners().await, ["t-uid", "s-uid", "e-uid", "q-uid"], "only the caches lack them");

    let pending = "/api/v1/namespaces/shop/configmaps/default-deletions";
    let record =
        json!({"metadata": {"labels": {"weir.dev/cluster": "default"}}, "data": {"s-uid": ""}});
    server.change(|objects| *objects = [(pending.to_owned(), record)].into());
    assert_eq!(owners().await, ["", "s-uid", "", ""]);

    server.change(|objects| objects.clear());
    assert_eq!(owners().await, ["", "", "", ""]);
    assert_eq!(server.notes("Retained")[0], "retained without their Topic resources: shop/orders");
}

#[tokio::test]
async fn a_topic_that_is_deleted_behind_its_resource_returns_with_a_warning() {
    let server = Server::with(&[(TOPIC, topic_object("Retain"))]);
    let (scripted, context) = with_ready_cluster(&server).await;
    for warnings in 0..2 {
        scripted.state().topics.clear();
        for _ in 0..2 {
            context.brokers.forget(ADDRESS);
            reconcile(server.get(TOPIC).unwrap(), &context).await.unwrap();
        }
        assert_eq!((scripted.state().topics.len(), server.notes("Recreated").len()), (1, warnings));
    }
}
