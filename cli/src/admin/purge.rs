//! `weir subscription purge`: moves a subscription forward over the messages that were confirmed.

use super::common::dry;
use crate::confirm::Confirm;
use crate::{Output, counted};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::Status;
use weir_admin::groups;
use weir_admin::modes::adopted_group;
use weir_admin::redrive::read_by;
use weir_admin::survey::partition_count;
use weir_client::Client;
use weir_proto::v1::{self, subscriber_client::SubscriberClient};

/// Time within which the leader of a partition must answer.
const WITHIN: Duration = Duration::from_secs(10);

/// Offsets by the Raft group of their partition, which a re-created topic does not share.
pub(super) type Offsets = BTreeMap<u64, u64>;

/// Returns the partitions in which a subscription is before its offset, with that offset.
fn behind<'a>(
    logs: &'a [v1::PartitionStatus],
    subscription: &str,
    offsets: &Offsets,
) -> anyhow::Result<Vec<(&'a v1::PartitionStatus, u64)>> {
    let by_group: BTreeMap<_, _> = logs.iter().map(|log| (log.group, log)).collect();
    let mut moves = Vec::new();
    for (group, &offset) in offsets {
        let found = by_group.get(group).and_then(|log| Some((*log, own(log, subscription)?)));
        let Some((log, status)) = found else {
            anyhow::bail!("a partition does not report the position of {subscription}; retry");
        };
        if status.position < offset {
            moves.push((log, offset));
        }
    }
    Ok(moves)
}

fn own<'a>(log: &'a v1::PartitionStatus, name: &str) -> Option<&'a v1::SubscriptionStatus> {
    log.subscriptions.iter().find(|status| status.subscription == name)
}

/// Moves a subscription to offsets, except where its consumers have passed them by now.
pub(super) async fn advance(
    client: &Client,
    of: &v1::Subscription,
    offsets: &Offsets,
) -> anyhow::Result<()> {
    let logs = read_by(client, of).await?;
    let moves = behind(&logs, &of.name, offsets)?;
    if let Some(group) = adopted_group(of).filter(|_| !moves.is_empty()) {
        let mut topics = Vec::new();
        for (log, offset) in moves {
            let offsets = vec![v1::GroupOffset { partition: log.partition, offset: offset as i64 }];
            topics.push(v1::GroupTopic { name: log.topic.clone(), offsets });
        }
        return Ok(groups::reset(client, &group, topics).await?);
    }
    for (log, offset) in moves {
        let request = &v1::SeekRequest {
            subscription: of.name.clone(),
            subscription_id: of.id,
            topic: log.topic.clone(),
            topic_id: client.cluster().topic(&log.topic).map_or(0, |topic| topic.id),
            partition: Some(log.partition),
            to: Some(v1::seek_request::To::Offset(offset)),
        };
        let call = |address: String| async move {
            let channel = client.channel(&address).map_err(|e| Status::internal(e.to_string()))?;
            SubscriberClient::new(channel).seek(request.clone()).await.map(drop)
        };
        client.at_leader(&log.topic, log.partition, WITHIN, call).await?;
    }
    Ok(())
}

pub(super) async fn purge(
    client: &Client,
    name: &str,
    is_dry_run: bool,
    confirm: Confirm,
    output: Output,
) -> anyhow::Result<()> {
    let found = client.subscription(name, v1::Action::Seek).await?;
    let name = &found.name;
    anyhow::ensure!(found.access_denied.is_empty(), "{}", found.access_denied);
    let logs = read_by(client, &found).await?;
    let partitions = partition_count(&client.cluster(), &found);
    anyhow::ensure!(logs.len() >= partitions, "a partition of {name} has no leader; retry");
    crate::held_back::note(logs.iter().map(|log| log.held_back).sum(), output);
    // taken before the question, so that later messages are kept
    let ends: Offsets =
        logs.iter().map(|log| (log.group, log.high_watermark - log.held_back)).collect();
    let count: u64 = logs.iter().filter_map(|log| own(log, name)).map(|own| own.backlog).sum();
    let messages = counted(count, "unacknowledged message");
    if !is_dry_run {
        confirm.require(format!("This discards {messages} of subscription {name}."), output)?;
        advance(client, &found, &ends).await?;
    }
    let text = format!("{messages} of {name} purged{}", dry(is_dry_run));
    Ok(output.done(text, json!({"name": name, "purged": count, "dryRun": is_dry_run}))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_moves_only_forward_and_only_if_all_are_known() {
        let log = |(group, position)| {
            let own =
                v1::SubscriptionStatus { subscription: "s".into(), position, ..Default::default() };
            v1::PartitionStatus { group, subscriptions: vec![own], ..Default::default() }
        };
        let logs = [(1, 4), (2, 5), (3, 6), (4, 0)].map(log);
        let offsets = Offsets::from([(1, 5), (2, 5), (3, 5)]);
        assert_eq!(behind(&logs, "s", &offsets).unwrap(), [(&logs[0], 5)]);
        assert!(behind(&logs[1..], "s", &offsets).is_err());
    }
}
