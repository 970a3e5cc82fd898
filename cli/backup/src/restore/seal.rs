//! Seals the topics that a restore replaces, so that they get no record until its commit.

use crate::calls::{self, conflict, has_reason, service};
use crate::format::Catalog;
use crate::recall::Recall;
use std::collections::{BTreeSet, HashSet};
use weir_client::Client;
use weir_proto::v1;

/// Seals the partitions of all topics with the names of the backup, and adds their Raft groups.
pub(super) async fn seal(
    client: &Client,
    restore: u64,
    catalog: &Catalog,
    recall: Option<&Recall>,
    sealed: &mut BTreeSet<u64>,
) -> anyhow::Result<()> {
    let cluster = client.connect(calls::WITHIN).await?;
    let names: HashSet<&String> = catalog.topics.iter().map(|topic| &topic.name).collect();
    let mut open = Vec::new();
    for topic in &cluster.metadata.topics {
        let name = if topic.scheduled_for.is_empty() { &topic.name } else { &topic.scheduled_for };
        for found in
            topic.partitions.iter().filter(|p| names.contains(name) && !sealed.contains(&p.group))
        {
            let of = v1::BackupPartition {
                topic: topic.name.clone(),
                topic_id: topic.id,
                partition: found.partition,
            };
            open.push((name.clone(), found.group, of));
        }
    }
    let seal = |(name, group, of): (String, u64, v1::BackupPartition)| {
        let client = client.clone();
        let is_recall = recall.is_some();
        let copied_end = recall.and_then(|recall| recall.end_of(group)).unwrap_or(0);
        async move {
            let request = v1::SealPartitionRequest { restore, of: Some(of.clone()), copied_end };
            let sealed = calls::at_leader(&client, &of, |channel| {
                let request = request.clone();
                async move { service(channel).seal_partition(request).await }
            });
            match sealed.await {
                Ok(_) => Ok(group),
                Err(error) if !has_reason(&error, "CONFLICT") => Err(error.into()),
                Err(_) if is_recall => Err(conflict(format!(
                    "topic {name} has received records meanwhile; stop its publishers, and repeat the command"
                ))),
                Err(_) => Err(has_records(&name, &of)),
            }
        }
    };
    sealed.extend(calls::for_each(open, seal).await?);
    Ok(())
}

/// Warns of the half messages that wait for a topic which is replaced.
pub(super) async fn half_messages(client: &Client, catalog: &Catalog) -> Option<String> {
    let cluster = client.cluster();
    let names = catalog.topics.iter().map(|topic| topic.name.clone());
    let replaced = Vec::from_iter(names.filter(|name| cluster.topic(name).is_some()));
    if replaced.is_empty() {
        return None;
    }
    weir_admin::half_messages::warning(client, &replaced).await
}

fn has_records(topic: &str, found: &v1::BackupPartition) -> anyhow::Error {
    let what = if found.topic == topic { "records" } else { "scheduled messages" };
    conflict(format!(
        "topic {topic} has {what}, and a restore replaces none; delete the topic, \
         select others with --topic, or restore it under another name with --as"
    ))
}
