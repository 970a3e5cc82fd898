//! Tests of restarts, replacements and lost volumes. [`World::turn`] checks that no member loses
//! its claim, and that no partition loses two replicas.

use crate::sample::sample;
use crate::world::{CLAIM, CLUSTER, PODS, SET, World, condition};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const VOLUME: &str = "/api/v1/persistentvolumes/volume-1";

pub(crate) fn uids(world: &World, prefix: &str) -> Vec<Value> {
    let found = (0..8).filter_map(|ordinal| world.server.get(&format!("{prefix}{ordinal}")));
    found.map(|object| object["metadata"]["uid"].clone()).collect()
}

/// Returns the ids of the brokers in the order of their names.
pub(crate) fn ids(world: &World) -> Vec<u64> {
    let mut brokers = world.brokers.state().brokers.clone();
    brokers.sort_by(|a, b| a.name.cmp(&b.name));
    brokers.iter().map(|broker| broker.id).collect()
}

pub(crate) fn says(world: &World, kind: &str) -> String {
    let cluster = world.server.get(CLUSTER).unwrap();
    let parts = ["reason", "message"].map(|part| condition(&cluster, kind)[part].as_str());
    Vec::from_iter(parts.into_iter().flatten()).join(": ")
}

pub(crate) fn edit(world: &World, path: &str, change: impl FnOnce(&mut Value)) {
    let version = world.server.next_version();
    world.server.change(|objects| {
        let object = objects.get_mut(path).unwrap();
        change(object);
        object["metadata"]["resourceVersion"] = json!(version);
    });
}

fn annotate(world: &World, ordinal: usize, key: &str, value: impl ToString) {
    let set = |pod: &mut Value| pod["metadata"]["annotations"][key] = json!(value.to_string());
    edit(world, &format!("{PODS}{ordinal}"), set);
}

/// Runs one turn in which new claims are bound, and reconciles with reads that are `behind`.
async fn step(world: &World, behind: usize) {
    world.turn();
    for path in (0..8).map(|ordinal| format!("{CLAIM}{ordinal}")) {
        if world.server.get(&path).is_some_and(|claim| claim["spec"].is_null()) {
            let spec =
                world.server.get(SET).unwrap()["spec"]["volumeClaimTemplates"][0]["spec"].take();
            edit(world, &path, |claim| {
                claim["spec"] = spec;
                claim["status"] = json!({"phase": "Bound"});
            });
        }
    }
    let _ = world.reconcile(behind).await;
    let state = world.brokers.state();
    let is_wanted = |name: &str| name < "default-broker-3";
    let stay = state.brokers.iter().filter(|b| b.phase == "active" && is_wanted(&b.name));
    assert!(state.brokers.is_empty() || stay.count() >= 2, "two are replaced: {:?}", state.brokers);
}

pub(crate) async fn run(world: &World, turns: usize) {
    for _ in 0..turns {
        step(world, 0).await;
    }
}

/// Runs until nothing is in progress.
async fn finish(world: &World, brokers: usize) {
    run(world, 1).await;
    for _ in 0..150 {
        step(world, 0).await;
        if says(world, "Progressing") == "Settled: " && says(world, "Reconciling").is_empty() {
            assert_eq!(ids(world).len(), brokers, "settled before the spare has left");
            run(world, 3).await;
            assert_eq!((ids(world).len(), uids(world, PODS).len()), (brokers, brokers));
            return;
        }
    }
    panic!("{}", says(world, "Progressing"));
}

pub(crate) async fn settled() -> World {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    run(&world, 2).await;
    world
}

fn changed<T: PartialEq>(before: &[T], after: &[T]) -> Vec<usize> {
    (0..before.len()).filter(|at| before[*at] != after[*at]).collect()
}

fn classes(world: &World) -> BTreeSet<String> {
    let claims = (0..3).map(|at| world.server.get(&format!("{CLAIM}{at}")).unwrap());
    claims.map(|claim| claim["spec"]["storageClassName"].to_string()).collect()
}

/// Leaves a pod without a node and its broker down, until the next turn.
fn take_down(world: &World, ordinal: usize) {
    world.probe_fails(ordinal, None);
    world.brokers.state().alive.remove(&format!("default-broker-{ordinal}"));
}

async fn reconcile(world: &World, times: usize) {
    for _ in 0..times {
        let _ = world.reconcile(0).await;
    }
}

#[tokio::test]
async fn one_broker_is_replaced_even_if_the_operator_ends_after_any_change() {
    for end_after in sample(1..) {
        let world = settled().await;
        let (brokers, claims, pods) = (ids(&world), uids(&world, CLAIM), uids(&world, PODS));
        let end = world.server.changes() + end_after;
        world.server.end_at(end);
        annotate(&world, 1, "weir.dev/replace", brokers[1]);
        finish(&world, 3).await;
        assert_eq!(changed(&brokers, &ids(&world)), [1], "{end_after}");
        assert_eq!(changed(&claims, &uids(&world, CLAIM)), [1], "{end_after}");
        assert_eq!(changed(&pods, &uids(&world, PODS)), [1], "{end_after}");
        let spare = world.server.get(&format!("{CLAIM}3"));
        assert_eq!(spare, None, "{end_after}: the claim of the spare is deleted");
        assert_eq!(world.server.notes("DrainRefused"), [""; 0]);
        if world.server.changes() < end {
            assert!(end_after > 15, "only {end_after} changes");
            break;
        }
    }
}

#[tokio::test]
async fn stale_reads_replace_a_broker_once_and_no_other() {
    for seed in 0..4 {
        let world = settled().await;
        let (brokers, claims) = (ids(&world), uids(&world, CLAIM));
        run(&world, 6).await;
        annotate(&world, 1, "weir.dev/replace", brokers[1]);
        for turn in 0..40_usize {
            step(&world, (turn * turn / 3 + turn * seed) % 6).await;
        }
        finish(&world, 3).await;
        assert_eq!(changed(&brokers, &ids(&world)), [1], "seed {seed}");
        assert_eq!(changed(&claims, &uids(&world, CLAIM)), [1], "seed {seed}");
        let deleted = world.server.notes("VolumeDeleted");
        assert_eq!(deleted.iter().filter(|note| note.contains("broker-1")).count(), 1);
    }
}

#[tokio::test]
async fn a_cluster_with_enough_brokers_needs_no_spare() {
    let world = settled().await;
    world.server.change_spec(CLUSTER, "brokers", json!(4));
    finish(&world, 4).await;
    let brokers = ids(&world);
    annotate(&world, 0, "weir.dev/replace", brokers[0]);
    finish(&world, 4).await;
    assert_eq!(ids(&world), [5, 2, 3, 4], "a spare would have got the id 5");
}

#[tokio::test]
async fn a_request_with_another_id_or_a_withdrawn_one_replaces_nothing() {
    let world = settled().await;
    let (brokers, claims) = (ids(&world), uids(&world, CLAIM));
    annotate(&world, 1, "weir.dev/replace", brokers[2]);
    run(&world, 3).await;
    assert!(says(&world, "Progressing").starts_with("RepairWaits: default-broker-1 is not"));
    annotate(&world, 1, "weir.dev/replace", brokers[1]);
    run(&world, 3).await;
    assert!(says(&world, "Progressing").contains("spare broker"));
    edit(&world, &format!("{PODS}1"), |pod| pod["metadata"]["annotations"] = json!({}));
    finish(&world, 3).await;
    assert_eq!((ids(&world), &uids(&world, CLAIM)[..3]), (brokers, &claims[..]));
}

#[tokio::test]
async fn a_restart_and_a_replacement_wait_while_another_broker_is_away() {
    for key in ["weir.dev/restart", "weir.dev/replace"] {
        let world = settled().await;
        let (brokers, claims, pods) = (ids(&world), uids(&world, CLAIM), uids(&world, PODS));
        take_down(&world, 2);
        annotate(&world, 0, key, brokers[0]);
        reconcile(&world, 4).await;
        let said = says(&world, "Progressing");
        assert!(said.starts_with("RepairWaits") && said.ends_with("broker-2 is away"), "{said}");
        assert_eq!((ids(&world), uids(&world, PODS)), (brokers, pods.clone()));
        finish(&world, 3).await;
        assert_eq!(changed(&pods, &uids(&world, PODS)), [0]);
        assert_eq!(uids(&world, CLAIM) == claims, key == "weir.dev/restart");
    }
}

#[tokio::test]
async fn restarts_of_all_brokers_take_turns() {
    let world = settled().await;
    let (brokers, pods) = (ids(&world), uids(&world, PODS));
    (0..3).for_each(|ordinal| annotate(&world, ordinal, "weir.dev/restart", ""));
    finish(&world, 3).await;
    assert_eq!((changed(&pods, &uids(&world, PODS)), ids(&world)), (vec![0, 1, 2], brokers));
}

#[tokio::test]
async fn another_class_replaces_each_broker_once_with_one_spare() {
    for end_after in [1, 3, 4, 6, 20] {
        let world = settled().await;
        world.server.end_at(world.server.changes() + end_after);
        world.server.change_spec(CLUSTER, "storage", json!({"className": "fast"}));
        finish(&world, 3).await;
        assert_eq!(classes(&world), ["\"fast\"".to_owned()].into(), "{end_after}");
        // the spare has the id 4
        assert_eq!(ids(&world), [5, 6, 7], "{end_after}");
    }
}

#[tokio::test]
async fn a_smaller_size_replaces_the_brokers_only_if_their_data_fits() {
    let world = settled().await;
    let brokers = ids(&world);
    world.brokers.state().traffic = 1 << 30;
    world.server.change_spec(CLUSTER, "storage", json!({"size": "5Gi"}));
    run(&world, 10).await;
    let said = says(&world, "Progressing");
    assert!(said.starts_with("DataDoesNotFit") && said.contains("stores 4.0Gi"), "{said}");
    assert_eq!(ids(&world), brokers);
    world.server.change_spec(CLUSTER, "storage", json!({"size": "6Gi"}));
    finish(&world, 3).await;
    assert_eq!(changed(&brokers, &ids(&world)), [0, 1, 2]);
}

#[tokio::test]
async fn a_claim_that_differs_from_an_unchanged_or_reverted_spec_is_kept() {
    let world = settled().await;
    let brokers = ids(&world);
    world.server.change_spec(CLUSTER, "storage", json!({"className": "misspelled"}));
    run(&world, 4).await;
    world.server.change_spec(CLUSTER, "storage", json!({}));
    finish(&world, 3).await;
    let enlarge =
        |claim: &mut Value| claim["spec"]["resources"]["requests"]["storage"] = json!("1Ti");
    edit(&world, &format!("{CLAIM}0"), enlarge);
    run(&world, 10).await;
    assert_eq!((ids(&world), says(&world, "Progressing")), (brokers, "Settled: ".to_owned()));
}

/// Returns a cluster whose broker 1 is down, and whose volume needs a node with this label.
async fn with_volume_on(label: &str) -> World {
    let world = settled().await;
    lose_volume(&world, label);
    world
}

fn lose_volume(world: &World, label: &str) {
    let term = json!({"matchExpressions": [{"key": label, "operator": "In", "values": ["gone"]}]});
    let volume = json!({"metadata": {"name": "volume-1"},
        "spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}});
    world.server.change(|objects| objects.insert(VOLUME.to_owned(), volume));
    edit(world, &format!("{CLAIM}1"), |claim| claim["spec"]["volumeName"] = json!("volume-1"));
    world.server.change_spec(CLUSTER, "storage", json!({"replaceLostVolumes": {"after": "30m"}}));
    take_down(world, 1);
}

/// Records that the volume of broker 1 was lost long ago, under this id.
fn lost_long_ago(world: &World, id: u64) {
    let loss = json!({"brokerId": id, "since": "2020-01-01T00:00:00Z"}).to_string();
    let set = |claim: &mut Value| claim["metadata"]["annotations"]["weir.dev/lost"] = json!(loss);
    edit(world, &format!("{CLAIM}1"), set);
}

fn is_given_up(world: &World) -> bool {
    world.server.get(&format!("{CLAIM}1")).unwrap()["metadata"]["deletionTimestamp"].is_string()
}

#[tokio::test]
async fn a_lost_volume_is_given_up_after_its_time_even_if_the_operator_ends() {
    for end_after in 0..4 {
        let world = with_volume_on("kubernetes.io/hostname").await;
        reconcile(&world, 3).await;
        assert!(
            says(&world, "Reconciling").starts_with("VolumeLost: the volume of default-broker-1")
        );
        assert!(!is_given_up(&world));
        lost_long_ago(&world, ids(&world)[1]);
        world.server.end_at(world.server.changes() + end_after);
        reconcile(&world, 4).await;
        assert!(is_given_up(&world) && world.server.get(&format!("{PODS}1")).is_none());
    }
}

#[tokio::test]
async fn a_volume_is_kept_unless_it_is_certainly_lost_and_the_others_have_its_data() {
    let is_kept = async |label: &str, change: &dyn Fn(&World), words: &str| {
        let world = with_volume_on(label).await;
        lost_long_ago(&world, ids(&world)[1]);
        change(&world);
        reconcile(&world, 4).await;
        let said = says(&world, "Progressing");
        assert!(!is_given_up(&world) && said.contains(words), "{said}");
    };
    let node = "kubernetes.io/hostname";
    is_kept("topology.kubernetes.io/zone", &|_| (), "Settled").await;
    is_kept(node, &|w| w.server.change_spec(CLUSTER, "storage", json!({})), "Settled").await;
    is_kept(node, &|w| lost_long_ago(w, 99), "Settled").await;
    is_kept(node, &|w| w.server.forbid("/api/v1/nodes"), "Settled").await;
    let returns = |w: &World| {
        w.server.change(|o| o.insert("/api/v1/nodes/gone".into(), json!({"metadata": {}})));
    };
    is_kept(node, &returns, "Settled").await;
    is_kept(node, &|w| take_down(w, 2), "default-broker-2 is away").await;
    is_kept(node, &|w| w.brokers.state().is_behind = true, "not all in sync").await;
    let alone = |w: &World| {
        let id = ids(w)[1];
        w.brokers.state().topics.get_mut("shop/orders").unwrap().partitions[1].replicas = vec![id];
    };
    is_kept(node, &alone, "the only replica of a partition of shop/orders").await;
}

/// Returns five brokers. Brokers 1 and 2 are down, and share a partition only if that is wanted.
async fn with_two_of_five_down(share_a_partition: bool) -> World {
    let world = settled().await;
    world.server.change_spec(CLUSTER, "brokers", json!(5));
    finish(&world, 5).await;

    let id = ids(&world);
    let mut state = world.brokers.state();
    for (at, partition) in state.topics.values_mut().flat_map(|t| &mut t.partitions).enumerate() {
        let last = if share_a_partition && at == 0 { id[2] } else { id[3] };
        partition.replicas = vec![id[0], id[1 + at % 2], last];
        partition.leader = id[0];
    }
    drop(state);
    lose_volume(&world, "kubernetes.io/hostname");
    take_down(&world, 2);
    world
}

#[tokio::test]
async fn a_broker_that_is_down_is_given_up_beside_a_second_one_if_its_partitions_have_majorities() {
    for share_a_partition in [false, true] {
        let world = with_two_of_five_down(share_a_partition).await;
        lost_long_ago(&world, ids(&world)[1]);
        reconcile(&world, 4).await;
        assert_eq!(is_given_up(&world), !share_a_partition, "{}", says(&world, "Progressing"));

        let world = with_two_of_five_down(share_a_partition).await;
        let replaced = ids(&world)[2];
        annotate(&world, 2, "weir.dev/replace", replaced);
        reconcile(&world, 4).await;
        let drains = |b: &weir_proto::v1::Broker| b.id == replaced && b.phase == "draining";
        let is_drained = world.brokers.state().brokers.iter().any(drains);
        assert_eq!(is_drained, !share_a_partition, "{}", says(&world, "Progressing"));
    }
}

#[tokio::test]
async fn a_pod_that_stays_terminating_is_the_cause_and_without_brokers_nothing_is_replicated() {
    let world = settled().await;
    edit(&world, &format!("{PODS}1"), |pod| {
        pod["metadata"]["deletionTimestamp"] = json!("2020-01-01T00:00:00Z");
        pod["spec"]["nodeName"] = json!("dead");
    });
    world.brokers.state().alive.clear();
    reconcile(&world, 1).await;
    let said = "PodTerminating: pod default-broker-1 stays Terminating: its node dead";
    assert!(says(&world, "Ready").starts_with(said), "{}", says(&world, "Ready"));
    assert_eq!(condition(&world.server.get(CLUSTER).unwrap(), "Degraded")["status"], "True");
}
