//! Brings the cold records of a topic back to the disks. A replica cannot extend its log backwards, so
//! a backup of the topic is restored while it is taken, and then replaces the topic.

use crate::backup::retained_bytes;
use crate::calls::{self, conflict};
use crate::format::LogId;
use anyhow::{bail, ensure};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use weir_admin::words::{listed, size};
use weir_client::{Client, Cluster};
use weir_proto::v1;

/// Share of a disk from which records leave it for an archive, percent.
const USED_PERCENT_WITH_ARCHIVE: u64 = 70;
/// Share of a disk that a recall may fill otherwise, percent.
const USED_PERCENT_MAX: u64 = 85;

/// A topic with cold records, as it was before its copy began.
#[derive(Clone, Debug)]
pub struct Recall {
    topic: String,
    /// Its partitions, and those of its scheduled messages.
    logs: BTreeMap<LogId, v1::PartitionStatus>,
}

impl Recall {
    /// Returns `None` if all records are on the disks. Fails if a recall would lose something.
    pub async fn plan(client: &Client, name: &str) -> anyhow::Result<Option<Self>> {
        let topic = client.topic(name, v1::Action::Manage).await?;
        let cluster = client.cluster();
        let recall = Self { logs: logs_of(client, &topic).await?, topic: topic.name.clone() };
        if recall.logs.values().all(|log| log.cold_end_offset <= Some(log.start_offset)) {
            return Ok(None);
        }

        let spec = topic.spec.unwrap_or_default();
        let has_local_limit = spec.local_retention_ms.or(spec.local_retention_bytes).is_some();
        if has_local_limit && cluster.metadata.archive.is_some() {
            return Err(conflict(format!(
                "the records of {} would leave again; first remove its localTime and localBytes",
                topic.name
            )));
        }

        if weir_findings::is_restoring(&cluster.metadata) {
            return Err(conflict(
                "a recall would end the present restore or recall; wait for it, or run \
                 `weir restore --abort` if it was killed"
                    .to_owned(),
            ));
        }

        recall.check_readers(&cluster)?;
        recall.check_transactions(client).await?;
        Ok(Some(recall))
    }

    /// Full name of the topic.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Estimates the size of one replica of all its records.
    pub fn bytes(&self) -> u64 {
        self.logs.values().map(retained_bytes).sum()
    }

    /// The end of the log of a Raft group, if that belongs to the topic.
    pub(crate) fn end_of(&self, group: u64) -> Option<u64> {
        self.logs.values().find(|log| log.group == group).map(|log| log.high_watermark)
    }

    /// Refuses positions that the copy lacks, or that could move after it has read them.
    fn check_readers(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let own = self.logs.values().filter(|log| log.topic == self.topic);
        for status in own.flat_map(|log| &log.subscriptions) {
            let Some(reader) = cluster.subscription(&status.subscription) else { continue };
            let mut all = cluster.metadata.subscriptions.iter();
            if let Some(base) = all.find(|base| base.id == reader.snapshot_of) {
                let (base, snapshot) = (&base.name, &reader.snapshot);
                return Err(conflict(format!(
                    "snapshot {snapshot} would lose its position; \
                     first run `weir subscription snapshot {base} {snapshot} --delete`"
                )));
            }

            let pushes = reader.spec.as_ref().is_some_and(|spec| spec.push.is_some());
            if !reader.internal && !status.paused && (pushes || status.consumers > 0) {
                return Err(conflict(format!(
                    "subscription {0} is being read; stop its consumers, or run \
                     `weir subscription pause {0}`",
                    reader.name
                )));
            }
        }
        Ok(())
    }

    /// Refuses transactions whose messages would go to the replaced topic.
    async fn check_transactions(&self, client: &Client) -> anyhow::Result<()> {
        let mut waiting = Vec::new();
        for found in client.transactions_of_all_namespaces(false).await? {
            let participants = client.transaction(&found.name, &found.id).await?.participants;
            if participants.iter().any(|of| self.logs.values().any(|log| log.topic == of.topic)) {
                waiting.push(found.name);
            }
        }

        if waiting.is_empty() {
            return Ok(());
        }
        Err(conflict(format!(
            "transactions of {} wait for {}; let them end, and see `weir transaction list`",
            listed(&waiting),
            self.topic
        )))
    }

    /// Refuses a copy that does not fit on the brokers of the staged topic.
    pub(crate) async fn check_room(&self, client: &Client, staged: &str) -> anyhow::Result<()> {
        let usage = weir_admin::balancing::balance(client).await?.brokers;
        let cluster = client.cluster();
        let Some(staged) = cluster.topic(staged) else { bail!("the recall was aborted") };

        let has_archive = cluster.metadata.archive.is_some();
        let percent = if has_archive { USED_PERCENT_WITH_ARCHIVE } else { USED_PERCENT_MAX };
        let Some((broker, bytes)) = self.overfull(&staged.partitions, &usage, percent) else {
            return Ok(());
        };

        let name = cluster.metadata.brokers.iter().find(|at| at.id == broker).map(|at| &at.name);
        Err(conflict(format!(
            "a copy of {} needs {} at {}, whose disk would be more than {percent}% full; \
             enlarge the volumes, add brokers, or trim the topic",
            self.topic,
            size(bytes),
            name.map_or("a broker", String::as_str),
        )))
    }

    /// Returns a broker whose disk would exceed a share, and the bytes that it would receive.
    fn overfull(
        &self,
        staged: &[v1::Partition],
        usage: &[v1::BrokerUsage],
        percent: u64,
    ) -> Option<(u64, u64)> {
        let mut added = HashMap::<u64, u64>::new();
        for (id, log) in self.logs.iter().filter(|(id, _)| !id.is_schedule) {
            for broker in staged.get(id.partition as usize).iter().flat_map(|at| &at.replicas) {
                *added.entry(*broker).or_default() += retained_bytes(log);
            }
        }

        usage.iter().filter(|disk| disk.capacity_bytes > 0).find_map(|disk| {
            let bytes = *added.get(&disk.broker)?;
            let fits = disk.used_bytes + bytes <= disk.capacity_bytes / 100 * percent;
            (!fits).then_some((disk.broker, bytes))
        })
    }

    /// Refuses to replace the offsets of groups by the `copied` ones if one has changed meanwhile.
    pub(crate) async fn check_groups(
        &self,
        client: &Client,
        copied: &[v1::Group],
    ) -> anyhow::Result<()> {
        let present = calls::groups(client, weir_proto::names::namespace(&self.topic), &[]).await?;
        if self.offsets_in(&present) == self.offsets_in(copied) {
            return Ok(());
        }
        Err(conflict(format!(
            "a group has committed offsets of {} during the copy; stop it, and repeat the command",
            self.topic
        )))
    }

    /// The offsets in this topic, by group and partition.
    fn offsets_in<'a>(&self, groups: &'a [v1::Group]) -> BTreeMap<(&'a str, u32), i64> {
        let mut offsets = BTreeMap::new();
        for group in groups {
            let own = group.topics.iter().filter(|topic| topic.name == self.topic);
            for at in own.flat_map(|topic| &topic.offsets) {
                offsets.insert((group.name.as_str(), at.partition), at.offset);
            }
        }
        offsets
    }

    /// The last check before the copy replaces the topic, whose logs are sealed at their ends.
    /// Returns the offsets of the logs whose first records were removed meanwhile.
    pub(crate) async fn check_copy(
        &self,
        client: &Client,
        copied: &HashMap<LogId, Range<u64>>,
    ) -> anyhow::Result<Vec<(LogId, Range<u64>)>> {
        let topic = client.topic(&self.topic, v1::Action::Manage).await?;
        let present = Self { logs: logs_of(client, &topic).await?, topic: topic.name };
        for (id, log) in &present.logs {
            let kept = log.start_offset..log.high_watermark;
            let covers = |copy: &Range<u64>| copy.start <= kept.start && kept.end <= copy.end;
            ensure!(
                kept.is_empty() || copied.get(id).is_some_and(covers),
                "the copy of {} is incomplete, so the topic is unchanged; repeat the command",
                self.topic
            );
            if !self.logs.get(id).is_some_and(|before| has_same_positions(before, log)) {
                return Err(conflict(format!(
                    "{} or one of its positions has changed during the copy; repeat the command",
                    self.topic
                )));
            }
        }

        present.check_readers(&client.cluster())?;
        present.check_transactions(client).await?;

        let shortened = present.logs.iter().filter_map(|(id, log)| {
            let copy = copied.get(id).filter(|copy| copy.start < log.start_offset)?;
            Some((*id, log.start_offset..copy.end))
        });
        Ok(shortened.collect())
    }
}

/// Asks the leaders of a topic, and of its scheduled messages.
async fn logs_of(
    client: &Client,
    topic: &v1::Topic,
) -> anyhow::Result<BTreeMap<LogId, v1::PartitionStatus>> {
    let cluster = client.connect(calls::WITHIN).await?;
    let is_schedule = |other: &&v1::Topic| other.scheduled_for == topic.name && other.id > topic.id;
    let topics = Vec::from_iter(cluster.metadata.topics.iter().filter(is_schedule).chain([topic]));

    let mut logs = BTreeMap::new();
    for log in client.describe(&Vec::from_iter(topics.iter().map(|of| of.name.clone()))).await? {
        ensure!(log.cold_end_offset.is_some(), "a recall needs version 0.4.0; upgrade all brokers");
        let is_schedule = log.topic != topic.name;
        logs.insert(LogId { topic: topic.id, is_schedule, partition: log.partition }, log);
    }

    let partitions: usize = topics.iter().map(|of| of.partitions.len()).sum();
    ensure!(logs.len() == partitions, "a partition of {} has no leader; retry", topic.name);
    Ok(logs)
}

/// Returns false if the copy would undo an acknowledgement, a seek or a cancellation. Messages that
/// have expired or overflowed meanwhile do so again.
fn has_same_positions(before: &v1::PartitionStatus, now: &v1::PartitionStatus) -> bool {
    let is_same = |now: &v1::SubscriptionStatus| {
        let found = before.subscriptions.iter().find(|at| at.subscription == now.subscription);
        found.is_some_and(|before| {
            (before.position, before.acked_above) == (now.position, now.acked_above)
                || before.expired + before.overflowed < now.expired + now.overflowed
        })
    };
    before.group == now.group && now.subscriptions.iter().all(is_same)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_must_fit_the_cold_and_the_local_records_of_all_its_new_replicas() {
        let log = |partition| {
            let status = v1::PartitionStatus {
                log_bytes: 100,
                local_start_offset: 5,
                archived_offset: 10,
                archived_bytes: 200,
                ..Default::default()
            };
            (LogId { partition, ..Default::default() }, status)
        };
        let recall = Recall { topic: "a/t".into(), logs: [log(0), log(1)].into() };
        let staged =
            [vec![1, 2], vec![2]].map(|replicas| v1::Partition { replicas, ..Default::default() });
        let disks = |used_bytes| {
            [1, 2, 3].map(|broker| v1::BrokerUsage {
                broker,
                capacity_bytes: 1_000,
                used_bytes,
                ..Default::default()
            })
        };

        assert_eq!(recall.overfull(&staged, &disks(300), 70), None);
        assert_eq!(recall.overfull(&staged, &disks(301), 70), Some((2, 400)));
    }
}
