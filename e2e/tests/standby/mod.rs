//! Recovery from an archive, and switches between a primary and its standby, under transactions.

mod bank;
mod region;

use crate::resource_remedies::site::{CLUSTER, Site, until};
use anyhow::{Result, ensure};
use bank::{Bank, audit, entries};
use region::{Region, SECRET, url};
use serde_json::{Value, json};
use std::time::Duration;
use weir_client::Client;
use weir_e2e::HOST;
use weir_harness::s3::S3;

const LOSS_MAX: Duration = Duration::from_secs(30);

/// Drill: PromotionRefused
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-standby"]
async fn one_apply_recovers_a_cluster_that_has_lost_all_volumes() -> Result<()> {
    let s3 = S3::start(HOST).with_bucket("archives");
    let site = Site::beside_operator("lost").await?;
    let region = Region::new(&site, &site, 3, &s3).await?;
    region.apply("lost", None).await?;
    let client = region.serving().await?;
    let bank = Bank::default();
    bank.transfer(&client, 20).await?;
    let early = audit(&client).await?;

    // A cluster that still has its data ignores the request.
    let lost_id = region.cluster_id().await?;
    let recovery = json!({"promote": "exact", "replaces": lost_id});
    let pods = region.pods().await?;
    region.apply("lost", Some(recovery.clone())).await?;
    site.shows(CLUSTER, "PromotionRefused").await?;
    region.apply("lost", None).await?;
    site.shows(CLUSTER, "Current").await?;
    ensure!(region.pods().await? == pods, "the pods were replaced");
    ensure!(entries(&client).await? == early, "the accounts have changed");

    // More transfers than may be lost precede the loss.
    let loss = async {
        tokio::time::sleep(LOSS_MAX + Duration::from_secs(10)).await;
        region.lose_volumes().await
    };
    bank.transfer_during(&client, loss).await?;

    region.apply("lost", Some(recovery)).await?;
    until("the brokers have formed a new cluster", async || {
        ensure!(region.cluster_id().await? != lost_id, "the status has the old id");
        Ok(())
    })
    .await?;
    let client = region.serving().await?;

    let recovered = audit(&client).await?;
    ensure!(recovered.is_superset(&early), "entries are missing, or have other offsets");
    let lost = bank.resume(&recovered)?;
    println!("{} transfers are recovered, and those of {lost:?} are lost", bank.transfers());
    ensure!(lost.is_none_or(|lost| lost <= LOSS_MAX), "the transfers of {lost:?} are lost");

    continues(&bank, &client).await?;
    let events = site.run("kubectl get events --field-selector reason=Recreated -o name").await?;
    ensure!(events.is_empty(), "topics were created again: {events}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-standby"]
async fn a_switch_to_a_standby_and_back_loses_and_duplicates_nothing() -> Result<()> {
    let s3 = S3::start(HOST).with_bucket("archives");
    let home = Site::beside_operator("east").await?;
    let remote = home.neighbour("west").await?;
    let east = Region::new(&home, &home, 1, &s3).await?;
    let west = Region::new(&remote, &home, 1, &s3).await?;
    let bank = Bank::default();

    east.apply("east", None).await?;
    east.serving().await?;
    west.apply("west", Some(standby_of("east"))).await?;
    switch(&bank, &east, &west).await?;

    east.delete().await?;
    east.apply("east-again", Some(standby_of("west"))).await?;
    switch(&bank, &west, &east).await
}

fn standby_of(prefix: &str) -> Value {
    json!({"source": {"url": url(prefix), "secretName": SECRET}})
}

/// Demotes a primary under load, and promotes its standby.
async fn switch(bank: &Bank, primary: &Region<'_>, standby: &Region<'_>) -> Result<()> {
    let primary_id = primary.cluster_id().await?;
    standby.reports("role", json!("Standby")).await?;
    standby.reports("sourceClusterId", json!(primary_id)).await?;
    standby.site.ready(CLUSTER).await?;
    standby.topics_show("ClusterStandby").await?;
    let pods = [primary.pods().await?, standby.pods().await?];

    let client = primary.serving().await?;
    bank.transfer(&client, 10).await?;
    let early = audit(&client).await?;
    let demotion = primary.site.change(CLUSTER, json!({"archive": {"demoted": true}}));
    bank.transfer_during(&client, demotion).await?;
    primary.reports("final", json!(true)).await?;
    primary.topics_show("ClusterStandby").await?;

    let promotion = json!({"standby": {"promote": "final", "replaces": primary_id}});
    standby.site.change(CLUSTER, promotion).await?;
    let client = standby.serving().await?;
    ensure!([primary.pods().await?, standby.pods().await?] == pods, "pods were replaced");

    let taken_over = audit(&client).await?;
    ensure!(taken_over.is_superset(&early), "entries are missing, or have other offsets");
    let lost = bank.resume(&taken_over)?;
    ensure!(lost.is_none(), "the transfers of {lost:?} are lost");
    continues(bank, &client).await
}

/// Checks that a promoted cluster stores new transfers, and takes none for a duplicate.
async fn continues(bank: &Bank, client: &Client) -> Result<()> {
    bank.transfer(client, 10).await?;
    let lost = bank.resume(&audit(client).await?)?;
    ensure!(lost.is_none(), "new transfers are missing");
    Ok(())
}
