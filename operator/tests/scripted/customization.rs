//! Tests of the labels, annotations, probes and traffic policies that a spec gives to its objects.

use crate::sample::sample;
use crate::world::{CLAIM, CLUSTER, PODS, SET, World, condition};
use http::Method;
use serde_json::{Value, json};

const SERVICES: &str = "/api/v1/namespaces/shop/services";

async fn settled() -> World {
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    world
}

/// Changes a field of the spec, and runs enough turns to replace the StatefulSet.
async fn change(world: &World, field: &str, value: Value) {
    world.server.change_spec(CLUSTER, field, value);
    for _ in 0..6 {
        world.turn();
        let _ = world.reconcile(0).await;
    }
}

/// Returns a field of the metadata of the three pods or claims.
fn metadata(world: &World, prefix: &str, field: &str) -> Vec<Value> {
    let objects = (0..3).map(|ordinal| world.server.get(&format!("{prefix}{ordinal}")).unwrap());
    objects.map(|object| object["metadata"][field].clone()).collect()
}

fn claim_template(world: &World) -> Value {
    world.server.get(SET).unwrap()["spec"]["volumeClaimTemplates"][0]["metadata"].clone()
}

fn progressing(world: &World) -> String {
    condition(&world.server.get(CLUSTER).unwrap(), "Progressing").to_string()
}

fn storage_of(team: &str) -> Value {
    json!({"metadata": {"labels": {"team": team}, "annotations": {"backup": "daily"}}})
}

#[tokio::test]
async fn claims_follow_the_spec_without_a_restart_and_keep_the_keys_of_others() {
    let world = settled().await;
    let uids = || [PODS, CLAIM].map(|prefix| metadata(&world, prefix, "uid"));
    let before = uids();
    world.server.change(|objects| {
        objects.get_mut(&format!("{CLAIM}0")).unwrap()["metadata"]["labels"] = json!({"a": "b"});
    });

    for team in ["shop", "bank"] {
        change(&world, "storage", storage_of(team)).await;
        assert!(metadata(&world, CLAIM, "labels").iter().all(|labels| labels["team"] == team));

        let template = claim_template(&world);
        assert_eq!(template["labels"], json!({"team": team}));
        assert_eq!(template["annotations"]["backup"], "daily");
        assert_eq!(metadata(&world, CLAIM, "annotations")[0], template["annotations"]);
    }

    world.server.take_requests();
    world.reconcile(0).await.unwrap();
    let mut requests = world.server.take_requests().into_iter();
    assert!(requests.all(|(method, path)| method == Method::GET || !path.starts_with(CLAIM)));

    change(&world, "storage", json!({})).await;
    assert_eq!(metadata(&world, CLAIM, "labels"), [json!({"a": "b"}), json!({}), json!({})]);
    assert_eq!(metadata(&world, CLAIM, "annotations"), vec![json!({}); 3]);
    assert_eq!(claim_template(&world), json!({"name": "data"}));
    assert_eq!(uids(), before);
}

#[tokio::test]
async fn claims_get_their_labels_if_the_operator_ends_after_any_change() {
    let whole = settled().await;
    let before = whole.server.changes();
    change(&whole, "storage", storage_of("shop")).await;

    for at in sample(before + 1..=whole.server.changes()) {
        let world = settled().await;
        world.server.end_at(at);
        change(&world, "storage", storage_of("shop")).await;
        assert_eq!(metadata(&world, CLAIM, "labels"), vec![json!({"team": "shop"}); 3], "{at}");
        assert_eq!(claim_template(&world), claim_template(&whole), "{at}");
    }
}

#[tokio::test]
async fn an_invalid_label_is_reported_and_the_last_valid_ones_stay() {
    let world = settled().await;
    change(&world, "storage", storage_of("shop")).await;
    let set = world.server.get(SET);

    change(&world, "storage", storage_of("two words")).await;
    assert!(progressing(&world).contains("spec.storage.metadata"), "{}", progressing(&world));
    assert_eq!(metadata(&world, CLAIM, "labels"), vec![json!({"team": "shop"}); 3]);
    assert_eq!(world.server.get(SET), set);
}

#[tokio::test]
async fn a_refused_label_is_reported_and_does_not_stop_scaling() {
    let world = settled().await;
    world.server.refuse(&format!("{CLAIM}0"), Some(403));
    change(&world, "storage", storage_of("shop")).await;
    assert!(progressing(&world).contains("denied by a webhook"), "{}", progressing(&world));
    assert_eq!(metadata(&world, CLAIM, "labels")[1]["team"], "shop");

    world.server.change_spec(CLUSTER, "brokers", json!(4));
    world.until_settled(4, &mut |_| 0).await;
}

#[tokio::test]
async fn each_service_gets_its_own_settings() {
    let world = World::new().await;
    let role = |role: &str| json!({"labels": {"role": role}, "annotations": {"role": role}});
    let services = json!({"client": role("c"), "brokers": role("b"), "admin": role("a"),
        "preferSameZone": true});
    world.server.change_spec(CLUSTER, "services", services);

    let exposure = json!({"hosts": ["b{ordinal}.example.org"], "bootstrapHost": "example.org",
        "labels": {"role": "e"}, "annotations": {"role": "e"}, "externalTrafficPolicy": "Local"});
    let listeners = json!([{"name": "grpc"}, {"name": "out", "port": 8443, "exposure": exposure}]);
    world.server.change_spec(CLUSTER, "listeners", listeners);
    world.until_settled(3, &mut |_| 0).await;

    for (name, role, policy) in [
        ("default", "c", None),
        ("default-brokers", "b", None),
        ("default-admin", "a", None),
        ("default-broker-2-out", "e", Some("Local")),
        ("default-bootstrap-out", "e", Some("Local")),
    ] {
        let service = world.server.get(&format!("{SERVICES}/{name}")).unwrap();
        assert_eq!(service["metadata"]["labels"]["role"], role, "{name}");
        assert_eq!(service["metadata"]["labels"]["weir.dev/cluster"], "default", "{name}");
        assert_eq!(service["metadata"]["annotations"]["role"], role, "{name}");
        assert_eq!(service["spec"]["selector"].get("role"), None, "{name}");
        assert_eq!(service["spec"]["externalTrafficPolicy"].as_str(), policy, "{name}");
        assert_eq!(service["spec"]["trafficDistribution"] == "PreferClose", name == "default");
    }
}

#[tokio::test]
async fn a_roll_changes_only_the_given_fields_of_the_probes() {
    let world = settled().await;
    let broker = || world.server.get(&format!("{PODS}0")).unwrap()["spec"]["containers"][0].clone();
    let mut wanted = broker();
    wanted["startupProbe"]["failureThreshold"] = json!(900);
    wanted["livenessProbe"]["periodSeconds"] = json!(30);
    wanted["livenessProbe"]["timeoutSeconds"] = json!(20);

    let probes = json!({"startup": {"failureThreshold": 900},
        "liveness": {"periodSeconds": 30, "timeoutSeconds": 20}});
    change(&world, "probes", probes).await;
    world.until_settled(3, &mut |_| 0).await;
    assert_eq!(broker(), wanted);
}
