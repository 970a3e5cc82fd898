//! Clients and subscriptions that lack a grant.

use super::site::{CLUSTER, MESSAGES, Site, until};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tonic::Code;
use weir_harness::manual::runbook;

const POLICY: &str = "AccessPolicy/readers";

/// More than six requests a minute, in the five minutes over which the alerts take their rate.
pub(super) const REFUSALS: u32 = 31;

fn reading_orders(subject: &Value) -> Value {
    json!({"rules": [{"from": [subject], "allow": ["Read"], "topics": ["orders"]}]})
}

/// Applies the policies that the command of a section suggests, and waits until they are in force.
pub(super) async fn apply_suggestions(site: &Site, heading: &str) -> Result<()> {
    let cluster = format!("{}/default", site.namespace);
    let suggest =
        runbook(heading).command("weir access suggest").replace("NAMESPACE/NAME", &cluster);
    let script = format!(
        "{suggest} > policies.yaml\n\
         kubectl apply -f policies.yaml\n\
         kubectl wait -f policies.yaml --for condition=Ready --timeout 3m"
    );
    site.run(&script).await.map(drop)
}

/// Drill: AccessDenied
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_policy_lets_a_subscription_of_another_namespace_begin_and_continue() -> Result<()> {
    let site = Site::start("owner").await?;
    let billing = site.neighbour("billing").await?;
    site.change(CLUSTER, json!({"allowedNamespaces": ["billing"]})).await?;
    let copy = "Subscription/copy";
    let spec =
        json!({"topic": "owner/orders", "start": "earliest", "clusterRef": site.reference()});
    billing.declare(copy, spec).await?;
    billing.shows(copy, "AccessDenied").await?;

    let subject = runbook("AccessDenied").command("{subscription");
    let subject = serde_yaml_ng::from_str(&subject.replace("NAMESPACE/NAME", "billing/copy"))?;
    site.declare(POLICY, reading_orders(&subject)).await?;
    billing.recovers(copy, "AccessDenied").await?;
    assert_eq!(site.backlog("billing/copy").await?, MESSAGES);

    site.delete(POLICY).await?;
    billing.shows(copy, "AccessDenied").await?;
    site.run("weir publish orders meanwhile").await?;

    site.declare(POLICY, reading_orders(&subject)).await?;
    billing.recovers(copy, "AccessDenied").await?;
    assert_eq!(site.backlog("billing/copy").await?, "meanwhile\n");
    Ok(())
}

/// Drill: WeirAccessDenied
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn denials_end_with_a_policy_that_is_in_force() -> Result<()> {
    let site = Site::start("denials").await?;
    let reports = site.neighbour("reports").await?;
    let token = reports.token_for(&site.audience()).await?;
    let channel = site.channel().await?;
    let denied = async || site.metric("weir_authorization_denied_total", "").await;

    // The policy is in the namespace of the client instead of that of the topic.
    let policy = reading_orders(&json!({"serviceAccount": "reports/ops"}));
    reports.declare(POLICY, policy.clone()).await?;
    for _ in 0..REFUSALS {
        assert_eq!(site.read(&channel, &token).await.unwrap_err().code(), Code::PermissionDenied);
    }
    ensure!(denied().await? >= f64::from(REFUSALS));

    site.logs(&[r#""kind":"authz""#, "reports:ops", "Read", "denials/orders"]).await?;
    let list = runbook("WeirAccessDenied").command("kubectl get");
    site.prints(&list, &["reports", "readers", "False"]).await?;
    site.declare(POLICY, policy).await?;
    until("the client reads", async || Ok(site.read(&channel, &token).await?)).await?;

    let before = denied().await?;
    site.read(&channel, &token).await?;
    assert_eq!(denied().await?, before);
    site.has_messages().await
}

/// Drill: WeirAccessWouldBeDenied
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn the_suggested_policies_keep_a_client_working_in_mode_enforce() -> Result<()> {
    let site = Site::start("audited").await?;
    let analytics = site.neighbour("analytics").await?;
    let token = analytics.token_for(&site.audience()).await?;
    let channel = site.channel().await?;
    let ungranted = async || site.metric("weir_access_would_deny_total", "").await;

    site.configure(json!({"authorization": {"mode": "Audit"}})).await?;
    site.read(&channel, &token).await?;
    ensure!(ungranted().await? > 0.0);

    apply_suggestions(&site, "WeirAccessWouldBeDenied").await?;
    until("the client has a grant", async || {
        let before = ungranted().await?;
        site.read(&channel, &token).await?;
        ensure!(ungranted().await? == before);
        Ok(())
    })
    .await?;

    site.configure(json!({"authorization": {"mode": "Enforce"}})).await?;
    site.holds(CLUSTER, "Secured").await?;
    site.read(&channel, &token).await?;
    site.has_messages().await
}
