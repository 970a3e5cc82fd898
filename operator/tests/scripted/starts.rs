//! Tests of clusters that cannot start or change as their spec says: the status names the cause, and
//! a correction repairs them without touching data.

use crate::api::Server;
use crate::reconcile_cluster;
use crate::world::{CLAIM, CLUSTER, PODS, SET, World, cluster_object, condition};
use kube::runtime::reflector::store::Writer;
use kube::runtime::watcher::Event;
use serde_json::{Value, json};
use weir_crds::StreamCluster;

const SERVICES: &str = "/api/v1/namespaces/shop/services";

/// Returns reason and message of a condition; an empty text if it is absent.
fn says(server: &Server, kind: &str) -> String {
    let cluster = server.get(CLUSTER).unwrap();
    let parts = ["reason", "message"].map(|part| condition(&cluster, kind)[part].as_str());
    Vec::from_iter(parts.into_iter().flatten()).join(": ")
}

fn insert(server: &Server, path: &str, object: Value) {
    server.change(|objects| objects.insert(path.to_owned(), object));
}

fn uids(world: &World, prefix: &str) -> [Value; 3] {
    [0, 1, 2]
        .map(|at| world.server.get(&format!("{prefix}{at}")).unwrap()["metadata"]["uid"].take())
}

async fn settled() -> World {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    run(&world, 2).await;
    world
}

async fn run(world: &World, turns: usize) {
    for _ in 0..turns {
        world.turn();
        let _ = world.reconcile(0).await;
    }
}

/// Reconciles a cluster without pods, whose StatefulSet controller only observes.
async fn reconcile_without_pods(server: &Server, turns: usize) {
    for _ in 0..turns {
        server.change(|objects| {
            if let Some(set) = objects.get_mut(SET) {
                set["status"] = json!({"observedGeneration": set["metadata"]["generation"]});
            }
        });
        reconcile_cluster(server).await;
        server.begin_again();
    }
}

/// Returns a cluster with the policy `Delete`, whose claims are not bound, and whose class was corrected.
async fn with_corrected_class() -> Server {
    let server = Server::with(&[(CLUSTER, cluster_object())]);
    server.change_spec(CLUSTER, "deletionPolicy", json!("Delete"));
    reconcile_without_pods(&server, 2).await;
    for at in 0..3 {
        let mut claim = crate::world::claim(at, server.next_version());
        claim["metadata"]["finalizers"] = json!([]);
        claim["spec"] = json!({"resources": {"requests": {"storage": "10Gi"}}});
        claim["status"] = json!({"phase": "Pending"});
        insert(&server, &format!("{CLAIM}{at}"), claim);
    }
    server.change_spec(CLUSTER, "storage", json!({"className": "gp3"}));
    server
}

fn claims_left(server: &Server) -> Vec<usize> {
    (0..3).filter(|at| server.get(&format!("{CLAIM}{at}")).is_some()).collect()
}

fn class(server: &Server) -> Value {
    server.get(SET).unwrap()["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"].take()
}

#[tokio::test]
async fn another_class_replaces_pending_claims_even_if_the_operator_ends_after_any_change() {
    for end_after in 1..=10 {
        let server = with_corrected_class().await;
        server.end_at(server.changes() + end_after);
        reconcile_without_pods(&server, 6).await;
        assert_eq!((class(&server), claims_left(&server)), (json!("gp3"), vec![]), "{end_after}");
        let set = server.get(SET).unwrap();
        assert_eq!(set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"], "Retain");
    }
}

#[tokio::test]
async fn a_claim_that_is_bound_right_after_it_was_read_is_not_deleted_for_another_class() {
    let server = with_corrected_class().await;
    reconcile_without_pods(&server, 1).await;
    assert_eq!((server.get(SET), claims_left(&server)), (None, vec![0, 1, 2]));
    let version = server.next_version();
    // the Services are read after the claims
    server.when_read(SERVICES, move |objects| {
        let claim = objects.get_mut(&format!("{CLAIM}1")).unwrap();
        claim["spec"]["volumeName"] = json!("volume");
        claim["metadata"]["resourceVersion"] = json!(version);
    });
    reconcile_without_pods(&server, 3).await;
    assert_eq!((class(&server), claims_left(&server)), (json!("gp3"), vec![1]));
}

#[tokio::test]
async fn new_brokers_get_the_new_size_and_the_others_keep_serving() {
    let world = settled().await;
    let before = (uids(&world, PODS), uids(&world, CLAIM));
    world.server.change_spec(CLUSTER, "storage", json!({"size": "20Gi"}));
    for _ in 0..5 {
        run(&world, 1).await;
        assert_eq!(says(&world.server, "Ready"), "Serving: 3 of 3 brokers are ready");
    }
    let set = world.server.get(SET).unwrap();
    let claim = &set["spec"]["volumeClaimTemplates"][0]["spec"];
    assert_eq!(claim["resources"]["requests"]["storage"], "20Gi");
    assert_eq!((uids(&world, PODS), uids(&world, CLAIM)), before);
    assert_eq!(world.server.notes("StorageChanged").len(), 1);
}

#[tokio::test]
async fn a_refusal_of_the_stateful_set_or_of_its_pods_is_the_reason_of_ready() {
    let server = Server::with(&[(CLUSTER, cluster_object())]);
    server.refuse(SET, Some(403));
    reconcile_cluster(&server).await;
    let ready = says(&server, "Ready");
    assert!(ready.starts_with("ApplyFailed: ") && ready.contains("denied by a webhook"), "{ready}");
    server.refuse(SET, None);
    let event = json!({"metadata": {}, "type": "Warning", "message": "exceeded quota"});
    insert(&server, "/api/v1/namespaces/shop/events/a", event);
    reconcile_without_pods(&server, 2).await;
    for kind in ["Ready", "Reconciling"] {
        assert_eq!(says(&server, kind), "PodRefused: exceeded quota");
    }
    server.forbid("/api/v1/namespaces/shop/events");
    assert!(reconcile_cluster(&server).await, "events only explain");
}

#[tokio::test]
async fn no_object_of_somebody_else_is_taken_over() {
    for (group, plural, name) in [
        ("api/v1", "services", "default"),
        ("api/v1", "services", "default-admin"),
        ("api/v1", "serviceaccounts", "default-broker"),
        ("api/v1", "configmaps", "default-broker"),
        ("apis/apps/v1", "statefulsets", "default-broker"),
        ("apis/policy/v1", "poddisruptionbudgets", "default-broker"),
        ("apis/networking.k8s.io/v1", "networkpolicies", "default-broker"),
    ] {
        let path = format!("/{group}/namespaces/shop/{plural}/{name}");
        let own = json!({"metadata": {"name": name, "namespace": "shop"}});
        let server = Server::with(&[(CLUSTER, cluster_object()), (&path, own.clone())]);
        reconcile_cluster(&server).await;
        assert_eq!((server.get(&path), server.objects().len()), (Some(own), 2), "{path}");
        let ready = says(&server, "Ready");
        assert!(ready.starts_with("Conflict: ") && ready.contains(name), "{ready}");
        assert_eq!(says(&server, "Stalled"), ready);
        server.change(|objects| objects.remove(&path));
        assert!(reconcile_cluster(&server).await && says(&server, "Stalled").is_empty());
    }
}

#[tokio::test]
async fn a_cluster_that_runs_goes_on_without_an_object_that_belongs_to_somebody_else() {
    let world = settled().await;
    let path = format!("{SERVICES}/default");
    let own = json!({"metadata": {"name": "default", "namespace": "shop"}});
    insert(&world.server, &path, own.clone());
    world.server.change_spec(CLUSTER, "brokers", json!(4));
    world.until_settled(4, &mut |_| 0).await;
    assert_eq!(world.server.get(&path), Some(own));
    assert!(says(&world.server, "Progressing").starts_with("Conflict: Service default exists"));
}

#[tokio::test]
async fn a_template_is_reconciling_until_all_pods_have_it_and_an_invalid_one_changes_nothing() {
    let world = settled().await;
    assert_eq!(says(&world.server, "Reconciling"), "");
    let broker = json!({"name": "broker", "workingDir": "/data", "command": ["sh"]});
    world.server.change_spec(CLUSTER, "template", json!({"spec": {"containers": [broker]}}));
    let has_it = |at| {
        let pod = world.server.get(&format!("{PODS}{at}")).unwrap_or_default();
        pod["spec"]["containers"][0]["workingDir"] == "/data"
            && pod["status"]["conditions"][0]["status"] == "True"
    };
    for _ in 0..30 {
        run(&world, 1).await;
        assert_eq!(says(&world.server, "Reconciling").is_empty(), (0..3).all(has_it));
    }
    assert!((0..3).all(has_it));
    assert!(says(&world.server, "TemplateIgnored").contains("containers[broker].command"));
    let set = world.server.get(SET);
    world.server.change_spec(CLUSTER, "template", json!({"spec": {"container": []}}));
    run(&world, 2).await;
    assert_eq!(world.server.get(SET), set);
    assert!(says(&world.server, "Stalled").starts_with("Invalid: spec.template.spec.container:"));
    world.server.change_spec(CLUSTER, "paused", json!(true));
    run(&world, 1).await;
    assert_eq!(says(&world.server, "Stalled"), "", "nobody waits for a paused cluster");
}

#[tokio::test]
async fn a_new_operator_rolls_a_cluster_only_after_the_one_before_it() {
    let world = settled().await;
    let by = || world.server.get(CLUSTER).unwrap()["status"]["rolledOutBy"].take();
    let (operator, pods) = (by(), uids(&world, PODS));
    let mut cache = Writer::<StreamCluster>::default();
    let _ = world.context.clusters.set(cache.as_reader());
    let mut first = json!({"metadata": {"namespace": "bank", "name": "a"}, "spec": {},
        "status": {"clusterId": "a"}});
    let parse = |cluster: &Value| serde_json::from_value(cluster.clone()).unwrap();
    for event in [Event::Init, Event::InitApply(parse(&first)), Event::InitDone] {
        cache.apply_watcher_event(&event);
    }
    // the state that an operator with another template has left
    world.server.change(|o| o.get_mut(CLUSTER).unwrap()["status"]["rolledOutBy"].take());
    world.server.change_spec(CLUSTER, "imagePullPolicy", json!("Never"));
    run(&world, 10).await;
    assert_eq!((by(), uids(&world, PODS)), (Value::Null, pods.clone()));
    assert!(says(&world.server, "Progressing").contains("bank/a"));
    first["status"]["rolledOutBy"] = operator.clone();
    cache.apply_watcher_event(&Event::Apply(parse(&first)));
    for _ in 0..30 {
        run(&world, 1).await;
        assert!(by().is_null() || world.is_fully_replicated(), "the next cluster begins too early");
    }
    assert_eq!(by(), operator);
    assert!(uids(&world, PODS).iter().all(|uid| !pods.contains(uid)));
}

#[tokio::test]
async fn a_broker_that_moves_gets_the_zone_of_its_new_node() {
    let world = settled().await;
    for zone in ["east", "west"] {
        let node = json!({"metadata": {"labels": {"topology.kubernetes.io/zone": zone}}});
        insert(&world.server, &format!("/api/v1/nodes/{zone}"), node);
        world.server.change(|objects| {
            objects.get_mut(&format!("{PODS}0")).unwrap()["spec"]["nodeName"] = json!(zone);
        });
        run(&world, 2).await;
        assert_eq!(world.brokers.state().brokers[0].rack, zone);
    }
    world.server.forbid("/api/v1/nodes");
    world.reconcile(0).await.unwrap();
    assert_eq!(world.brokers.state().brokers[0].rack, "west");
}
