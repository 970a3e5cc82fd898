//! Tests of upgrades: when they are finalized, and how a broker that is too old is reported.

use crate::brokers::State;
use crate::world::{CLUSTER, World, condition};
use http::Method;
use serde_json::json;

/// Limit of the turns in which an upgrade must reach the state that a test waits for.
const TURNS_MAX: usize = 150;
/// Pod of the broker that is too old.
const POD: &str = "/api/v1/namespaces/shop/pods/default-broker-1";

/// Starts an upgrade to a version with feature level 2, which is finalized without a delay.
async fn upgrade(policy: &str) -> World {
    let world = World::new().await;
    world.server.change_spec(CLUSTER, "finalizeUpgrade", json!(policy));
    world.server.change_spec(CLUSTER, "finalizeAfter", json!("0s"));
    world.until_settled(3, &mut |_| 0).await;
    world.server.change_spec(CLUSTER, "image", json!("weir:next"));
    world
}

async fn turn(world: &World) {
    world.turn();
    let _ = world.reconcile(0).await;
}

async fn run_until(world: &World, holds: impl Fn(&State) -> bool) {
    for _ in 0..TURNS_MAX {
        turn(world).await;
        if holds(&world.brokers.state()) {
            return;
        }
    }
    panic!("{:#}", world.server.get(CLUSTER).unwrap()["status"]);
}

fn all_run(state: &State, version: &str) -> bool {
    state.brokers.iter().all(|b| b.version == version)
}

#[tokio::test]
async fn an_upgrade_can_be_taken_back_until_it_is_finalized_after_the_last_broker() {
    let world = upgrade("auto").await;
    let status = || world.server.get(CLUSTER).unwrap()["status"].clone();
    assert_eq!(status()["downgradePossible"], false, "no other version ran before");
    run_until(&world, |state| {
        let has_begun = status()["versions"].to_string().contains("next");
        assert_eq!(status()["downgradePossible"], has_begun, "{}", status());
        state.feature_level == 2
    })
    .await;
    assert!(all_run(&world.brokers.state(), "next"));
    turn(&world).await;
    let status = status();
    assert_eq!((&status["featureLevel"], &status["featureLevelMax"]), (&json!(2), &json!(2)));
    assert_eq!((&status["version"], &status["downgradePossible"]), (&json!("next"), &json!(false)));
    let cluster = world.server.get(CLUSTER).unwrap();
    assert_eq!(condition(&cluster, "UpgradeFinalized")["status"], "True");
    turn(&world).await;
    assert_eq!(world.server.notes("UpgradeFinalized").len(), 1);
}

#[tokio::test]
async fn an_upgrade_is_not_finalized_in_manual_mode_nor_early_nor_while_the_cluster_is_paused() {
    let world = upgrade("manual").await;
    run_until(&world, |state| all_run(state, "next")).await;
    for (changes, reason) in [
        (vec![], "FinalizeManually"),
        (vec![("finalizeUpgrade", json!("auto")), ("finalizeAfter", json!("1h"))], "Observing"),
        (vec![("paused", json!(true)), ("finalizeAfter", json!("0s"))], "Observing"),
    ] {
        for (field, value) in changes {
            world.server.change_spec(CLUSTER, field, value);
        }
        for _ in 0..5 {
            turn(&world).await;
        }
        let cluster = world.server.get(CLUSTER).unwrap();
        assert_eq!(condition(&cluster, "UpgradeFinalized")["reason"], reason);
        assert_eq!(world.brokers.state().feature_level, 1, "{reason}");
    }
    world.server.change_spec(CLUSTER, "paused", json!(false));
    run_until(&world, |state| state.feature_level == 2).await;
}

/// The operator may have read the resource from its cache before the user changed it.
#[tokio::test]
async fn an_upgrade_is_not_finalized_if_the_previous_image_is_wanted_again() {
    let world = upgrade("auto").await;
    world.server.take_requests();
    world.server.when_read(CLUSTER, |objects| {
        let cluster = objects.get_mut(CLUSTER).unwrap();
        cluster["spec"]["image"] = json!("weir:test");
        cluster["metadata"]["generation"] = json!(100);
        cluster["metadata"]["resourceVersion"] = json!("changed");
    });
    let is_read = (Method::GET, CLUSTER.to_owned());
    run_until(&world, |_| world.server.take_requests().contains(&is_read)).await;
    assert!(all_run(&world.brokers.state(), "next"), "it was to be finalized");
    run_until(&world, |state| all_run(state, "test")).await;
    assert_eq!(world.brokers.state().feature_level, 1);
}

/// Ends a broker as one whose version is too old.
fn end_as_too_old(world: &World) {
    world.brokers.state().alive.remove("default-broker-1");
    let log = "INFO starting\nweir-broker: feature level 2 is not supported; upgrade this broker\n";
    world.server.change(|objects| {
        let pod = objects.get_mut(POD).unwrap();
        pod["status"]["conditions"][0]["status"] = json!("False");
        pod["status"]["containerStatuses"] = json!([{"name": "broker",
            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"exitCode": 76, "message": log}}}]);
    });
}

#[tokio::test]
async fn a_broker_that_is_too_old_is_replaced_as_soon_as_the_image_is_corrected() {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    end_as_too_old(&world);
    world.reconcile(0).await.unwrap();
    assert!(world.server.get(POD).is_some(), "a new pod would have the same image");
    world.server.change_spec(CLUSTER, "image", json!("weir:next"));
    world.reconcile(0).await.unwrap();
    world.turn(); // the StatefulSet has a new revision
    end_as_too_old(&world);
    world.reconcile(0).await.unwrap();
    assert_eq!(world.server.notes("BrokerReplaced"), ["default-broker-1 is replaced"]);
}

#[tokio::test]
async fn a_broker_that_is_too_old_degrades_the_cluster_and_explains_itself() {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    end_as_too_old(&world);
    for _ in 0..3 {
        world.reconcile(0).await.unwrap();
    }
    let cluster = world.server.get(CLUSTER).unwrap();
    let degraded = condition(&cluster, "Degraded");
    assert_eq!(
        (&degraded["status"], &degraded["reason"]),
        (&json!("True"), &json!("VersionTooOld"))
    );
    let message = "default-broker-1: feature level 2 is not supported; upgrade this broker";
    assert_eq!(degraded["message"], message);
    assert_eq!(world.server.notes("VersionTooOld"), [message], "one event");
}
