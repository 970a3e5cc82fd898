//! What deleting and seeking take away, for the question before them.

use crate::counted;
use weir_admin::redrive::read_by;
use weir_admin::survey::partition_count;
use weir_admin::words::{listed, size};
use weir_client::consumer::From;
use weir_client::{Client, Cluster, Error};
use weir_proto::v1;

/// Remark about an object that a resource declares.
pub(super) const DECLARED: &str = "\nA resource declares it, so the operator will create it anew.";

/// Returns "at least" for a sum that lacks the reports of some partitions.
fn bound(reported: usize, partitions: usize) -> &'static str {
    if reported < partitions { "at least " } else { "" }
}

pub(super) async fn of_topic(client: &Client, name: &str) -> Result<String, Error> {
    let topic = client.topic(name, v1::Action::Manage).await?;
    let cluster = client.cluster();
    let schedules = cluster.metadata.topics.iter().filter(|log| log.scheduled_for == topic.name);
    let names = Vec::from_iter(schedules.chain([&topic]).map(|log| log.name.clone()));
    let reports = client.describe(&names).await?;
    let (own, scheduled): (Vec<_>, Vec<_>) = reports.iter().partition(|p| p.topic == topic.name);
    let records = own.iter().map(|log| log.high_watermark - log.start_offset).sum();
    let mut text = format!(
        "This deletes topic {} with {}{} ({}).",
        topic.name,
        bound(own.len(), topic.partitions.len()),
        counted(records, "record"),
        size(own.iter().map(|log| log.log_bytes).sum())
    );
    let scheduled = scheduled.iter().flat_map(|log| &log.subscriptions).map(|s| s.backlog).sum();
    if scheduled > 0 {
        text += &format!("\nIt also deletes {}.", counted(scheduled, "scheduled message"));
    }
    let is_bound = |of: &&v1::Subscription| {
        !of.internal && of.spec.as_ref().is_some_and(|spec| spec.topic == topic.name)
    };
    let readers = cluster.metadata.subscriptions.iter().filter(is_bound);
    let readers: Vec<&str> = readers.map(|of| of.name.as_str()).collect();
    if !readers.is_empty() {
        text += &format!("\nIt also deletes its subscriptions: {}.", listed(&readers));
    }
    Ok(text + if topic.owner_uid.is_empty() { "" } else { DECLARED })
}

/// Returns the number of unacknowledged messages in words.
async fn backlog(client: &Client, of: &v1::Subscription) -> Result<String, Error> {
    let reports = read_by(client, of).await?;
    let all = reports.iter().flat_map(|log| &log.subscriptions);
    let own: Vec<_> = all.filter(|status| status.subscription == of.name).collect();
    let bound = bound(own.len(), partition_count(&client.cluster(), of));
    let messages = own.iter().map(|status| status.backlog).sum();
    Ok(format!("{bound}{}", counted(messages, "unacknowledged message")))
}

pub(super) async fn of_subscription(client: &Client, name: &str) -> Result<String, Error> {
    let found = client.subscription(name, v1::Action::Manage).await?;
    let backlog = backlog(client, &found).await?;
    let mut text = format!("This deletes subscription {} with {backlog}.", found.name);
    let cluster = client.cluster();
    let snapshots = cluster.metadata.subscriptions.iter().filter(|s| s.snapshot_of == found.id);
    let snapshots: Vec<&str> = snapshots.map(|of| of.snapshot.as_str()).collect();
    if !snapshots.is_empty() {
        text += &format!("\nIt also deletes its snapshots: {}.", listed(&snapshots));
    }
    Ok(text + if found.owner_uid.is_empty() { "" } else { DECLARED })
}

/// Fails if a topic or a subscription was replaced while the user read the question.
pub(super) async fn check_unchanged(
    client: &Client,
    name: &str,
    id_in: impl Fn(&Cluster) -> Option<u64>,
) -> anyhow::Result<()> {
    let described = id_in(&client.cluster());
    let present = id_in(&*client.refresh().await?);
    anyhow::ensure!(
        present.is_none() || present == described,
        "{name} was deleted and created again meanwhile; nothing was changed"
    );
    Ok(())
}

/// `to` is `None` for a snapshot.
pub(super) async fn of_seek(
    client: &Client,
    name: &str,
    to: Option<From>,
) -> Result<String, Error> {
    let found = client.subscription(name, v1::Action::Seek).await?;
    let effect = match to {
        Some(From::Earliest) => "All retained messages are delivered again.",
        Some(From::Latest) => "Its backlog is never delivered.",
        None => "What was not acknowledged at the snapshot is delivered again.",
        Some(_) => "Those before the new position are skipped, and all later ones are delivered.",
    };
    let backlog = backlog(client, &found).await?;
    Ok(format!("This moves subscription {}, which has {backlog}. {effect}", found.name))
}
