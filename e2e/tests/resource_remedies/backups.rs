//! Backups that fail, and data that needs one.

use super::site::{MESSAGES, ORDERS, Site, until};
use anyhow::{Context as _, Result, ensure};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::json;
use std::collections::BTreeMap;
use weir_e2e::{HOST, LONG};
use weir_harness::manual::{runbook, section};
use weir_harness::s3::S3;

const CRON_JOB: &str = "CronJob/weir-backup";

/// Age of the last backup from which the alert fires.
const AGE_MAX: SignedDuration = SignedDuration::from_hours(26);

/// Drill: Recreated
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_recreated_topic_is_restored_or_deleted_for_good() -> Result<()> {
    let site = Site::start("recreated").await?;
    let mail = "Subscription/mail";
    site.declare(mail, json!({"topic": "orders", "start": "earliest"})).await?;
    site.ready(mail).await?;
    site.run("weir consume --subscription mail --max 1").await?;
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("monday.backup").display().to_string();
    site.run(&format!("weir backup {file}; weir topic delete orders")).await?;

    for object in [ORDERS, mail] {
        site.prints("kubectl get events", &["Recreated", &object.to_lowercase()]).await?;
        site.ready(object).await?;
    }
    assert_eq!(site.run("weir consume orders --until-end -o raw").await?, "");

    let restore = section("operations/backup.md", "Restoring").command("weir restore");
    site.run(&format!("{restore} {file}")).await?;
    site.has_messages().await?;
    assert_eq!(site.backlog("mail").await?, MESSAGES.trim_start_matches("first\n"));

    // The default of a Topic is to retain its data.
    site.change(ORDERS, json!({"deletionPolicy": "Delete"})).await?;
    site.ready(ORDERS).await?;
    site.delete(mail).await?;
    site.delete(ORDERS).await?;
    ensure!(!site.run("weir topic list").await?.contains("orders"));
    Ok(())
}

/// Returns the age of the time that kube-state-metrics exports for the alert.
async fn age_of_backup(site: &Site) -> Result<SignedDuration> {
    let status = &site.get(CRON_JOB).await?["status"];
    let last = status["lastSuccessfulTime"].as_str().context("no backup has succeeded")?;
    Ok(Timestamp::now().duration_since(last.parse()?))
}

/// Drill: WeirBackupTooOld
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_job_of_the_charts_cron_job_makes_up_for_failed_backups() -> Result<()> {
    let s3 = S3::start(HOST);
    let site = Site::of_chart().await?;
    let section = runbook("WeirBackupTooOld");
    let status =
        json!({"status": {"lastSuccessfulTime": format!("{:.0}", Timestamp::now() - AGE_MAX)}});
    site.run(&format!("kubectl patch {CRON_JOB} --subresource status -p '{status}'")).await?;

    let variables = BTreeMap::from_iter(s3.variables());
    let endpoint = variables["AWS_ENDPOINT_URL"];
    site.prints(&format!("curl -sS --noproxy '*' {endpoint}"), &["xml"]).await?;
    let mut outdated = variables.clone();
    outdated.insert("AWS_SECRET_ACCESS_KEY", "outdated");
    site.apply("Secret/s3", json!({"stringData": outdated})).await?;
    site.run("kubectl create job --from=cronjob/weir-backup nightly").await?;
    site.prints(&section.command("kubectl logs"), &["403"]).await?;
    site.run("kubectl delete job nightly").await?;
    ensure!(age_of_backup(&site).await? > AGE_MAX);

    site.apply("Secret/s3", json!({"stringData": variables})).await?;
    site.run(&section.command("kubectl create job")).await?;
    until("the backup counts", async || {
        ensure!(age_of_backup(&site).await? < AGE_MAX);
        Ok(())
    })
    .await?;
    site.run("kubectl delete job now").await?;
    site.has_messages().await
}

/// Drill: WeirBackupTooOld
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_backup_of_the_charts_cluster_skips_a_partition_without_a_leader() -> Result<()> {
    let site = Site::of_chart().await?;
    let fragile = "Topic/fragile";
    site.declare(fragile, json!({"partitions": 1, "replicas": 1, "deletionPolicy": "Delete"}))
        .await?;
    site.ready(fragile).await?;
    let status = &site.get(fragile).await?["status"];
    site.stop_brokers(status["partitions"][0]["leader"].as_str().context("a leader")?).await?;

    let folder = tempfile::tempdir()?;
    let enter = format!("cd {}", folder.path().display());
    let rescue = section("operations/backup.md", "Partitions without a leader");
    let rescue = rescue.block(&runbook("WeirBackupTooOld").command("--skip"));
    let complete = site.run("weir backup complete.backup").await;
    let partial = site.run(&format!("{enter}\n{rescue}")).await;

    site.delete("ResourceQuota/full").await?;
    site.k.settled(3, LONG).await?;
    site.delete(fragile).await?;
    ensure!(complete.as_ref().is_err_and(|e| e.to_string().contains("fragile")), "{complete:?}");
    partial?;

    site.run(&format!("{enter}; weir restore rescue.backup --topic weir/orders --as weir/saved"))
        .await?;
    assert_eq!(site.run("weir consume saved --until-end -o raw").await?, MESSAGES);
    Ok(())
}
