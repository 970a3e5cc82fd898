//! Tests of the deletion of volume claims. [`World::turn`] checks that no member loses its claim,
//! and that no broker gets the claim of an earlier one.

use crate::ports::SECRETS;
use crate::retirement::{DEPLOYMENT, REQUEST};
use crate::world::{CLAIM, CLUSTER, PODS, SET, World, claim, condition};
use serde_json::{Value, json};
use std::future::pending;
use weir_operator::retire::{Request, retire};
use weir_operator::watched::Namespaces;

/// Returns the uids of the objects whose paths are `prefix` and an ordinal.
fn uids(world: &World, prefix: &str) -> Vec<Value> {
    let found = (0..8).filter_map(|ordinal| world.server.get(&format!("{prefix}{ordinal}")));
    found.map(|object| object["metadata"]["uid"].clone()).collect()
}

fn marks(world: &World) -> usize {
    let found = (0..8).filter_map(|ordinal| world.server.get(&format!("{CLAIM}{ordinal}")));
    found.filter(|c| c["metadata"]["annotations"]["weir.dev/removed-from"].is_string()).count()
}

fn when_scaled(world: &World) -> Value {
    let set = world.server.get(SET).unwrap();
    set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"].clone()
}

async fn run(world: &World, turns: usize) {
    for _ in 0..turns {
        world.turn();
        let _ = world.reconcile(0).await;
    }
}

async fn with_brokers(brokers: usize) -> World {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    world.server.change_spec(CLUSTER, "brokers", json!(brokers));
    world.until_settled(brokers, &mut |_| 0).await;
    world
}

#[tokio::test]
async fn a_stateful_set_that_is_scaled_to_zero_keeps_its_claims_and_resumes_with_them() {
    for is_paused in [true, false] {
        let mut world = with_brokers(3).await;
        world.may_be_stopped = true;
        let claims = uids(&world, CLAIM);
        world.server.change_spec(CLUSTER, "paused", json!(is_paused));
        world.server.change_spec(SET, "replicas", json!(0));
        world.turn();
        assert_eq!(uids(&world, PODS).len(), 0);
        run(&world, 3).await;
        assert_eq!(uids(&world, PODS).is_empty(), is_paused);
        world.server.change_spec(CLUSTER, "paused", json!(false));
        world.until_settled(3, &mut |_| 0).await;
        assert_eq!(uids(&world, CLAIM), claims);
    }
}

#[tokio::test]
async fn a_stateful_set_that_would_delete_claims_is_corrected_without_a_roll_even_in_a_pause() {
    for is_paused in [true, false] {
        let world = with_brokers(3).await;
        let pods = uids(&world, PODS);
        world.server.change_spec(CLUSTER, "paused", json!(is_paused));
        let policy = json!({"whenDeleted": "Retain", "whenScaled": "Delete"});
        world.server.change_spec(SET, "persistentVolumeClaimRetentionPolicy", policy);
        run(&world, 5).await;
        assert_eq!(when_scaled(&world), "Retain", "paused: {is_paused}");
        assert_eq!(uids(&world, PODS), pods);
    }
}

#[tokio::test]
async fn a_claim_is_deleted_after_its_broker_and_its_pod() {
    let world = with_brokers(5).await;
    let claims = uids(&world, CLAIM);
    world.server.change_spec(CLUSTER, "brokers", json!(3));
    for _ in 0..20 {
        run(&world, 1).await;
        for ordinal in 0..uids(&world, PODS).len() {
            let found = world.server.get(&format!("{CLAIM}{ordinal}")).unwrap();
            assert!(found["metadata"]["deletionTimestamp"].is_null(), "pod {ordinal} uses it");
        }
    }
    assert_eq!(uids(&world, CLAIM), claims[..3]);
    assert_eq!(world.server.notes("VolumeDeleted").len(), 2);
}

#[tokio::test]
async fn a_scale_down_that_is_reverted_at_any_moment_gives_each_new_broker_a_new_claim() {
    let mut replaced = Vec::new();
    for turns in 1..=7 {
        let world = with_brokers(5).await;
        let before = uids(&world, CLAIM);
        // broker 4 holds replicas, so that broker 3 leaves first
        let highest = world.brokers.state().brokers.last().unwrap().id;
        world.server.change_spec(CLUSTER, "brokers", json!(3));
        for turn in 0..turns {
            world.turn();
            let _ = world.reconcile(0).await;
            if turn == 0 {
                let mut state = world.brokers.state();
                state.topics.get_mut("shop/orders").unwrap().partitions[0].replicas[2] = highest;
            }
        }
        world.server.change_spec(CLUSTER, "brokers", json!(5));
        let _ = world.reconcile(0).await;
        world.until_settled(5, &mut |_| 0).await;
        run(&world, 2).await;
        assert_eq!(marks(&world), 0, "after {turns} turns");
        replaced.push(uids(&world, CLAIM).iter().filter(|uid| !before.contains(uid)).count());
    }
    replaced.dedup();
    assert_eq!(replaced, [0, 1, 2], "both brokers stay, one has left, both have left");
}

#[tokio::test]
async fn a_new_broker_waits_until_the_claim_of_its_predecessor_is_gone() {
    let world = with_brokers(4).await;
    world.server.change_spec(CLUSTER, "brokers", json!(3));
    run(&world, 2).await;
    world.server.change_spec(CLUSTER, "brokers", json!(4));
    // without turns, the deleted claim stays
    for _ in 0..3 {
        world.reconcile(0).await.unwrap();
    }
    assert_eq!(world.brokers.state().brokers.len(), 3);
    let cluster = world.server.get(CLUSTER).unwrap();
    let waits = "waiting for the deletion of the claim data-default-broker-3";
    assert_eq!(condition(&cluster, "Progressing")["message"], waits);
    world.until_settled(4, &mut |_| 0).await;
}

#[tokio::test]
async fn claims_that_no_scale_down_of_this_cluster_has_marked_are_kept() {
    let world = World::new().await;
    let mut foreign = claim(4, world.server.next_version());
    foreign["metadata"]["annotations"] = json!({"weir.dev/removed-from": "another cluster"});
    let kept = [(3, claim(3, world.server.next_version())), (4, foreign)];
    for (ordinal, object) in kept.clone() {
        world.server.change(|objects| objects.insert(format!("{CLAIM}{ordinal}"), object));
    }
    world.until_settled(3, &mut |_| 0).await;
    world.server.change_spec(SET, "replicas", json!(5));
    world.reconcile(0).await.unwrap();
    run(&world, 2).await;
    // the brokers are registered, but do not join
    world.server.change_spec(CLUSTER, "brokers", json!(5));
    world.reconcile(0).await.unwrap();
    world.server.change_spec(CLUSTER, "brokers", json!(3));
    world.until_settled(3, &mut |_| 0).await;
    run(&world, 5).await;
    for (ordinal, object) in kept {
        assert_eq!(world.server.get(&format!("{CLAIM}{ordinal}")), Some(object));
    }
}

#[tokio::test]
async fn claims_are_deleted_only_with_a_cluster_that_asks_for_it_also_without_pods_and_in_a_pause()
{
    for field in ["hibernated", "paused"] {
        let mut world = with_brokers(3).await;
        world.may_be_stopped = true;
        let owners = |ordinal: usize| {
            let claim = world.server.get(&format!("{CLAIM}{ordinal}")).unwrap();
            let all = claim["metadata"]["ownerReferences"].as_array().cloned().unwrap_or_default();
            Vec::from_iter(all.iter().map(|owner| owner["kind"].as_str().unwrap().to_owned()))
        };

        let owner = |kind| json!({"apiVersion": "v1", "kind": kind, "name": "a", "uid": kind});
        let policy = json!({"whenDeleted": "Delete", "whenScaled": "Retain"});
        world.server.change_spec(SET, "persistentVolumeClaimRetentionPolicy", policy);
        world.server.change_spec(CLUSTER, "deletionPolicy", json!("Delete"));
        let kept = claim(7, world.server.next_version());
        world.server.change(|objects| {
            objects.insert(format!("{CLAIM}7"), kept);
            objects.get_mut(&format!("{CLAIM}1")).unwrap()["metadata"]["ownerReferences"] =
                json!([owner("StatefulSet"), owner("Backup")]);
        });
        run(&world, 3).await;
        world.server.change_spec(CLUSTER, field, json!(true));
        run(&world, 8).await;

        let set = world.server.get(SET).unwrap();
        assert_eq!(set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"], "Retain");
        assert_eq!([0, 1, 7].map(owners), [&[][..], &["Backup"], &[]], "{field}");

        begin_deletion(&world);
        world.reconcile(0).await.unwrap();
        let owned = [&["StreamCluster"][..], &["Backup", "StreamCluster"], &[]];
        assert_eq!([0, 1, 7].map(owners), owned, "{field}");
    }
}

fn begin_deletion(world: &World) {
    world.server.change(|objects| {
        objects.get_mut(CLUSTER).unwrap()["metadata"]["deletionTimestamp"] =
            json!("2026-01-01T00:00:00Z");
    });
}

/// Returns whether a claim and the two CAs have an owner, in which they must agree.
fn is_data_owned(world: &World) -> bool {
    let authorities = ["internal", "serving"].map(|ca| format!("{SECRETS}/default-{ca}-ca"));
    let is_owned = |path: &String| {
        world.server.get(path).unwrap()["metadata"]["ownerReferences"][0].is_object()
    };
    let of_claim = is_owned(&format!("{CLAIM}0"));
    assert_eq!(authorities.each_ref().map(is_owned), [of_claim; 2]);
    of_claim
}

async fn with_policy_delete() -> World {
    let world = with_brokers(3).await;
    world.server.change_spec(CLUSTER, "deletionPolicy", json!("Delete"));
    run(&world, 2).await;
    assert!(!is_data_owned(&world));
    world
}

#[tokio::test]
async fn a_cluster_that_is_deleted_without_its_dependents_keeps_its_data() {
    for (path, field, value) in [
        (CLUSTER, "finalizers", json!(["weir.dev/deletion-policy", "orphan"])),
        (SET, "ownerReferences", json!([])),
    ] {
        let world = with_policy_delete().await;
        begin_deletion(&world);
        world.server.change(|objects| objects.get_mut(path).unwrap()["metadata"][field] = value);

        world.reconcile(0).await.unwrap();
        assert!(!is_data_owned(&world), "{field}");
    }
}

#[tokio::test]
async fn a_cluster_is_deleted_although_the_operator_has_lost_its_role() {
    let world = with_policy_delete().await;
    begin_deletion(&world);
    world.server.refuse_all(CLAIM.rsplit_once('/').unwrap().0, 403);

    world.reconcile(0).await.unwrap();
    assert!(world.server.get(CLUSTER).is_none_or(|at| at["metadata"]["finalizers"][0].is_null()));
    assert!(!is_data_owned(&world));
}

#[tokio::test]
async fn an_uninstallation_condemns_only_the_data_of_its_own_cluster_and_can_be_repeated() {
    let world = with_policy_delete().await;
    let deployment = json!({"metadata": {}, "spec": {"selector": {}, "template": {}}});
    world.server.change(|objects| drop(objects.insert(DEPLOYMENT.to_owned(), deployment)));
    let watched = Namespaces::new(&["shop".to_owned()]);
    let is_owned_after = async |deleted_cluster| {
        let request = Request { deleted_cluster, ..REQUEST };
        retire(world.server.client(), request, &watched, pending()).await.unwrap();
        is_data_owned(&world)
    };

    assert!(!is_owned_after(None).await);
    assert!(is_owned_after(Some("default")).await);
    world.server.change_spec(CLUSTER, "deletionPolicy", json!("Retain"));
    assert!(!is_owned_after(Some("default")).await);
}

#[tokio::test]
async fn the_policy_at_the_time_of_the_deletion_decides() {
    for (policy, is_owned) in [("Retain", false), ("Delete", true)] {
        let world = with_policy_delete().await;
        let finalizers =
            || world.server.get(CLUSTER).map(|at| at["metadata"]["finalizers"].clone());
        assert_eq!(finalizers(), Some(json!(["weir.dev/deletion-policy"])));

        begin_deletion(&world);
        world.server.change_spec(CLUSTER, "deletionPolicy", json!(policy));
        world.reconcile(0).await.unwrap();

        assert!(finalizers().is_none_or(|all| all[0].is_null()));
        assert_eq!(is_data_owned(&world), is_owned);
    }
}

#[tokio::test]
async fn an_invalid_template_stays_reported_and_does_not_prevent_a_hibernation() {
    let mut world = with_brokers(3).await;
    world.may_be_stopped = true;
    let container = json!({"name": "broker", "env": [{"name": "A", "value": 4}]});
    world.server.change_spec(CLUSTER, "template", json!({"spec": {"containers": [container]}}));
    world.server.change_spec(CLUSTER, "hibernated", json!(true));

    run(&world, 12).await;
    assert_eq!(world.server.get(SET).unwrap()["spec"]["replicas"], 0);
    assert_eq!(condition(&world.server.get(CLUSTER).unwrap(), "Stalled")["reason"], "Invalid");

    world.server.change_spec(CLUSTER, "hibernated", json!(false));
    run(&world, 1).await;
    assert_eq!(world.server.get(SET).unwrap()["spec"]["replicas"], 3);
}

#[tokio::test]
async fn a_foreign_stateful_set_keeps_its_policy_for_claims() {
    let world = with_brokers(3).await;
    let policy = json!({"whenDeleted": "Delete", "whenScaled": "Delete"});
    world.server.change_spec(SET, "persistentVolumeClaimRetentionPolicy", policy.clone());
    world.server.change(|objects| {
        objects.get_mut(SET).unwrap()["metadata"]["ownerReferences"] = json!([
            {"apiVersion": "v1", "kind": "Other", "name": "a", "uid": "a", "controller": true}
        ]);
    });

    run(&world, 2).await;
    let set = world.server.get(SET).unwrap();
    assert_eq!(set["spec"]["persistentVolumeClaimRetentionPolicy"], policy);
}

#[tokio::test]
async fn the_pod_of_a_removed_broker_does_not_keep_the_place_of_a_missing_one() {
    let world = with_brokers(3).await;
    let [missing, surplus] = [1, 5].map(|ordinal| format!("{PODS}{ordinal}"));
    world.server.change(|objects| {
        let mut pod = objects.remove(&missing).unwrap();
        pod["metadata"]["name"] = json!(surplus.rsplit('/').next());
        objects.insert(surplus.clone(), pod);
    });

    // The first pass may annotate the pod, which outdates the precondition of its deletion.
    for _ in 0..2 {
        world.reconcile(0).await.unwrap();
    }
    assert_eq!(world.server.get(&surplus), None);
    assert!([0, 2].iter().all(|at| world.server.get(&format!("{PODS}{at}")).is_some()));
}
