//! Tests of the reconcilers against an API server and brokers in memory: the number of requests,
//! the result if the operator ends after any change, and the effect of stale reads.

mod access;
mod api;
mod archive;
mod brokers;
mod certificates;
mod claims;
mod customization;
mod disruption;
mod events;
mod exchanges;
mod hibernation;
mod namespaces;
mod order;
mod outages;
mod ports;
mod queue_policies;
mod refusals;
mod repairs;
mod restores;
mod retirement;
mod sample;
mod security;
mod starts;
mod statuses;
mod tokens;
mod upgrades;
mod world;

use api::Server;
use brokers::Scripted;
use http::Method;
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::Api;
use kube::runtime::events::Reporter;
use kube::runtime::reflector;
use kube::runtime::watcher::Event;
use sample::sample;
use serde_json::{Value, json};
use std::sync::{Arc, OnceLock};
use weir_crds::{Exchange, QueuePolicy, StreamCluster, Subscription, Topic};
use weir_operator::brokers::Brokers;
use weir_operator::cluster;
use weir_operator::context::{Context, Settings};
use weir_operator::declared::{self, Declared};
use weir_operator::events::Recorder;
use world::{CLUSTER, World, cluster_object, condition};

const TOPIC: &str = "/apis/weir.dev/v1alpha1/namespaces/shop/topics/orders";
const SUBSCRIPTION: &str = "/apis/weir.dev/v1alpha1/namespaces/shop/subscriptions/mail";
/// Address under which the operator caches the snapshot of the cluster.
const ADDRESS: &str = "default-admin.shop.svc.cluster.local:7422";

fn context(server: &Server, brokers: Brokers) -> Arc<Context> {
    let client = server.client();
    let reporter = Reporter { controller: "test".into(), instance: None };
    Arc::new(Context {
        client: client.clone(),
        brokers,
        turns: weir_operator::turns::Turns::new(std::time::Duration::ZERO),
        namespaces: Default::default(),
        clusters: OnceLock::new(),
        secrets: Default::default(),
        signing_keys: weir_operator::signing_keys::SigningKeys::new("/nowhere".into()),
        verifiers: Default::default(),
        account: "weir:weir-operator".into(),
        copied: Default::default(),
        recorder: Recorder::new(client, reporter),
        settings: Settings {
            image: "weir:test".into(),
            image_pull_policy: "IfNotPresent".into(),
            domain: "cluster.local".into(),
            namespace: "weir".into(),
            arbitrary_user: false,
            is_autopilot: false,
        },
    })
}

/// Starts one scripted broker, and returns a context in which its cluster is ready.
async fn with_ready_cluster(server: &Server) -> (Scripted, Arc<Context>) {
    let (scripted, brokers) = Scripted::lonely(server).await;
    let context = context(server, brokers);
    cache_cluster(&context, true);
    (scripted, context)
}

/// Reconciles the cluster once while no broker responds.
async fn reconcile_cluster(server: &Server) -> bool {
    let object: StreamCluster = serde_json::from_value(server.get(CLUSTER).unwrap()).unwrap();
    cluster::reconcile(Arc::new(object), context(server, Brokers::at("127.0.0.1:1"))).await.is_ok()
}

#[tokio::test]
async fn a_reconciliation_of_a_settled_cluster_changes_nothing_and_makes_few_requests() {
    let server = Server::with(&[(CLUSTER, cluster_object())]);
    for _ in 0..3 {
        reconcile_cluster(&server).await;
    }
    let before = server.objects();
    server.take_requests();
    reconcile_cluster(&server).await;
    assert_eq!(server.objects(), before);
    let requests = server.take_requests();
    assert!(requests.len() <= 23, "{requests:?}");
    assert!(
        requests.iter().all(|(_, path)| !path.ends_with("/status")),
        "an unchanged status is not written"
    );
}

#[tokio::test]
async fn a_paused_cluster_is_not_changed() {
    let server = Server::with(&[(CLUSTER, cluster_object())]);
    server.change_spec(CLUSTER, "paused", json!(true));
    server.change_spec(CLUSTER, "brokers", json!(5));
    assert!(reconcile_cluster(&server).await);
    let writes =
        || Vec::from_iter(server.take_requests().into_iter().filter(|r| r.0 != Method::GET));
    assert_eq!(writes(), [(Method::PATCH, format!("{CLUSTER}/status"))]);
    // clients that wait for the observed generation must not wait until the end of the pause
    let object = server.get(CLUSTER).unwrap();
    assert_eq!(object["status"]["observedGeneration"], object["metadata"]["generation"]);
    assert!(reconcile_cluster(&server).await);
    assert_eq!(writes(), [], "it is written once");
}

#[tokio::test]
async fn a_disabled_network_policy_is_deleted_unless_it_has_another_owner() {
    const POLICY: &str =
        "/apis/networking.k8s.io/v1/namespaces/shop/networkpolicies/default-broker";
    let server = Server::with(&[(CLUSTER, cluster_object())]);
    reconcile_cluster(&server).await;
    assert!(server.get(POLICY).is_some());
    server.change_spec(CLUSTER, "networkPolicy", json!({"enabled": false}));
    reconcile_cluster(&server).await;
    assert!(server.get(POLICY).is_none());
    let own = json!({"metadata": {"name": "default-broker", "namespace": "shop", "uid": "mine",
        "resourceVersion": "7"}});
    server.change(|objects| objects.insert(POLICY.to_owned(), own.clone()));
    reconcile_cluster(&server).await;
    assert_eq!(server.get(POLICY), Some(own), "it has another owner");
}

#[tokio::test]
async fn the_stateful_set_has_all_pods_before_the_cluster_is_formed() {
    let server = Server::with(&[(CLUSTER, cluster_object())]);
    reconcile_cluster(&server).await;
    let sets: Api<StatefulSet> = Api::namespaced(server.client(), "shop");
    let set = sets.get("default-broker").await.unwrap();
    assert_eq!(set.spec.unwrap().replicas, Some(3));
}

/// A cluster is created, scaled up, and scaled down with another image. The result is the same
/// after an end of the operator at any change. [`World::turn`] checks that no pod is removed too
/// early.
#[tokio::test]
async fn an_operator_that_ends_after_any_change_reaches_the_same_state_when_it_restarts() {
    let whole = World::new().await;
    whole.scale_and_roll(&mut |_| 0).await;
    let (wanted, changes) = (whole.outcome(), whole.server.changes());
    assert!(wanted.0.len() >= 9 + 3, "{:?}", wanted.0.keys());
    assert!(changes > 30, "only {changes} changes were made");
    for at in sample(1..=changes) {
        let world = World::new().await;
        world.server.end_at(at);
        world.scale_and_roll(&mut |_| 0).await;
        let is = world.outcome();
        assert_eq!(is.1, wanted.1, "the brokers after an end at change {at}");
        for (path, object) in &wanted.0 {
            assert_eq!(is.0.get(path), Some(object), "{path} after an end at change {at}");
        }
        assert_eq!(is.0.len(), wanted.0.len(), "after an end at change {at}");
    }
}

#[tokio::test]
async fn a_scale_down_stops_at_a_broker_that_a_topic_needs_and_reports_the_reason() {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    world.server.change_spec(CLUSTER, "brokers", json!(5));
    world.until_settled(5, &mut |_| 0).await;
    let idle = world.reconcile(0).await.unwrap();
    let highest = world.brokers.state().brokers.last().unwrap().id;
    world.brokers.state().topics.get_mut("shop/orders").unwrap().partitions[0].replicas[2] =
        highest;
    world.server.change_spec(CLUSTER, "brokers", json!(1));
    let mut refused_while_draining = false;
    for _ in 0..60 {
        world.turn();
        let _ = world.reconcile(0).await;
        let cluster = world.server.get(CLUSTER).unwrap();
        let progressing = condition(&cluster, "Progressing");
        let has_cause = progressing["message"].as_str().unwrap().contains("3 replicas");
        refused_while_draining |=
            progressing["reason"] == "Draining" && progressing["status"] == "True" && has_cause;
    }
    assert!(refused_while_draining, "the refusal is reported while the other two are drained");
    let (_, names) = world.outcome();
    assert_eq!(
        names,
        ["default-broker-0", "default-broker-1", "default-broker-2"],
        "the topic has three replicas"
    );
    let cluster = world.server.get(CLUSTER).unwrap();
    let progressing = condition(&cluster, "Progressing");
    assert_eq!(
        (&progressing["status"], &progressing["reason"]),
        (&json!("False"), &json!("DrainRefused"))
    );
    let message = progressing["message"].as_str().unwrap();
    let remedy = "spec.brokers of the StreamCluster is 1, but at least 3 are needed: ";
    assert!(message.starts_with(remedy) && message.contains("3 replicas"), "{message}");
    assert_eq!(world.server.notes("DrainRefused"), [message], "one event");
    assert_eq!(condition(&cluster, "Ready")["status"], "True");
    assert_eq!(cluster["status"]["observedGeneration"], cluster["metadata"]["generation"]);
    assert_eq!(world.reconcile(0).await, Ok(idle), "no change is in progress");
    world.server.change_spec(CLUSTER, "brokers", json!(3));
    world.until_settled(3, &mut |_| 0).await;
}

/// Only a drain that is refused because a topic needs the broker is no error.
#[tokio::test]
async fn a_drain_that_is_refused_for_another_reason_fails_the_reconciliation() {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    world.server.change_spec(CLUSTER, "brokers", json!(2));
    world.brokers.state().refuses_drains = Some("PHASE");
    for _ in 0..3 {
        world.turn();
        let error = world.reconcile(0).await.unwrap_err();
        assert!(error.contains("draining a broker") && error.contains("no drain"), "{error}");
    }
    let cluster = world.server.get(CLUSTER).unwrap();
    let progressing = condition(&cluster, "Progressing");
    assert_eq!(progressing["reason"], "Refused", "the status is written nevertheless");
    assert_eq!(progressing["message"], "draining a broker: no drain");
    assert_eq!(cluster["status"]["observedGeneration"], cluster["metadata"]["generation"]);
    assert_eq!(world.server.notes("DrainRefused").len(), 0);
    world.brokers.state().refuses_drains = Some("TOO_FEW_BROKERS");
    world.reconcile(0).await.unwrap();
    let cluster = world.server.get(CLUSTER).unwrap();
    assert_eq!(condition(&cluster, "Progressing")["reason"], "DrainRefused");
}

/// Reads that are up to five reconciliations old may delay changes, but must not do harm.
#[tokio::test]
async fn stale_reads_never_remove_a_pod_that_is_needed() {
    let whole = World::new().await;
    whole.scale_and_roll(&mut |_| 0).await;
    let wanted = whole.outcome();
    for seed in sample(0..30_u64) {
        let world = World::new().await;
        let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
        let mut behind = |turn: usize| {
            if turn > 60 {
                return 0; // in the end all reads are current
            }
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            (state % 6) as usize
        };
        world.scale_and_roll(&mut behind).await;
        let is = world.outcome();
        assert_eq!(is.1, wanted.1, "the brokers, seed {seed}");
        // after a stale read of the StatefulSet, a claim that no broker has used may remain
        let is_compared =
            |path: &&String| !path.starts_with(world::CLAIM) || wanted.0.contains_key(*path);
        assert_eq!(
            is.0.keys().filter(is_compared).collect::<Vec<_>>(),
            wanted.0.keys().collect::<Vec<_>>(),
            "seed {seed}"
        );
    }
}

fn ready_cluster() -> StreamCluster {
    let mut object = cluster_object();
    object["status"] = json!({"conditions": [{"type": "Ready", "status": "True",
        "reason": "Serving", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z"}], "members": []});
    serde_json::from_value(object).unwrap()
}

fn topic_object(policy: &str) -> Value {
    json!({"apiVersion": "weir.dev/v1alpha1", "kind": "Topic",
        "metadata": {"name": "orders", "namespace": "shop", "uid": "t-uid", "generation": 1,
            "resourceVersion": "1"},
        "spec": {"partitions": 1, "replicas": 1, "deletionPolicy": policy}})
}

fn subscription_object() -> Value {
    json!({"apiVersion": "weir.dev/v1alpha1", "kind": "Subscription",
        "metadata": {"name": "mail", "namespace": "shop", "uid": "s-uid", "generation": 1,
            "resourceVersion": "1"},
        "spec": {"topic": "orders"}})
}

pub(crate) async fn reconcile(object: Value, context: &Arc<Context>) -> Result<(), String> {
    async fn once<K: Declared>(object: Value, context: &Arc<Context>) -> Result<(), String> {
        let object: K = serde_json::from_value(object).unwrap();
        let done = declared::reconcile(Arc::new(object), context.clone()).await;
        done.map(drop).map_err(|e| e.to_string())
    }
    match object["kind"].as_str() {
        Some("Topic") => once::<Topic>(object, context).await,
        Some("QueuePolicy") => once::<QueuePolicy>(object, context).await,
        Some("Exchange") => once::<Exchange>(object, context).await,
        _ => once::<Subscription>(object, context).await,
    }
}

async fn reconcile_topic(server: &Server, context: &Arc<Context>) -> Result<(), String> {
    reconcile(server.get(TOPIC).unwrap(), context).await
}

fn delete(server: &Server, path: &str) {
    server.change(|objects| {
        objects.get_mut(path).unwrap()["metadata"]["deletionTimestamp"] =
            json!("2026-01-01T00:00:00Z");
    });
}

fn cache_cluster(context: &Context, known: bool) {
    let mut writer = reflector::store::Writer::<StreamCluster>::default();
    let _ = context.clusters.set(writer.as_reader());
    writer.apply_watcher_event(&Event::Init);
    if known {
        writer.apply_watcher_event(&Event::InitApply(ready_cluster()));
    }
    writer.apply_watcher_event(&Event::InitDone);
}

#[tokio::test]
async fn a_topic_is_applied_once_and_its_change_costs_a_constant_number_of_requests() {
    let server = Server::with(&[(TOPIC, topic_object("Retain"))]);
    let (scripted, context) = with_ready_cluster(&server).await;
    for _ in 0..3 {
        reconcile_topic(&server, &context).await.unwrap();
    }
    assert_eq!(scripted.state().applied.len(), 1, "an unchanged topic is not applied again");
    let once = [(Method::GET, TOPIC.to_owned()), (Method::PATCH, format!("{TOPIC}/status"))];
    assert_eq!(server.take_requests(), once);
    let ready = server.get(TOPIC).unwrap()["status"]["conditions"][0].clone();
    assert_eq!((&ready["type"], &ready["status"]), (&json!("Ready"), &json!("True")));
    server.change_spec(TOPIC, "partitions", json!(2));
    reconcile_topic(&server, &context).await.unwrap();
    assert_eq!(scripted.state().applied.len(), 2);
    assert_eq!(
        server.take_requests(),
        once,
        "a change needs the same requests, regardless of the number of topics"
    );
}

/// Clients of the Admin service can change what a resource declares, also its defaults.
#[tokio::test]
async fn a_change_that_was_made_in_the_brokers_is_reverted_once() {
    let paths = [TOPIC, SUBSCRIPTION];
    let server =
        Server::with(&[(TOPIC, topic_object("Retain")), (SUBSCRIPTION, subscription_object())]);
    let (scripted, context) = with_ready_cluster(&server).await;
    for path in paths.iter().cycle().take(6) {
        reconcile(server.get(path).unwrap(), &context).await.unwrap();
    }
    let declared = scripted.state().specs();
    {
        let mut state = scripted.state();
        let topic = state.topics.get_mut("shop/orders").unwrap();
        topic.spec.as_mut().unwrap().retention_ms = Some(1_000);
        let subscription = state.subscriptions.get_mut("shop/mail").unwrap();
        subscription.spec.as_mut().unwrap().ack_deadline_ms = Some(1);
    }
    context.brokers.forget(ADDRESS);
    let before = server.changes();
    for turn in 0..2 {
        for path in paths {
            reconcile(server.get(path).unwrap(), &context).await.unwrap();
        }
        assert_eq!(scripted.state().specs(), declared);
        assert_eq!(server.changes(), before + 2, "turn {turn}: each was applied once");
    }
}

#[tokio::test]
async fn a_resource_disappears_only_after_the_brokers_have_deleted_its_data() {
    let (topic, mail) = ((TOPIC, topic_object("Delete")), (SUBSCRIPTION, subscription_object()));
    let mut end_at = None;
    loop {
        let server = Server::with(&[topic.clone(), mail.clone()]);
        let (scripted, context) = with_ready_cluster(&server).await;
        end_at.inspect(|at| server.end_at(*at));
        for turn in 0..12 {
            for path in [TOPIC, SUBSCRIPTION] {
                if let Some(object) = server.get(path) {
                    let _ = reconcile(object, &context).await;
                    server.begin_again();
                }
            }
            let state = scripted.state();
            if server.get(TOPIC).is_none() {
                assert!(
                    state.topics.is_empty(),
                    "the brokers keep a topic without a resource: end {end_at:?}"
                );
            }
            if server.get(SUBSCRIPTION).is_none() {
                assert!(state.subscriptions.is_empty(), "end {end_at:?}");
            }
            drop(state);
            if turn == 5 {
                let state = scripted.state();
                assert_eq!(
                    (state.topics.len(), state.subscriptions.len()),
                    (1, 1),
                    "end {end_at:?}"
                );
                delete(&server, TOPIC);
                delete(&server, SUBSCRIPTION);
            }
        }
        assert!(
            server.get(TOPIC).is_none() && server.get(SUBSCRIPTION).is_none(),
            "a deleted resource remains: end {end_at:?}"
        );
        let state = scripted.state();
        let first = &state.deleted[0];
        assert_eq!(
            (first.name.as_str(), first.owner_uid.as_str(), first.release),
            ("shop/orders", "t-uid", false)
        );
        let next = end_at.unwrap_or(0) + 1;
        if next > server.changes() {
            assert!(next > 9, "only {next} changes were tried");
            break;
        }
        end_at = Some(next);
    }
}

#[tokio::test]
async fn a_stale_read_does_not_create_a_deleted_resource_again() {
    let server =
        Server::with(&[(TOPIC, topic_object("Delete")), (SUBSCRIPTION, subscription_object())]);
    let (scripted, context) = with_ready_cluster(&server).await;
    let paths = [TOPIC, SUBSCRIPTION];
    for path in paths.iter().cycle().take(6) {
        reconcile(server.get(path).unwrap(), &context).await.unwrap();
    }
    let before: Vec<Value> = paths.iter().map(|p| server.get(p).unwrap()).collect();
    for path in paths {
        delete(&server, path);
        reconcile(server.get(path).unwrap(), &context).await.unwrap();
        assert!(server.get(path).is_none());
    }
    // the operator has just started, and its cache still holds the deleted resources
    for object in before {
        let _ = reconcile(object, &context).await;
    }
    let state = scripted.state();
    assert_eq!(
        (state.topics.len(), state.subscriptions.len()),
        (0, 0),
        "nothing would delete them again"
    );
}

#[tokio::test]
async fn a_stale_read_does_not_revert_a_change() {
    let server = Server::with(&[(TOPIC, topic_object("Retain"))]);
    let (scripted, context) = with_ready_cluster(&server).await;
    reconcile_topic(&server, &context).await.unwrap();
    let before = server.get(TOPIC).unwrap();
    server.change_spec(TOPIC, "partitions", json!(4));
    reconcile_topic(&server, &context).await.unwrap();
    reconcile(before, &context).await.unwrap();
    let partitions: Vec<_> =
        scripted.state().applied.iter().filter_map(|a| Some(a.spec?.partitions)).collect();
    assert_eq!(partitions, [1, 4]);
}

#[tokio::test]
async fn a_topic_can_be_deleted_after_its_cluster() {
    let mut object = topic_object("Delete");
    object["metadata"]["finalizers"] = json!([Topic::FINALIZER]);
    let server = Server::with(&[(TOPIC, object)]);
    delete(&server, TOPIC);
    let (scripted, brokers) = Scripted::lonely(&server).await;
    let context = context(&server, brokers);
    cache_cluster(&context, false);
    reconcile_topic(&server, &context).await.unwrap();
    assert!(server.get(TOPIC).is_none());
    assert_eq!(scripted.state().deleted.len(), 0);
}

#[tokio::test]
async fn the_deletion_of_a_topic_is_blocked_while_its_cluster_does_not_respond() {
    let mut object = topic_object("Delete");
    object["metadata"]["finalizers"] = json!([Topic::FINALIZER]);
    let server = Server::with(&[(TOPIC, object)]);
    delete(&server, TOPIC);
    let context = context(&server, Brokers::at("127.0.0.1:1"));
    context.brokers.set_member(ADDRESS, None);
    cache_cluster(&context, true);
    assert!(reconcile_topic(&server, &context).await.is_err());
    let object = server.get(TOPIC).unwrap();
    assert_eq!(object["metadata"]["finalizers"], json!([Topic::FINALIZER]));
    let condition = &object["status"]["conditions"][0];
    assert_eq!(
        (&condition["type"], &condition["reason"]),
        (&json!("Ready"), &json!("DeletionWaits"))
    );
    assert!(
        condition["message"].as_str().unwrap().contains("weir.dev/force-delete"),
        "{condition}"
    );
    // the annotation forces the deletion
    let force = json!({"weir.dev/force-delete": ""});
    server.change(|objects| objects.get_mut(TOPIC).unwrap()["metadata"]["annotations"] = force);
    reconcile_topic(&server, &context).await.unwrap();
    assert!(server.get(TOPIC).is_none());
}
