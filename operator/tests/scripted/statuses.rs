//! Tests of statuses: how often they are written, and how they are shared with other controllers.

use crate::api::Server;
use crate::brokers::Scripted;
use crate::world::{CLUSTER, World, cluster_object, condition};
use crate::{
    ADDRESS, SUBSCRIPTION, TOPIC, cache_cluster, context, delete, reconcile, reconcile_cluster,
    subscription_object, topic_object, with_ready_cluster,
};
use http::Method;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use std::sync::Arc;
use weir_crds::{Subscription, Topic};
use weir_operator::brokers::Brokers;
use weir_operator::cluster::plan::STUCK_AFTER_SECONDS;
use weir_operator::context::Context;
use weir_operator::declared::Declared as _;

fn writes(server: &Server) -> usize {
    server
        .take_requests()
        .iter()
        .filter(|(method, path)| *method == Method::PATCH && path.ends_with("/status"))
        .count()
}

async fn reconcile_both(server: &Server, context: &Arc<Context>) {
    for path in [TOPIC, SUBSCRIPTION] {
        reconcile(server.get(path).unwrap(), context).await.unwrap();
    }
}

/// Creates a topic and a subscription whose statuses are up to date.
async fn settled() -> (Server, Scripted, Arc<Context>) {
    let server =
        Server::with(&[(TOPIC, topic_object("Retain")), (SUBSCRIPTION, subscription_object())]);
    let (scripted, context) = with_ready_cluster(&server).await;
    for _ in 0..4 {
        reconcile_both(&server, &context).await;
    }
    server.take_requests();
    (server, scripted, context)
}

fn measured_earlier(server: &Server) {
    server.change(|objects| {
        for path in [TOPIC, SUBSCRIPTION] {
            objects.get_mut(path).unwrap()["status"]["measuredAt"] = json!("2026-01-01T00:00:00Z");
        }
    });
}

#[tokio::test]
async fn push_headers_come_from_a_labelled_secret_and_a_refused_endpoint_is_not_ready() {
    let push = json!({"endpoint": "http://mail.shop.svc", "headersSecretRef": {"name": "mail"}});
    for (label, name, refusal, reason) in [
        ("true", "Authorization", "", "Serving"),
        ("true", "Authorization", "not allowed", "PushRefused"),
        ("false", "Authorization", "", "SecretNotLabelled"),
        ("true", "Host", "", "Invalid"),
    ] {
        let (server, scripted, context) = settled().await;
        let secret = json!({"metadata": {"name": "mail", "namespace": "shop",
            "labels": {"weir.dev/credentials": label}},
            "data": {name: k8s_openapi::ByteString("s3cret\n".into())}});
        server.change(|all| all.insert("/api/v1/namespaces/shop/secrets/mail".into(), secret));
        server.change_spec(SUBSCRIPTION, "push", push.clone());
        scripted.state().push_refusal = refusal.into();
        reconcile_both(&server, &context).await;
        let resource = server.get(SUBSCRIPTION).unwrap();
        assert_eq!(condition(&resource, "Ready")["reason"], reason);
        assert!(!resource.to_string().contains("s3cret"));
        let spec = scripted.state().subscriptions.values().next().unwrap().spec.clone().unwrap();
        let value = spec.push.map(|push| push.headers[0].value.clone());
        let is_applied = matches!(reason, "Serving" | "PushRefused");
        assert_eq!(value.as_deref(), is_applied.then_some("s3cret"));
    }
}

#[tokio::test]
async fn only_a_subscription_that_adopts_a_group_shows_members() {
    let (server, _scripted, context) = settled().await;
    let members = || server.get(SUBSCRIPTION).unwrap()["status"]["members"].clone();
    assert_eq!(members(), Value::Null);
    server.change_spec(SUBSCRIPTION, "mode", json!("group"));
    reconcile_both(&server, &context).await;
    assert_eq!(members(), 0);
}

#[tokio::test]
async fn figures_that_change_with_the_traffic_are_written_every_five_minutes_or_with_a_condition() {
    let (server, scripted, context) = settled().await;
    let status = |path: &str| server.get(path).unwrap()["status"].clone();
    for traffic in 1..20 {
        scripted.state().traffic = traffic * 1_000_000;
        scripted.state().is_behind = traffic % 2 == 0;
        context.brokers.forget(ADDRESS);
        reconcile_both(&server, &context).await;
    }
    assert_eq!(writes(&server), 0, "{} {}", status(TOPIC), status(SUBSCRIPTION));
    measured_earlier(&server);
    reconcile_both(&server, &context).await;
    assert_eq!(writes(&server), 2, "the figures were old");
    assert_eq!(
        (&status(TOPIC)["size"], &status(SUBSCRIPTION)["backlog"]),
        (&json!("18Mi"), &json!(19_000_000))
    );
    reconcile_both(&server, &context).await;
    assert_eq!(writes(&server), 0);
    // a condition changes, so the figures are written with it
    scripted.state().traffic = 1 << 30;
    scripted.state().alive.clear();
    scripted.state().alive.insert("another".into());
    context.brokers.forget(ADDRESS);
    reconcile_both(&server, &context).await;
    assert_eq!(status(TOPIC)["size"], json!("1.0Gi"));
}

#[tokio::test]
async fn conditions_of_other_controllers_cause_no_writes_and_are_kept() {
    let (server, _scripted, context) = settled().await;
    let foreign = json!({"type": "Audited", "status": "True", "reason": "Weekly", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z"});
    server.change(|objects| {
        for path in [TOPIC, SUBSCRIPTION] {
            let conditions = &mut objects.get_mut(path).unwrap()["status"]["conditions"];
            conditions.as_array_mut().unwrap().push(foreign.clone());
        }
    });
    reconcile_both(&server, &context).await;
    assert_eq!(writes(&server), 0);
    let kinds = |path: &str| {
        let list: Vec<Value> =
            server.get(path).unwrap()["status"]["conditions"].as_array().unwrap().clone();
        list.iter().map(|c| c["type"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert!(
        kinds(TOPIC).contains(&"Audited".to_owned())
            && kinds(SUBSCRIPTION).contains(&"Audited".to_owned())
    );
}

#[tokio::test]
async fn only_conditions_of_health_change_while_the_brokers_cannot_be_observed() {
    let server = Server::with(&[(CLUSTER, cluster_object()), (TOPIC, topic_object("Retain"))]);
    let holds = |kind: &str, reason: &str| {
        json!({"type": kind, "status": "True", "reason": reason, "message": "known",
            "lastTransitionTime":
            "2026-01-01T00:00:00Z", "observedGeneration": 1})
    };
    let all = json!([
        holds("Ready", "Serving"),
        holds("Degraded", "UnderReplicated"),
        holds("VolumesRolledBack", "OlderThanKnown")
    ]);
    server
        .change(|objects| objects.get_mut(CLUSTER).unwrap()["status"] = json!({"conditions": all}));
    server.change_spec(CLUSTER, "paused", json!(true));
    reconcile_cluster(&server).await;
    let conditions = |path: &str| {
        let list = server.get(path).unwrap()["status"]["conditions"].as_array().unwrap().clone();
        let brief = |c: &Value| {
            ["type", "status", "reason"]
                .map(|field| c[field].as_str().unwrap().to_owned())
                .join(" ")
        };
        list.iter().map(brief).collect::<Vec<_>>()
    };
    let paused = ["Ready Unknown Paused", "Degraded Unknown Paused", "Progressing False Paused"];
    assert_eq!(
        conditions(CLUSTER),
        [&paused[..], &["VolumesRolledBack True OlderThanKnown", "Unhealthy Unknown NotObserved"]]
            .concat()
    );
    // a topic whose cluster does not respond
    let known = json!([holds("Ready", "Serving"), holds("Degraded", "UnderReplicated")]);
    server
        .change(|objects| objects.get_mut(TOPIC).unwrap()["status"] = json!({"conditions": known}));
    let context = context(&server, Brokers::at("127.0.0.1:1"));
    cache_cluster(&context, true);
    reconcile(server.get(TOPIC).unwrap(), &context).await.unwrap();
    assert_eq!(
        conditions(TOPIC),
        ["Ready False ClusterUnreachable", "Degraded True UnderReplicated"]
    );
}

#[tokio::test]
async fn a_subscription_reports_a_missing_dead_letter_topic_until_it_exists() {
    let mut object = subscription_object();
    object["spec"]["deadLetter"] = json!({"maxDeliveries": 3, "topic": "dead"});
    let server = Server::with(&[(TOPIC, topic_object("Retain")), (SUBSCRIPTION, object)]);
    let (scripted, context) = with_ready_cluster(&server).await;
    for _ in 0..3 {
        reconcile_both(&server, &context).await;
    }
    let missing = || {
        let status = server.get(SUBSCRIPTION).unwrap()["status"].clone();
        let conditions = status["conditions"].as_array().unwrap().clone();
        conditions.into_iter().find(|c| c["type"] == "DeadLetterTopicMissing")
    };
    let found = missing().unwrap();
    assert_eq!((&found["status"], &found["reason"]), (&json!("True"), &json!("TopicNotFound")));
    assert!(found["message"].as_str().unwrap().contains("shop/dead"), "{found}");
    let dead = weir_proto::v1::Topic { name: "shop/dead".into(), ..Default::default() };
    scripted.state().topics.insert("shop/dead".into(), dead);
    context.brokers.forget(ADDRESS);
    reconcile_both(&server, &context).await;
    assert_eq!(missing(), None);
}

#[tokio::test]
async fn an_expired_subscription_is_created_again_only_after_its_spec_has_changed() {
    let mut object = subscription_object();
    object["spec"]["expireAfter"] = json!("1h");
    let server = Server::with(&[(TOPIC, topic_object("Retain")), (SUBSCRIPTION, object)]);
    let (scripted, context) = with_ready_cluster(&server).await;
    let true_conditions = async |generation: u64| {
        server.change(|all| {
            all.get_mut(SUBSCRIPTION).unwrap()["metadata"]["generation"] = json!(generation)
        });
        for _ in 0..3 {
            context.brokers.forget(ADDRESS);
            reconcile_both(&server, &context).await;
        }
        let object = server.get(SUBSCRIPTION).unwrap();
        let all = object["status"]["conditions"].as_array().unwrap().iter();
        all.filter(|c| c["status"] == "True").map(|c| c["type"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(true_conditions(7).await, ["Ready"]);
    assert_eq!(true_conditions(8).await, ["Ready"], "a change that does not concern the brokers");
    scripted.state().subscriptions.values_mut().for_each(|s| s.used_ms = Some(1));
    assert_eq!(true_conditions(8).await, ["Ready", "Expiring"]);
    let (_, deleted) = scripted.state().subscriptions.pop_first().unwrap();
    scripted.state().expired = Some(deleted.generation);
    assert_eq!(true_conditions(8).await, ["Expired"]);
    assert_eq!(true_conditions(9).await, ["Ready"]);
}

#[tokio::test]
async fn traffic_alone_does_not_change_the_status_of_a_cluster() {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    world.reconcile(0).await.unwrap();
    world.server.take_requests();
    for traffic in 1..10 {
        world.brokers.state().traffic = traffic * 1_000_000;
        world.brokers.state().is_behind = traffic % 2 == 0;
        world.reconcile(0).await.unwrap();
    }
    assert_eq!(writes(&world.server), 0);
}

#[tokio::test]
async fn a_broker_that_does_not_become_ready_causes_one_event_that_names_its_pod() {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    let since = Timestamp::now().as_second() - STUCK_AFTER_SECONDS - 1;
    let since = Timestamp::from_second(since).unwrap().to_string();
    world.server.change(|objects| {
        let pod = objects.get_mut("/api/v1/namespaces/shop/pods/default-broker-1").unwrap();
        let ready = &mut pod["status"]["conditions"][0];
        (ready["status"], ready["lastTransitionTime"]) = (json!("False"), json!(since));
    });
    for _ in 0..3 {
        world.reconcile(0).await.unwrap();
    }
    let cluster = world.server.get(CLUSTER).unwrap();
    for kind in ["Progressing", "Degraded"] {
        assert_eq!(condition(&cluster, kind)["reason"], "RollStuck", "{kind}");
    }
    let events = world.server.notes("RollStuck");
    assert!(events.len() == 1 && events[0].contains("default-broker-1"), "{events:?}");
}

/// Deleting a resource raises its generation.
#[tokio::test]
async fn a_blocked_deletion_updates_the_observed_generation() {
    let mut objects = [
        (TOPIC, topic_object("Delete"), Topic::FINALIZER),
        (SUBSCRIPTION, subscription_object(), Subscription::FINALIZER),
    ];
    for (path, object, finalizer) in &mut objects {
        object["metadata"]["finalizers"] = json!([finalizer]);
        object["metadata"]["generation"] = json!(2);
        object["status"] = json!({"observedGeneration": 1, "conditions": []});
        let server = Server::with(&[(path, object.clone())]);
        delete(&server, path);
        let context = context(&server, Brokers::at("127.0.0.1:1"));
        cache_cluster(&context, true);
        assert!(reconcile(server.get(path).unwrap(), &context).await.is_err());
        assert_eq!(server.get(path).unwrap()["status"]["observedGeneration"], 2, "{path}");
    }
}

#[tokio::test]
async fn a_subscription_is_not_ready_while_it_lacks_a_grant() {
    let server =
        Server::with(&[(TOPIC, topic_object("Retain")), (SUBSCRIPTION, subscription_object())]);
    let (scripted, context) = with_ready_cluster(&server).await;
    for path in [TOPIC, SUBSCRIPTION, SUBSCRIPTION] {
        reconcile(server.get(path).unwrap(), &context).await.unwrap();
    }
    for (denied, wanted) in [("no grant", ["False", "AccessDenied"]), ("", ["True", "Serving"])] {
        scripted.state().subscriptions.get_mut("shop/mail").unwrap().access_denied = denied.into();
        context.brokers.forget(ADDRESS);
        reconcile(server.get(SUBSCRIPTION).unwrap(), &context).await.unwrap();
        let ready = &server.get(SUBSCRIPTION).unwrap()["status"]["conditions"][0];
        assert_eq!([&ready["status"], &ready["reason"]], wanted);
    }
}

#[tokio::test]
async fn the_status_of_a_paused_subscription_is_written_once() {
    let mut object = subscription_object();
    object["spec"]["paused"] = json!(true);
    let server = Server::with(&[(TOPIC, topic_object("Retain")), (SUBSCRIPTION, object)]);
    let (scripted, context) = with_ready_cluster(&server).await;
    scripted.state().feature_level = weir_proto::levels::PAUSE;
    for _ in 0..3 {
        reconcile_both(&server, &context).await;
    }
    assert_eq!(crate::outages::state(&server, SUBSCRIPTION, "Paused"), "True Paused");

    server.take_requests();
    reconcile_both(&server, &context).await;
    assert_eq!(server.take_requests(), []);
}

#[tokio::test]
async fn resources_without_a_memory_limit_cause_a_warning() {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    assert_eq!(world.server.notes("NoMemoryLimit").len(), 0);

    world.server.change_spec(CLUSTER, "resources", json!({"requests": {"cpu": "1"}}));
    for _ in 0..3 {
        world.turn();
        world.reconcile(0).await.unwrap();
    }
    world.until_settled(3, &mut |_| 0).await;
    let state = crate::outages::state(&world.server, CLUSTER, "MemoryUnlimited");
    assert_eq!((&*state, world.server.notes("NoMemoryLimit").len()), ("True NoMemoryLimit", 1));
}
