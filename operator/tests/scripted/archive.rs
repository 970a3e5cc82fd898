//! Tests of the archive's Secret, settings and status.

use crate::ports::SECRETS;
use crate::world::{CLUSTER, PODS, SET, World, condition};
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use weir_proto::{levels, v1};

const URL: &str = "s3://east/weir";

async fn with_archive(feature_level: u32, archive: Value) -> World {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    world.brokers.state().feature_level = feature_level;
    world.server.change_spec(CLUSTER, "archive", archive);
    settle(&world).await;
    world
}

/// Runs enough turns for a roll. No broker may get the archive before it has credentials.
async fn settle(world: &World) {
    for _ in 0..40 {
        world.reconcile(0).await.unwrap();
        world.turn();

        let has_secret = world.server.get(SET).unwrap().to_string().contains("envFrom");
        for (ordinal, pod) in pods(world).iter().enumerate() {
            let has_variables = pod["spec"]["containers"][0]["envFrom"].is_array();
            assert!(!has_secret || has_variables || loaded_url(world, ordinal).is_none());
        }
    }
}

fn pods(world: &World) -> Vec<Value> {
    (0..3).map(|ordinal| world.server.get(&format!("{PODS}{ordinal}")).unwrap()).collect()
}

fn uids(world: &World) -> Vec<Value> {
    pods(world).iter().map(|pod| pod["metadata"]["uid"].clone()).collect()
}

fn loaded_url(world: &World, ordinal: usize) -> Option<String> {
    let state = world.brokers.state();
    let loaded = state.ports.loaded.get(&format!("default-broker-{ordinal}"))?;
    Some(loaded.settings.archive.as_ref()?.url.clone())
}

fn reason(world: &World, kind: &str) -> Value {
    condition(&world.server.get(CLUSTER).unwrap(), kind)["reason"].clone()
}

fn write_secret(world: &World, key: &str) {
    let data = json!({"AWS_SECRET_ACCESS_KEY": ByteString(key.into())});
    let secret = json!({"metadata": {"name": "bucket"}, "data": data});
    world.server.change(|objects| objects.insert(format!("{SECRETS}/bucket"), secret));
}

#[tokio::test]
async fn a_new_or_rotated_secret_rolls_the_pods_and_a_missing_one_changes_nothing() {
    let world = with_archive(levels::SAFEGUARDS, json!({"url": URL, "secretName": "bucket"})).await;
    assert_eq!(reason(&world, "Archiving"), "SecretNotFound");
    assert_eq!(loaded_url(&world, 0), None);

    for key in ["first", "second"] {
        let before = uids(&world);
        write_secret(&world, key);
        settle(&world).await;
        assert!(uids(&world).iter().all(|uid| !before.contains(uid)));
        assert_eq!(loaded_url(&world, 0).as_deref(), Some(URL));
    }

    let before = uids(&world);
    world.server.change(|objects| objects.remove(&format!("{SECRETS}/bucket")));
    settle(&world).await;
    assert_eq!(reason(&world, "Archiving"), "SecretNotFound");
    assert_eq!(reason(&world, "Ready"), "Serving");
    assert_eq!((uids(&world), loaded_url(&world, 0).as_deref()), (before, Some(URL)));
}

#[tokio::test]
async fn the_pods_can_read_a_removed_archive_until_its_secret_is_deleted() {
    let world = with_archive(levels::SAFEGUARDS, json!({"url": URL, "secretName": "bucket"})).await;
    write_secret(&world, "key");
    settle(&world).await;
    let before = uids(&world);

    world.server.change_spec(CLUSTER, "archive", Value::Null);
    settle(&world).await;
    assert_eq!((uids(&world), loaded_url(&world, 0)), (before, None));

    world.server.change(|objects| objects.remove(&format!("{SECRETS}/bucket")));
    settle(&world).await;
    assert!(pods(&world).iter().all(|pod| pod["spec"]["containers"][0]["envFrom"].is_null()));
}

#[tokio::test]
async fn a_promotion_and_a_demotion_reach_the_brokers_without_a_roll() {
    let world = with_archive(levels::ARCHIVE, json!({"url": URL})).await;
    let before = uids(&world);

    world.server.change_spec(CLUSTER, "archive", json!({"url": URL, "demoted": true}));
    world.server.change_spec(CLUSTER, "standby", json!({"promote": 7, "replaces": "c"}));
    settle(&world).await;

    let loaded = world.brokers.state().ports.loaded["default-broker-0"].settings.clone();
    assert!(loaded.archive.unwrap().demoted);
    assert_eq!(loaded.standby.unwrap().replaces.as_deref(), Some("c"));
    assert_eq!(uids(&world), before);
}

#[tokio::test]
async fn brokers_get_no_archive_that_they_cannot_use() {
    for (level, url, expected) in [
        (levels::QUEUES, URL, "FeatureLevelTooLow"),
        (levels::SAFEGUARDS, "file:///data/archive", "Invalid"),
    ] {
        let world = with_archive(level, json!({"url": url})).await;
        assert_eq!((reason(&world, "Archiving"), loaded_url(&world, 0)), (json!(expected), None));
    }
}

#[tokio::test]
async fn the_status_follows_the_controller_and_is_not_written_for_each_point() {
    let world = with_archive(levels::SAFEGUARDS, json!({"url": URL})).await;
    let report = async |state: v1::ArchiveState, number| {
        world.brokers.state().archive = Some(v1::ArchiveStatus {
            url: URL.into(),
            state: state.into(),
            newest: Some(v1::ArchivePoint { number, time_ms: 1_000 }),
            ..Default::default()
        });
        world.reconcile(0).await.unwrap();
        world.server.get(CLUSTER).unwrap()["status"].clone()
    };

    let first = report(v1::ArchiveState::Current, 1).await;
    assert_eq!(first["archive"]["newest"], json!({"number": 1, "time": "1970-01-01T00:00:01Z"}));
    assert_eq!(report(v1::ArchiveState::Current, 2).await, first);

    report(v1::ArchiveState::BucketUnreachable, 2).await;
    assert_eq!(reason(&world, "Archiving"), "BucketUnreachable");
    assert_eq!(reason(&world, "Ready"), "Serving");

    world.server.change_spec(CLUSTER, "archive", Value::Null);
    let removed = report(v1::ArchiveState::Current, 3).await;
    assert!(removed["archive"].is_null() && !removed.to_string().contains("Archiving"));
}
