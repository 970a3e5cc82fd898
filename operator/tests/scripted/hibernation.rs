//! Tests of `spec.hibernated`, and of the resources of a hibernated cluster.

use crate::exchanges::{EXCHANGE, exchange_object};
use crate::queue_policies::{QUEUE_POLICY, queue_policy_object};
use crate::repairs::{edit, ids, run, says, settled, uids};
use crate::world::{CLAIM, CLUSTER, PODS, SET, World};
use crate::{SUBSCRIPTION, TOPIC, delete, reconcile, subscription_object, topic_object};
use kube::runtime::reflector::store::Writer;
use kube::runtime::watcher::Event;
use serde_json::{Value, json};
use weir_crds::StreamCluster;
use weir_operator::health::{ClusterState, Health, ResourceState, Resources};

async fn stoppable() -> World {
    let mut world = settled().await;
    world.may_be_stopped = true;
    world
}

fn cluster(world: &World) -> StreamCluster {
    serde_json::from_value(world.server.get(CLUSTER).unwrap()).unwrap()
}

#[tokio::test]
async fn brokers_stop_in_order_and_return_with_their_ids_even_if_the_operator_ends() {
    for end_after in 0..10 {
        let world = stoppable().await;
        let before = (ids(&world), uids(&world, CLAIM));
        let lasting = || {
            let paths = world.server.objects().into_keys();
            Vec::from_iter(paths.filter(|path| !path.starts_with(PODS)))
        };
        let objects = lasting();
        world.server.end_at(world.server.changes() + end_after);
        world.server.change_spec(CLUSTER, "hibernated", json!(true));
        let mut counts = Vec::new();
        for _ in 0..7 {
            run(&world, 1).await;
            counts.push(uids(&world, PODS).len());
        }
        counts.dedup();
        assert_eq!((counts, lasting()), (vec![3, 2, 1, 0], objects));
        assert!(says(&world, "Ready").starts_with("Hibernated"));
        assert_eq!(says(&world, "Reconciling") + &says(&world, "Stalled"), "");
        world.server.change_spec(CLUSTER, "hibernated", json!(false));
        world.until_settled(3, &mut |_| 0).await;
        assert_eq!((ids(&world), uids(&world, CLAIM)), before);
    }
}

#[tokio::test]
async fn a_smaller_number_of_brokers_takes_effect_only_after_all_have_returned() {
    let world = stoppable().await;
    world.server.change_spec(CLUSTER, "brokers", json!(5));
    world.until_settled(5, &mut |_| 0).await;
    world.server.change_spec(CLUSTER, "hibernated", json!(true));
    world.server.change_spec(CLUSTER, "brokers", json!(3));
    run(&world, 8).await;
    assert_eq!((ids(&world).len(), uids(&world, CLAIM).len()), (5, 5));
    world.server.change_spec(CLUSTER, "hibernated", Value::Null);
    run(&world, 2).await;
    assert_eq!(uids(&world, PODS).len(), 5);
    world.until_settled(3, &mut |_| 0).await;
}

#[tokio::test]
async fn a_pod_that_does_not_end_delays_the_others_only_for_its_grace_period() {
    let world = stoppable().await;
    world.server.change_spec(CLUSTER, "hibernated", json!(true));
    for (end, running) in [("2999-01-01T00:00:00Z", 2), ("2020-01-01T00:00:00Z", 1)] {
        edit(&world, &format!("{PODS}2"), |pod| pod["metadata"]["deletionTimestamp"] = json!(end));
        world.reconcile(0).await.unwrap();
        assert_eq!(world.server.get(SET).unwrap()["spec"]["replicas"], running);
    }
    assert!(says(&world, "Reconciling").starts_with("PodTerminating"));
}

#[tokio::test]
async fn a_hibernation_counts_only_if_it_stops_the_brokers_which_a_refused_template_does_not_prevent()
 {
    let is_in_force =
        |world: &World| weir_operator::cluster::hibernation::is_in_force(&cluster(world));
    let world = stoppable().await;
    world.server.change_spec(CLUSTER, "hibernated", json!(true));
    assert!(is_in_force(&world));

    world.server.refuse(SET, Some(403));
    world.reconcile(0).await.unwrap_err();
    assert!(!is_in_force(&world));

    world.server.refuse(SET, None);
    world.server.find_invalid(SET);
    world.reconcile(0).await.unwrap_err();
    assert_eq!(world.server.get(SET).unwrap()["spec"]["replicas"], 2);
}

#[tokio::test]
async fn a_hibernated_cluster_has_its_gauge_and_does_not_count_as_unready() {
    let world = stoppable().await;
    world.server.change_spec(CLUSTER, "hibernated", json!(true));
    run(&world, 6).await;
    let conditions = cluster(&world).status.unwrap().conditions;
    let list = move || {
        let (namespace, name, conditions) = ("shop".into(), "a".into(), conditions.clone());
        Resources { all: vec![ResourceState { namespace, name, conditions }], waiting: 0 }
    };
    let health = Health::default();
    let _leading = health.lead(vec![("StreamCluster", Box::new(list))]);
    for ready in [true, false] {
        let series =
            format!("weir_operator_resources{{kind=\"StreamCluster\",ready=\"{ready}\"}} 0");
        assert!(health.metrics().contains(&series));
    }

    health.report_clusters(Box::new(|| {
        let (namespace, name) = ("shop".into(), "a".into());
        vec![ClusterState { namespace, name, is_hibernated: true, findings: Vec::new() }]
    }));
    let series = r#"weir_operator_cluster_hibernated{cluster="a",cluster_namespace="shop"} 1"#;
    assert!(health.metrics().contains(series));
}

const RESOURCES: [&str; 4] = [TOPIC, SUBSCRIPTION, EXCHANGE, QUEUE_POLICY];

/// A cluster with [`RESOURCES`], whose reconciler reads the cluster from a cache.
struct Declared {
    world: World,
    cache: Writer<StreamCluster>,
}

impl Declared {
    /// Returns a hibernated cluster whose resources were deleted. The operator ends after this
    /// many further changes.
    async fn deleted(end_after: usize) -> Self {
        let world = stoppable().await;
        world.brokers.state().feature_level = weir_proto::levels::SAFEGUARDS;
        let mut cache = Writer::default();
        let _ = world.context.clusters.set(cache.as_reader());
        cache.apply_watcher_event(&Event::Init);
        cache.apply_watcher_event(&Event::InitDone);
        let mut this = Self { world, cache };
        this.insert(TOPIC, topic_object("Delete"));
        this.insert(SUBSCRIPTION, subscription_object());
        this.insert(EXCHANGE, exchange_object());
        this.insert(QUEUE_POLICY, queue_policy_object());
        this.run(3).await;
        assert_eq!(this.world.brokers.state().exchanges.applied.len(), 1);
        this.world.server.change_spec(CLUSTER, "hibernated", json!(true));
        this.run(6).await;
        let server = this.world.server.clone();
        for path in RESOURCES {
            let ready = &server.get(path).unwrap()["status"]["conditions"][0];
            assert_eq!(ready["reason"], "ClusterHibernated");
            delete(&server, path);
        }
        server.end_at(server.changes() + end_after);
        this.run(3).await;
        assert_eq!(RESOURCES.map(|path| server.get(path)), [None, None, None, None]);
        this
    }

    fn insert(&self, path: &str, object: Value) {
        self.world.server.change(|objects| objects.insert(path.to_owned(), object));
    }

    async fn reconcile_resources(&mut self) {
        self.cache.apply_watcher_event(&Event::Apply(cluster(&self.world)));
        for object in RESOURCES.map(|path| self.world.server.get(path)) {
            let Some(object) = object else { continue };
            let _ = reconcile(object, &self.world.context).await;
            self.world.server.begin_again();
        }
    }

    async fn run(&mut self, turns: usize) {
        for _ in 0..turns {
            run(&self.world, 1).await;
            self.reconcile_resources().await;
        }
    }

    async fn wake(&mut self) {
        self.world.server.change_spec(CLUSTER, "hibernated", json!(false));
        self.run(12).await;
    }
}

#[tokio::test]
async fn what_is_deleted_during_a_hibernation_is_deleted_in_the_brokers_afterwards() {
    for end_after in 0..8 {
        let mut declared = Declared::deleted(end_after).await;
        assert_eq!(declared.world.brokers.state().deleted.len(), 0);
        declared.wake().await;
        let state = declared.world.brokers.state();
        assert_eq!((state.topics.len(), state.subscriptions.len()), (0, 0), "{end_after}");
        assert!(state.exchanges.applied.is_empty(), "{end_after}");
        assert!(state.queue_policies.is_empty(), "{end_after}");
    }
}

#[tokio::test]
async fn a_new_topic_of_the_same_name_neither_inherits_the_data_nor_is_deleted() {
    let mut declared = Declared::deleted(0).await;
    let mut successor = topic_object("Delete");
    successor["metadata"]["uid"] = json!("successor");
    declared.insert(TOPIC, successor);
    declared.world.brokers.state().refuses_deletions = true;
    declared.wake().await;
    assert_eq!(declared.world.brokers.state().topics["shop/orders"].owner_uid, "t-uid");
    declared.world.brokers.state().refuses_deletions = false;
    declared.run(4).await;
    let state = declared.world.brokers.state();
    assert_eq!(state.topics["shop/orders"].owner_uid, "successor");
    let of_topic = state.deleted.iter().filter(|request| request.name == "shop/orders");
    assert_eq!(Vec::from_iter(of_topic.map(|request| request.release)), [false]);
}

#[tokio::test]
async fn a_topic_that_the_deleted_resource_does_not_own_is_kept() {
    let mut declared = Declared::deleted(0).await;
    declared.world.brokers.state().topics.get_mut("shop/orders").unwrap().owner_uid.clear();
    declared.wake().await;
    assert_eq!(declared.world.brokers.state().topics.len(), 1);
}

#[tokio::test]
async fn an_accepted_loss_reaches_the_pods_and_is_reported_until_it_is_removed() {
    let world = stoppable().await;
    let state = || crate::outages::state(&world.server, CLUSTER, "AcceptsDataLoss");
    let variables = || {
        let set = world.server.get(SET).unwrap();
        let all = set["spec"]["template"]["spec"]["containers"][0]["env"].as_array().unwrap();
        let value = |name| Some(all.iter().find(|own| own["name"] == name)?["value"].clone());
        json!([value("WEIR_ACCEPT_DATA_LOSS"), value("WEIR_ABSENT_BROKERS")])
    };

    world.server.change_spec(CLUSTER, "hibernated", json!(true));
    let request = json!({"id": "outage-1", "absentBrokers": ["b-1", "b-2"]});
    world.server.change_spec(CLUSTER, "acceptDataLoss", request);
    run(&world, 8).await;
    assert_eq!((&*state(), variables()), ("True DataLossPending", json!(["outage-1", "b-1,b-2"])));

    world.server.change_spec(CLUSTER, "hibernated", json!(false));
    world.until_settled(3, &mut |_| 0).await;
    assert_eq!(state(), "True RemoveAcceptDataLoss");

    world.server.change_spec(CLUSTER, "acceptDataLoss", Value::Null);
    run(&world, 2).await;
    assert_eq!((&*state(), variables()), ("", json!([null, null])));
}
