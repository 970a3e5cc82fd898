//! What an administrator does and sees: redrives, backlogs and the logs of topics.

use super::scene::{Scene, bounded, id_of};
use crate::history::{MessageId, Redrive, Survey};
use crate::scenario::arrangement::{Node, NodeId, SubscriptionId};
use anyhow::Result;
use std::collections::BTreeMap;
use weir_checker::Log;
use weir_client::consumer;
use weir_harness::eventually;

/// It ends a redrive whose messages keep becoming dead letters again.
const REDRIVEN_MAX: u64 = 40;

pub(super) async fn redrive(scene: &Scene, subscription: SubscriptionId) {
    let index = scene.record(|history, begun| {
        history.redrives.push(Redrive { subscription, begun, is_complete: false });
        history.redrives.len() - 1
    });

    let name = scene.arrangement.subscription_name(subscription);
    let result = bounded(weir_admin::redrive::redrive(&scene.client, &name, REDRIVEN_MAX)).await;
    let is_complete = result.is_ok_and(|done| done.left.is_empty() && done.count < REDRIVEN_MAX);
    scene.record(|history, _| history.redrives[index].is_complete = is_complete);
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
