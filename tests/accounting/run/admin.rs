//! What an administrator does and sees: redrives, backlogs and the logs of topics.

use super::scene::{Scene, bounded, id_of};
use crate::history::{MessageId, Redrive, Survey};
use crate::scenario::arrangement::{Node, NodeId, SubscriptionId};
use anyhow::Result;
use std::collections::BTreeMap;
use weir_admin::dead_letters::{self, Selection};
use weir_checker::Log;
use weir_client::consumer;
use weir_client::proto::PartitionStatus;
use weir_harness::eventually;

/// It ends a redrive whose messages keep becoming dead letters again.
const REDRIVEN_MAX: u64 = 40;

pub(super) async fn redrive(scene: &Scene, subscription: SubscriptionId) {
    let index = scene.record(|history, begun| {
        history.redrives.push(Redrive { subscription, begun, is_complete: false });
        history.redrives.len() - 1
    });

    let name = scene.arrangement.subscription_name(subscription);
    let call = dead_letters::redrive(&scene.client, &name, &Selection::All, REDRIVEN_MAX);
    let Ok(done) = bounded(call).await else { return };

    // The consumers of a dead-letter queue may have taken a dead letter first.
    let is_queue = scene.arrangement.is_queue(subscription);
    scene.record(|history, _| {
        let redrive = &mut history.redrives[index];
        redrive.is_complete = !is_queue && done.left.is_empty() && done.count < REDRIVEN_MAX;
        history.redriven_to_queues += if is_queue { done.count } else { 0 };
    });
}

/// Records which subscriptions exist and their backlogs, unless no broker answers.
pub(super) async fn survey(scene: &Scene) {
    let begun = scene.now();
    let Ok(cluster) = scene.client.refresh().await else { return };
    let Ok(partitions) = scene.client.describe(&[]).await else { return };

    let mut survey = Survey { period: begun..scene.now(), ..Default::default() };
    for (id, settings) in scene.arrangement.subscriptions.iter().enumerate() {
        let Some(found) = cluster.subscription(&scene.arrangement.subscription_name(id)) else {
            survey.missing.insert(id);
            continue;
        };

        let has_cold_backlog = |partition: &PartitionStatus| {
            partition.subscriptions.iter().any(|status| {
                status.subscription == found.name
                    && status.backlog > 0
                    && status.position < partition.local_start_offset
            })
        };
        if scene.arrangement.has_archive && partitions.iter().any(has_cold_backlog) {
            scene.record(|history, _| history.cold_backlogs.insert(id));
        }

        let statuses = partitions.iter().flat_map(|partition| &partition.subscriptions);
        let statuses = statuses.filter(|status| status.subscription == found.name);
        let backlogs = Vec::from_iter(statuses.map(|status| status.backlog as usize));
        let topic = cluster.topic(&scene.arrangement.node_name(settings.node));
        if topic.is_some_and(|topic| topic.partitions.len() == backlogs.len()) {
            survey.backlogs.insert(id, backlogs.iter().sum());
        }
    }
    scene.record(|history, _| history.surveys.push(survey));
}

/// Waits until some retained records are only in the archive, and returns their number.
pub(super) async fn cold_records(scene: &Scene) -> u64 {
    let cold = |log: &PartitionStatus| log.local_start_offset.saturating_sub(log.start_offset);
    eventually("records have left the disks", async || {
        let partitions = scene.client.describe(&[]).await.ok()?;
        let count: u64 = partitions.iter().map(cold).sum();
        (count > 0).then_some(count)
    })
    .await
}

pub(super) async fn logs(scene: &Scene) -> BTreeMap<NodeId, Vec<Log<MessageId>>> {
    let mut logs = BTreeMap::<_, Vec<_>>::new();
    for (id, node) in scene.arrangement.nodes.iter().enumerate() {
        let Node::Topic { partitions } = *node else { continue };
        for partition in 0..partitions {
            let read = async || bounded(log(scene, id, partition)).await;
            logs.entry(id).or_default().push(eventually("a topic is read", read).await);
        }
    }
    logs
}

async fn log(scene: &Scene, node: NodeId, partition: u32) -> Result<Log<MessageId>> {
    let topic = scene.arrangement.node_name(node);
    let (sender, mut lists) = tokio::sync::mpsc::channel(1);
    let from = consumer::From::Earliest;
    tokio::spawn(consumer::read_partition(
        scene.client.clone(),
        topic.clone(),
        partition,
        from,
        true,
        sender,
    ));

    let mut records = Vec::new();
    while let Some(list) = lists.recv().await {
        for message in list? {
            records.push((message.offset, id_of(&message.record.value.unwrap_or_default())));
        }
    }
    Ok(Log { of: topic, partition, start: 0, records })
}
