//! Failures that concern a part of a cluster, and must not stop the rest.

use crate::api::Server;
use crate::brokers::Scripted;
use crate::world::{CLUSTER, PODS, SET, World, condition};
use crate::{
    ADDRESS, SUBSCRIPTION, TOPIC, context, delete, ready_cluster, reconcile, subscription_object,
    topic_object,
};
use kube::runtime::{reflector, watcher::Event};
use serde_json::{Value, json};

/// Returns status and reason of a condition.
pub(crate) fn state(server: &Server, path: &str, kind: &str) -> String {
    let object = server.get(path).unwrap();
    let text = |field| condition(&object, kind)[field].as_str().unwrap_or_default().to_owned();
    format!("{} {}", text("status"), text("reason")).trim().to_owned()
}

#[tokio::test]
async fn a_partition_without_a_leader_concerns_only_its_topic_which_can_be_deleted() {
    let other_path = TOPIC.replace("orders", "other");
    let mut other = topic_object("Retain");
    (other["metadata"]["name"], other["metadata"]["uid"]) = (json!("other"), json!("o-uid"));
    let server = Server::with(&[
        (TOPIC, topic_object("Delete")),
        (SUBSCRIPTION, subscription_object()),
        (&other_path, other),
    ]);
    let (scripted, brokers) = Scripted::lonely(&server).await;
    let context = context(&server, brokers);
    let settle = async |path: &str| {
        for _ in 0..2 {
            context.brokers.forget(ADDRESS);
            if let Some(object) = server.get(path) {
                reconcile(object, &context).await.unwrap();
            }
        }
    };

    let mut cluster = ready_cluster();
    let ready = &mut cluster.status.as_mut().unwrap().conditions[0];
    (ready.status, ready.reason) = ("False".into(), "Leaderless".into());
    let (store, mut writer) = reflector::store();
    let _ = context.clusters.set(store);
    writer.apply_watcher_event(&Event::InitDone);
    writer.apply_watcher_event(&Event::Apply(cluster));
    settle(TOPIC).await;
    settle(SUBSCRIPTION).await;
    let full = json!({"type": "BacklogFull", "status": "True", "reason": "BacklogFull",
        "message": "", "lastTransitionTime": "2020-01-01T00:00:00Z"});
    server.change(|objects| {
        let conditions = &mut objects.get_mut(SUBSCRIPTION).unwrap()["status"]["conditions"];
        conditions.as_array_mut().unwrap().push(full);
    });
    scripted.state().topics.get_mut("shop/orders").unwrap().partitions[0].leader = 0;

    for path in [TOPIC, SUBSCRIPTION, &other_path] {
        settle(path).await;
    }
    assert_eq!(state(&server, &other_path, "Ready"), "True Serving");
    assert_eq!(state(&server, TOPIC, "Ready"), "False Leaderless");
    assert_eq!(state(&server, SUBSCRIPTION, "Ready"), "False Leaderless");
    assert_eq!(server.get(SUBSCRIPTION).unwrap()["status"]["backlog"], Value::Null);
    assert_eq!(state(&server, SUBSCRIPTION, "BacklogFull"), "True BacklogFull");

    delete(&server, TOPIC);
    settle(TOPIC).await;
    assert_eq!(server.get(TOPIC), None);
    assert_eq!(Vec::from_iter(scripted.state().topics.keys()), ["shop/other"]);
}

#[tokio::test]
async fn the_operator_finds_the_members_of_a_cluster_without_a_ready_pod() {
    let mut world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    world.server.change_spec(CLUSTER, "brokers", json!(5));
    world.until_settled(5, &mut |_| 0).await;

    // Only the brokers know that they are five.
    (world.ready_after, world.may_be_stopped) = (usize::MAX, true);
    world.brokers.state().is_service_empty = true;
    world.server.change_spec(CLUSTER, "brokers", json!(3));
    world.server.change_spec(SET, "replicas", json!(3));
    world.server.change(|objects| {
        objects.retain(|path, _| !path.starts_with(PODS));
        objects.get_mut(CLUSTER).unwrap()["status"] = json!({});
    });
    for _ in 0..=crate::world::IN_SYNC_AFTER {
        world.turn();
    }

    world.reconcile(0).await.unwrap();
    assert_eq!(world.server.get(SET).unwrap()["spec"]["replicas"], 5);
    assert_eq!(state(&world.server, CLUSTER, "Ready"), "False Starting");
}

#[tokio::test]
async fn a_paused_cluster_whose_brokers_have_stopped_is_not_ready() {
    let mut world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    world.server.change_spec(CLUSTER, "paused", json!(true));
    world.reconcile(0).await.unwrap();
    assert_eq!(state(&world.server, CLUSTER, "Ready"), "True Paused");

    world.may_be_stopped = true;
    world.server.change_spec(SET, "replicas", json!(0));
    world.turn();
    world.reconcile(0).await.unwrap();
    assert_eq!(state(&world.server, CLUSTER, "Ready"), "False Paused");
    assert_eq!(world.server.get(CLUSTER).unwrap()["status"]["readyBrokers"], 0);
}

#[tokio::test]
async fn a_paused_cluster_that_cannot_be_observed_names_the_request_that_failed() {
    let world = crate::repairs::settled().await;
    world.server.change_spec(CLUSTER, "paused", json!(true));
    world.server.forbid("/api/v1/namespaces/shop/pods");
    world.reconcile(0).await.unwrap_err();

    let said = crate::repairs::says(&world, "Ready");
    assert!(said.contains("pods") && !said.contains("Secrets"), "{said}");
}
