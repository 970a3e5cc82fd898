//! Returns dead letters to the topic from which they came, for the subscription that failed to
//! process them.

use crate::survey::partition_count;
use std::collections::HashSet;
use std::time::{Duration, Instant};
use weir_client::consumer::Message;
use weir_client::subscriber::Subscriber;
use weir_client::{Client, Error, proto};
use weir_filter::redrive::Owner;

/// Time within which the brokers must answer with their metadata, and with a backlog.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Header of a dead letter with the subscription that failed to process it.
pub const FAILED: &str = "weir-dead-subscription";
/// Time without a dead letter after which the backlog is read again. Batches that cannot be decoded
/// are in the backlog, but are not delivered.
const QUIET: Duration = Duration::from_secs(1);
/// Number of dead letters that cannot be returned, in one topic, after which a redrive ends. They
/// stay leased, and a partition leases no more than this.
const LEFT_MAX: usize = 100_000;

/// Result of a redrive.
#[derive(Debug, Default)]
pub struct Redriven {
    /// Number of dead letters that were returned.
    pub count: u64,
    /// Number of dead letters that were passed over, because an earlier subscription of the same
    /// name has produced them.
    pub of_predecessors: u64,
    /// Dead letters that could not be returned, with the reasons.
    pub left: Vec<String>,
    /// True if too many could not be returned, so that later ones were not tried.
    pub is_incomplete: bool,
}

/// Returns the dead letters that were not redriven before, at most `max` of them. They are in the
/// dead-letter topic of the subscription, and in the topics that were it earlier.
pub async fn redrive(client: &Client, name: &str, max: u64) -> anyhow::Result<Redriven> {
    let mut done = Redriven::default();
    for position in open(client, name).await? {
        redrive_topic(client, name, &position, max, &mut done).await?;
    }
    Ok(done)
}

/// Returns the names of the positions that record redrives, and creates them if necessary.
pub(crate) async fn open(client: &Client, name: &str) -> Result<Vec<String>, Error> {
    let request = proto::OpenRedriveRequest { subscription: client.full_name(name) };
    let opened = client.admin().await?.open_redrive(request).await?;
    client.connect(ANSWER_WITHIN).await?;
    Ok(opened.into_inner().positions)
}

/// Returns the dead letters of one topic. The brokers move each dead letter unchanged. `own` is an
/// internal position in the topic that records which ones were redriven.
async fn redrive_topic(
    client: &Client,
    name: &str,
    own: &str,
    max: u64,
    done: &mut Redriven,
) -> anyhow::Result<()> {
    let mut waiting = backlog(client, own).await?;
    if waiting == 0 || done.count >= max {
        return Ok(());
    }
    let is_running =
        format!("another redrive of subscription {name} is running; retry after it has ended");
    let mut subscriber = Subscriber::open(client, own, Default::default())
        .await
        .map_err(|error| explain_exclusive(error, is_running))?;
    let full = client.full_name(name);
    let subscription_id = client.subscription(name, proto::Action::Describe).await?.id;
    let cluster_id = &client.cluster().metadata.cluster_id.clone();
    let mut back = HashSet::new();
    let mut left = HashSet::new();
    while done.count < max && left.len() < LEFT_MAX {
        // Messages may have been delivered twice, so only the brokers know the remaining backlog.
        if waiting == 0 {
            waiting = backlog(client, own).await?.saturating_sub(left.len() as u64);
            if waiting == 0 {
                break;
            }
        }
        let Ok(next) = tokio::time::timeout(QUIET, subscriber.next()).await else {
            waiting = 0;
            continue;
        };
        let Some(next) = next else { break };
        let delivered = next?;
        waiting = waiting.saturating_sub(1);
        let failed = delivered.message.record.header(FAILED);
        if failed.is_none_or(|failed| failed != full.as_bytes()) {
            delivered.ack();
            continue;
        }
        let owner = Owner { cluster_id, topic_id: delivered.message.topic_id, subscription_id };
        if owner.disowns(&delivered.message.record) {
            done.of_predecessors += 1;
            delivered.ack();
            continue;
        }
        let Message { topic, partition, offset, .. } = delivered.message.clone();
        if left.contains(&(partition, offset)) {
            // It stays leased, because another redelivery would revoke all later leases.
            delivered.extend(Duration::MAX);
            continue;
        }
        // The brokers publish and acknowledge each dead letter atomically.
        match delivered.give_back().await {
            Ok(_) => done.count += u64::from(back.insert((partition, offset))),
            // The partition has a new leader, which will deliver the dead letter again.
            Err(Error::Refused { reason, .. }) if reason == "NOT_DELIVERED" => waiting += 1,
            Err(error) => {
                left.insert((partition, offset));
                done.left
                    .push(format!("partition {partition} offset {offset} of {topic}: {error}"));
            }
        }
    }
    done.is_incomplete |= left.len() == LEFT_MAX;
    subscriber.close().await;
    Ok(())
}

/// Explains the refusal of a second consumer of an exclusive subscription.
pub fn explain_exclusive(error: Error, explanation: String) -> anyhow::Error {
    let is_exclusive = matches!(&error, Error::Refused { reason, .. } if reason == "EXCLUSIVE");
    let error = anyhow::Error::new(error);
    if is_exclusive { error.context(explanation) } else { error }
}

/// Progress of a subscription in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Raft group of the partition.
    pub group: u64,
    /// All messages before this offset are processed.
    pub position: u64,
    /// Offset after the last message of the partition.
    pub end: u64,
    /// Number of unprocessed messages.
    pub backlog: u64,
}

/// Returns the progress of a subscription, or `None` unless the leaders of all `partitions`
/// reported it: one that is slow to answer is missing from `statuses`.
fn progress_of(
    statuses: &[proto::PartitionStatus],
    subscription: &str,
    partitions: usize,
) -> Option<Vec<Progress>> {
    let progress = |p: &proto::PartitionStatus| {
        let own = p.subscriptions.iter().find(|s| s.subscription == subscription)?;
        let end = p.high_watermark;
        Some(Progress { group: p.group, position: own.position, end, backlog: own.backlog })
    };
    let found: Vec<Progress> = statuses.iter().filter_map(progress).collect();
    (found.len() == partitions).then_some(found)
}

/// Returns the backlog of a subscription; see [`progress`].
pub async fn backlog(client: &Client, subscription: &str) -> anyhow::Result<u64> {
    Ok(progress(client, subscription).await?.iter().map(|p| p.backlog).sum())
}

/// Returns the progress of a subscription in all its partitions. Waits until all leaders report it,
/// because the subscription may just have been created.
pub async fn progress(client: &Client, subscription: &str) -> anyhow::Result<Vec<Progress>> {
    let end = Instant::now() + ANSWER_WITHIN;
    loop {
        let cluster = client.cluster();
        if let Some(found) = cluster.subscription(subscription) {
            let statuses = read_by(client, found).await?;
            let partitions = partition_count(&cluster, found);
            if let Some(progress) = progress_of(&statuses, subscription, partitions) {
                return Ok(progress);
            }
        }
        anyhow::ensure!(
            Instant::now() < end,
            "not all leaders reported the backlog of {subscription}; retry later"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
        client.connect(ANSWER_WITHIN).await?;
    }
}

/// Returns the status of the partitions that a subscription reads.
pub async fn read_by(
    client: &Client,
    subscription: &proto::Subscription,
) -> Result<Vec<proto::PartitionStatus>, Error> {
    // An empty list would select all topics.
    if subscription.topics.is_empty() {
        Ok(Vec::new())
    } else {
        client.describe(&subscription.topics).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_that_a_leader_does_not_report_is_not_counted_as_empty() {
        let position = |name: &str| proto::SubscriptionStatus {
            subscription: name.into(),
            backlog: 5,
            ..Default::default()
        };
        let status = |subscriptions| proto::PartitionStatus { subscriptions, ..Default::default() };
        let both =
            [status(vec![position("own"), position("other")]), status(vec![position("own")])];
        let backlog_of = |statuses: &[_], subscription, partitions| {
            let progress = progress_of(statuses, subscription, partitions)?;
            Some(progress.iter().map(|p| p.backlog).sum::<u64>())
        };
        assert_eq!(backlog_of(&both, "own", 2), Some(10));
        assert_eq!(backlog_of(&both[..1], "own", 2), None, "a broker was left out");
        assert_eq!(backlog_of(&both, "other", 2), None, "a partition does not know it yet");
        assert_eq!(backlog_of(&[], "own", 0), Some(0), "no topic has the pattern yet");
    }
}
