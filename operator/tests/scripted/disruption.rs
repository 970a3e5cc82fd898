//! Tests of the PodDisruptionBudget: nodes are drained while the operator reconciles the cluster.

use crate::repairs::edit;
use crate::sample::sample;
use crate::world::{BUDGET, CLUSTER, IN_SYNC_AFTER, World};
use serde_json::json;

/// Turns in which a drain tries to evict a pod.
const TURNS: usize = 60;

/// Drains two nodes one after the other; evicted pods start again with an empty disk. Returns the
/// turns in which pods were evicted. [`World::turn`] checks that every partition always has two
/// replicas in sync.
async fn drain_two(world: &World) -> Vec<usize> {
    let mut evicted = Vec::new();
    for turn in 0..TURNS {
        if evicted.len() < 2 && world.evict(evicted.len()) {
            evicted.push(turn);
        }
        world.turn();
        let _ = world.reconcile(0).await;
    }
    evicted
}

#[tokio::test]
async fn a_second_node_is_drained_only_after_the_replicas_of_the_first_are_in_sync_again() {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    let evicted = drain_two(&world).await;
    assert_eq!(evicted.len(), 2, "both drains end; pods were evicted in turns {evicted:?}");
    world.until_settled(3, &mut |_| 0).await;
}

#[tokio::test]
async fn the_budget_never_allows_too_much_if_the_operator_ends_after_any_change() {
    let whole = World::new().await;
    whole.until_settled(3, &mut |_| 0).await;
    let before = whole.server.changes();
    drain_two(&whole).await;
    let changes = whole.server.changes();
    assert!(changes > before + 5, "only {} changes", changes - before);
    for at in sample(before + 1..=changes) {
        let world = World::new().await;
        world.until_settled(3, &mut |_| 0).await;
        world.server.end_at(at);
        assert_eq!(drain_two(&world).await.len(), 2, "after an end at change {at}");
    }
}

/// Each reconciliation reads this path after the pods of its plan.
const CLAIMS: &str = "/api/v1/namespaces/shop/persistentvolumeclaims";

#[tokio::test]
async fn a_pod_that_is_unready_for_a_moment_is_not_evicted_in_addition() {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    assert!(world.evict(0));
    world.probe_fails(1, None);
    assert!(!world.evict(1), "before the reconciliation");
    let _ = world.reconcile(0).await;
    assert!(!world.evict(1), "after the reconciliation");
    world.until_settled(3, &mut |_| 0).await;
}

#[tokio::test]
async fn an_outdated_plan_does_not_raise_the_budget() {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    assert!(world.evict(0));
    let mut turns = 0..TURNS;
    while turns.next().is_some() {
        world.turn();
        if world.is_fully_replicated() {
            break;
        }
        let _ = world.reconcile(0).await;
    }
    assert_eq!(world.budget(), 0);
    world.probe_fails(2, Some(CLAIMS));
    let _ = world.reconcile(0).await;
    assert!(!world.is_fully_replicated(), "the probe failed during the reconciliation");
    assert_eq!(world.budget(), 0);
    world.until_settled(3, &mut |_| 0).await;
    assert_eq!(world.budget(), 1);
}

/// Brokers become ready when their replicas are in sync, so that Kubernetes alone counts correctly.
#[tokio::test]
async fn without_an_operator_a_second_node_is_drained_only_after_the_first_broker_is_in_sync() {
    let mut world = World::new().await;
    world.ready_after = IN_SYNC_AFTER;
    world.until_settled(3, &mut |_| 0).await;
    assert!(world.evict(0));
    let mut evicted = None;
    for turn in 0..TURNS {
        if evicted.is_none() && world.evict(1) {
            evicted = Some(turn);
        }
        world.turn();
    }
    assert!(evicted.is_some_and(|turn| turn >= IN_SYNC_AFTER), "{evicted:?}");
}

#[tokio::test]
async fn the_spec_can_forbid_evictions_but_cannot_allow_a_second_one() {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;

    for (max_unavailable, evictions) in [(0, 0), (2, 2)] {
        let budget = json!({"maxUnavailable": max_unavailable});
        world.server.change_spec(CLUSTER, "disruptionBudget", budget);
        world.until_settled(3, &mut |_| 0).await;
        assert_eq!(world.budget(), i64::from(max_unavailable > 0));
        assert_eq!(drain_two(&world).await.len(), evictions);
    }
}

#[tokio::test]
async fn a_pause_brings_an_exempt_pod_back_into_the_budget() {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    let selector = || world.server.get(BUDGET).unwrap()["spec"]["selector"].take();
    let of_all_pods = selector();

    let exemption = json!([{"key": "statefulset.kubernetes.io/pod-name", "operator": "NotIn",
        "values": ["default-broker-1"]}]);
    edit(&world, BUDGET, |budget| budget["spec"]["selector"]["matchExpressions"] = exemption);
    world.server.change_spec(CLUSTER, "paused", json!(true));
    world.reconcile(0).await.unwrap();
    assert_eq!(selector(), of_all_pods);
}
