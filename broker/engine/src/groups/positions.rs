//! Brings the offsets of consumer groups from their coordinators to the leaders of the partitions,
//! which alone know the end of a log and the age of its records. Leaders ask; nothing is pushed.

use super::last_positions::Reports;
use crate::engine::Engine;
use crate::error::Error;
use crate::metrics::status::{GroupLag, measured_groups};
use crate::runtime::remote::{GroupPositions, try_ask};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use weir_core::ids::{BrokerId, RaftGroupId, TopicId};
use weir_core::machine::coordinator::records::{Group, Offset};
use weir_core::node::Node;

/// Time after which a scrape reads no further records for their age. The next one continues.
const AGES_WITHIN: Duration = Duration::from_secs(1);

/// A group with its number of members and its applied state.
type Coordinated = (String, usize, Option<Arc<Group>>);

/// Reads a group if its coordinator is served here, even one that does not exist. The offsets are
/// applied ones: a commit that is only proposed may be lost, and must not release any record.
fn read_named(node: &Node, name: &str) -> Option<Coordinated> {
    let replica = node.group(node.metadata().coordinator_of(name)?)?;
    let members = replica.member_count(name)?;
    let applied = replica.machine().coordinator()?.group(name).cloned();
    Some((name.to_owned(), members, applied))
}

impl Engine {
    /// Returns the offsets of groups that are coordinated here, in the partitions that `leader`
    /// leads. Without `names`, it returns the groups that have metrics of their own.
    pub async fn group_positions(
        &self,
        names: Vec<String>,
        leader: BrokerId,
    ) -> Result<Vec<GroupPositions>, Error> {
        let groups: Vec<Coordinated> = if names.is_empty() {
            let all = self.coordinated_groups().await;
            measured_groups(&all).map(|g| (g.name.clone(), g.members, g.stored.clone())).collect()
        } else {
            let read =
                move |node: &Node| names.iter().filter_map(|name| read_named(node, name)).collect();
            self.driver.collect(read).await?
        };
        let meta = self.view.metadata();
        let position = |of: &Offset| {
            let partitions = &meta.topic(TopicId(of.topic))?.groups;
            let partition = RaftGroupId(*partitions.get(of.partition as usize)?);
            let offset = u64::try_from(of.offset).ok()?;
            (self.view.leader(partition) == Some(leader)).then_some((partition, offset))
        };
        let positions = |(name, members, stored): Coordinated| {
            let offsets = stored.iter().flat_map(|group| &group.offsets).filter_map(position);
            GroupPositions { name, members, offsets: offsets.collect() }
        };
        Ok(groups.into_iter().map(positions).collect())
    }

    /// Asks coordinators for the offsets of groups in the partitions led here. Groups whose
    /// coordinator does not answer are left out.
    pub(crate) async fn collect_positions(&self, names: &BTreeSet<String>) -> Vec<GroupPositions> {
        let meta = self.view.metadata();
        let mut by_broker: BTreeMap<BrokerId, Vec<String>> = BTreeMap::new();
        for name in names {
            if let Some(leader) = meta.coordinator_of(name).and_then(|id| self.view.leader(id)) {
                by_broker.entry(leader).or_default().push(name.clone());
            }
        }

        let requests = by_broker.into_iter().map(|(id, names)| self.clone().reports_of(id, names));
        let answers = futures::future::join_all(requests).await;
        answers.into_iter().flat_map(Reports::into_values).flatten().collect()
    }

    /// Asks a broker for [`Self::group_positions`]. Returns no report if it does not answer.
    async fn reports_of(self, broker: BrokerId, names: Vec<String>) -> Reports {
        let meta = self.view.metadata();
        let answer = match meta.broker(broker) {
            Some(to) if broker != self.view.broker => {
                try_ask(to, "offsets of groups", self.remote.group_positions(to, names)).await
            }
            _ => self.group_positions(names, self.view.broker).await.ok(),
        };
        let Some(groups) = answer else { return Reports::new() };

        // A coordinator that was replaced may still answer.
        let led = meta.coordinators().filter(|id| self.view.leader(*id) == Some(broker));
        let mut reports = Reports::from_iter(led.map(|id| (id, Vec::new())));
        for group in groups {
            if let Some(report) =
                meta.coordinator_of(&group.name).and_then(|id| reports.get_mut(&id))
            {
                report.push(group);
            }
        }
        reports
    }

    /// Returns the offsets of the groups that have metrics, in the partitions led here.
    async fn measured_positions(&self) -> Vec<GroupPositions> {
        let meta = self.view.metadata();
        let mut leaders =
            BTreeSet::from_iter(meta.coordinators().filter_map(|id| self.view.leader(id)));
        let request = |broker| self.clone().reports_of(broker, Vec::new());
        if leaders.remove(&self.view.broker) {
            self.last_positions.record(request(self.view.broker)).await;
        }

        let requests = Vec::from_iter(leaders.into_iter().map(request));
        self.last_positions.refresh(requests).await;
        self.last_positions.groups()
    }

    /// Measures the lag of consumer groups in the partitions led here, by group and topic.
    pub(crate) async fn group_lags(&self) -> Vec<GroupLag> {
        let groups = self.measured_positions().await;
        let meta = self.view.metadata();
        let mut times = self.append_times.lock().await;
        let earlier = std::mem::take(&mut *times);
        let begun = Instant::now();
        let mut lags = Vec::new();
        for GroupPositions { name, offsets, .. } in groups {
            let mut by_topic = BTreeMap::new();
            for (id, offset) in offsets {
                let log = self.view.partition(id).filter(|log| log.serving().is_some());
                let Some((log, topic)) = log.zip(meta.topic_of(id)) else { continue };
                let at = (id, offset.max(log.tail.start_offset()));
                let behind = log.tail.high_watermark().saturating_sub(at.1);
                let (records, age_ms) = by_topic.entry(&topic.name).or_insert((0, Some(0)));
                *records += behind;
                if behind > 0 {
                    let own_ms = self.age_ms(at, &earlier, &mut times, begun).await;
                    *age_ms = age_ms.zip(own_ms).map(|(others, own)| own.max(others));
                }
            }
            lags.extend(by_topic.into_iter().map(|(topic, (records, age_ms))| GroupLag {
                group: name.clone(),
                topic: topic.clone(),
                records,
                age_ms,
            }));
        }
        lags
    }

    /// Returns the age of the record at an offset. A group that has stopped costs only one read,
    /// because each scrape passes its append times on to the next.
    async fn age_ms(
        &self,
        at: (RaftGroupId, u64),
        earlier: &AppendTimes,
        times: &mut AppendTimes,
        begun: Instant,
    ) -> Option<u64> {
        let time_ms = match earlier.get(&at).or(times.get(&at)).copied() {
            Some(time_ms) => time_ms,
            None if begun.elapsed() < AGES_WITHIN => self.append_time_ms(at.0, at.1).await?,
            None => return None,
        };
        times.insert(at, time_ms);
        Some(self.view.stamp_ms().saturating_sub(time_ms))
    }
}

/// Append times in ms since the epoch, by partition and offset.
type AppendTimes = HashMap<(RaftGroupId, u64), u64>;
