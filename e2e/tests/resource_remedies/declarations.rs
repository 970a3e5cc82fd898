//! Resources that contradict themselves, each other or their cluster.

use super::site::{CLUSTER, MESSAGES, ORDERS, Site};
use anyhow::{Result, ensure};
use serde_json::json;
use weir_harness::manual::runbook;

const MAIL: &str = "Subscription/mail";

/// Drill: Refused
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_refusal_names_the_field_to_correct() -> Result<()> {
    let site = Site::start("refusals").await?;
    site.declare(MAIL, json!({"topic": "orders", "start": "earliest"})).await?;
    site.ready(MAIL).await?;

    for (object, field, mistake, reason) in [
        (ORDERS, "retention", json!({"time": "50000d"}), "Invalid"),
        (MAIL, "deadLetter", json!({"topic": "orders"}), "Invalid"),
        (CLUSTER, "topicDefaults", json!({"retention": {"time": "50000d"}}), "Invalid"),
        (MAIL, "filter", json!("headers.amount > 100"), "Refused"),
    ] {
        let before = site.get(object).await?["spec"].take();
        site.change(object, json!({field: mistake})).await?;
        let message = site.shows(object, reason).await?;
        ensure!(message.contains(field), "{message}");

        site.change(object, json!({field: null})).await?;
        site.change(object, before).await?;
        site.recovers(object, reason).await?;
    }
    assert_eq!(site.backlog("mail").await?, MESSAGES);
    Ok(())
}

/// Drill: Conflict
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_conflict_ends_when_a_resource_is_deleted_or_an_object_is_handed_over() -> Result<()> {
    let site = Site::start("conflicts").await?;
    let twin = "Topic/twin";
    for (unneeded, needed) in [(twin, ORDERS), (ORDERS, twin)] {
        let spec = json!({"topicName": "orders", "partitions": 1, "deletionPolicy": "Delete"});
        site.declare(twin, spec).await?;
        site.shows(twin, "Conflict").await?;

        site.delete(unneeded).await?;
        site.recovers(needed, "Conflict").await?;
        site.has_messages().await?;
    }

    let policy = "NetworkPolicy/default-broker";
    site.change(CLUSTER, json!({"networkPolicy": {"enabled": false}})).await?;
    site.gone(policy).await?;
    site.declare(policy, json!({"podSelector": {}, "ingress": [{}]})).await?;
    site.change(CLUSTER, json!({"networkPolicy": null})).await?;
    site.shows(CLUSTER, "Conflict").await?;

    let label = runbook("Conflict").command("weir.dev/").replace("NAME", "default");
    site.run(&format!("kubectl label {policy} {label}")).await?;
    site.recovers(CLUSTER, "Conflict").await?;
    assert_eq!(site.get(policy).await?["metadata"]["ownerReferences"][0]["name"], "default");
    site.has_messages().await
}

/// Drill: TooFewBrokers
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_topic_is_created_with_fewer_replicas_or_more_brokers() -> Result<()> {
    let site = Site::start("few").await?;
    for (topic, changed, remedy) in [
        ("Topic/narrow", "Topic/narrow", json!({"replicas": 1})),
        ("Topic/wide", CLUSTER, json!({"brokers": 3})),
    ] {
        site.declare(topic, json!({"partitions": 1, "replicas": 3})).await?;
        site.shows(topic, "TooFewBrokers").await?;

        site.change(changed, remedy).await?;
        site.recovers(topic, "TooFewBrokers").await?;
    }
    site.has_messages().await
}

/// Drill: TopicNotFound
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_missing_topic_is_declared_or_no_longer_named() -> Result<()> {
    let site = Site::start("missing").await?;
    for (object, spec, kind, name) in [
        ("Subscription/early", json!({"topic": "carts"}), "Topic", "carts"),
        (
            "Subscription/fails",
            json!({"topic": "orders", "deadLetter": {"topic": "dead"}}),
            "Topic",
            "dead",
        ),
        ("Exchange/to-topic", json!({"bindings": [{"topic": "paid"}]}), "Topic", "paid"),
        ("Exchange/to-exchange", json!({"bindings": [{"exchange": "audit"}]}), "Exchange", "audit"),
    ] {
        site.declare(object, spec).await?;
        ensure!(site.shows(object, "TopicNotFound").await?.contains(name));

        site.declare(&format!("{kind}/{name}"), json!({})).await?;
        site.recovers(object, "TopicNotFound").await?;
    }

    site.declare("Exchange/stale", json!({"bindings": [{"topic": "absent"}]})).await?;
    site.shows("Exchange/stale", "TopicNotFound").await?;
    site.change("Exchange/stale", json!({"bindings": []})).await?;
    site.recovers("Exchange/stale", "TopicNotFound").await?;

    site.declare(MAIL, json!({"topic": "order", "start": "earliest"})).await?;
    site.shows(MAIL, "TopicNotFound").await?;
    site.delete(MAIL).await?;
    site.declare(MAIL, json!({"topic": "orders", "start": "earliest"})).await?;
    site.ready(MAIL).await?;
    assert_eq!(site.backlog("mail").await?, MESSAGES);
    Ok(())
}
