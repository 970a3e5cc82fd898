//! An operator that does not lead.

use super::clients::page;
use super::site::{Site, until};
use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use weir_harness::manual::runbook;

/// Drill: WeirOperatorNotReconciling
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn changes_wait_until_the_operator_may_hold_its_lease_again() -> Result<()> {
    let site = Site::of_chart().await?;
    let selector = runbook("WeirOperatorNotReconciling").command("-l ");
    let ip = site.run(&format!("kubectl get pods {selector} -o jsonpath={{..podIP}}")).await?;
    let reports = async |sample: &str| {
        until(sample, async || {
            ensure!(page(&ip, "metrics").await?.lines().any(|line| line == sample));
            Ok(())
        })
        .await
    };
    reports("weir_operator_leader 1").await?;

    site.delete("RoleBinding/weir-operator").await?;
    let diagnosis = async {
        reports("weir_operator_leader 0").await?;
        site.declare("Topic/pending", json!({"partitions": 1})).await?;
        site.has_messages().await.context("brokers remain in service")?;
        site.prints(&format!("kubectl logs {selector}"), &["lease", "forbidden"]).await?;
        ensure!(site.get("Topic/pending").await?["status"]["observedGeneration"] != 1);

        let readiness = page(&ip, "readyz").await?;
        ensure!(readiness.contains("lease"), "/readyz says {readiness}");
        Ok(())
    };
    let result = diagnosis.await;

    site.k.install(None, &[])?;
    reports("weir_operator_leader 1").await?;
    site.ready("Topic/pending").await?;
    result
}
