//! Subscriptions without consumers. A resource's `expireAfter` is at least an hour, so these drills
//! shorten the wait.

use super::preload::SLOW_CLOCK;
use super::site::{CLUSTER, MESSAGES, ORDERS, Site, until};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use weir_e2e::security::direct::with_token;
use weir_proto::v1;
use weir_proto::v1::admin_client::AdminClient;

const MAIL: &str = "Subscription/mail";

/// Drill: Expired
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_consumer_keeps_a_subscription_that_is_expiring() -> Result<()> {
    // The subscription begins 50 minutes ago.
    let site = Site::empty("expiring").await?;
    site.create_cluster(json!({"template": site.preloading(SLOW_CLOCK).await?})).await?;
    site.declare(ORDERS, json!({"partitions": 1})).await?;
    site.declare(MAIL, json!({"topic": "orders", "expireAfter": "1h"})).await?;
    site.holds(MAIL, "Expiring").await?;

    site.roll_to(Value::Null).await?;
    site.fill().await?;
    site.ready(MAIL).await?;
    site.holds(MAIL, "Expiring").await?;

    assert_eq!(site.backlog("mail").await?, MESSAGES);
    site.recovers(MAIL, "Expiring").await
}

/// Drill: Expired
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_change_of_its_spec_creates_an_expired_subscription_again() -> Result<()> {
    let site = Site::start("expired").await?;
    let spec = json!({"topic": "orders", "start": "earliest", "expireAfter": "1h"});
    site.declare(MAIL, spec).await?;
    site.ready(MAIL).await?;

    // An invalid default keeps the operator from restoring the hour.
    site.change(CLUSTER, json!({"subscriptionDefaults": {"messageTtl": "50000d"}})).await?;
    site.shows(MAIL, "Invalid").await?;
    expire_early(&site).await?;
    site.change(CLUSTER, json!({"subscriptionDefaults": null})).await?;
    site.holds(MAIL, "Expired").await?;

    site.change(MAIL, json!({"expireAfter": "2h"})).await?;
    site.recovers(MAIL, "Expired").await?;
    assert_eq!(site.backlog("mail").await?, MESSAGES);
    Ok(())
}

/// Lowers the time in the broker to a second, and waits until it has deleted the subscription.
async fn expire_early(site: &Site) -> Result<()> {
    let metadata = &site.get(MAIL).await?["metadata"];
    let request = v1::ApplySubscriptionRequest {
        name: format!("{}/mail", site.namespace),
        spec: Some(v1::SubscriptionSpec {
            topic: format!("{}/orders", site.namespace),
            expire_after_ms: Some(1_000),
            ..Default::default()
        }),
        owner_uid: metadata["uid"].as_str().context("a uid")?.to_owned(),
        generation: metadata["generation"].as_u64().context("a generation")?,
    };
    let request = with_token(&site.token().await?, request);
    AdminClient::new(site.channel().await?).apply_subscription(request).await?;

    until("the subscription has expired", async || {
        ensure!(!site.run("weir subscription list").await?.contains("mail"));
        Ok(())
    })
    .await
}
