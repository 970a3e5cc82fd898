//! Brings the offsets of consumer groups from their coordinators to the leaders of the partitions,
//! which alone know the end of a log and the age of its records. Leaders ask; nothing is pushed.

use crate::engine::Engine;
use crate::error::Error;
use crate::metrics::status::{GroupLag, measured_groups};
use crate::runtime::remote::{GroupPositions, ask};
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
fn read_named(node: &Node, name: String) -> Option<Coordinated> {
    let replica = node.group(node.metadata().coordinator_of(&name)?)?;
    let members = replica.member_count(&name)?;
    let applied = replica.machine().coordinator()?.group(&name).cloned();
    Some((name, members, applied))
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
                |node: &Node| names.into_iter().filter_map(|name| read_named(node, name)).collect();
            self.driver.inspect(read).await?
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

    /// Asks coordinators for offsets in the partitions led here. `None` selects the groups that
    /// have metrics. Groups whose coordinator does not answer are left out.
    pub(crate) async fn collect_positions(
        &self,
        names: Option<&BTreeSet<String>>,
    ) -> Vec<GroupPositions> {
        let view = &self.view;
        let meta = &self.view.metadata();
        let coordinator = |name: &str| view.leader(meta.coordinator_of(name)?);
        let of_broker = |id: BrokerId| async move {
            let own = names.into_iter().flatten().filter(|name| coordinator(name) == Some(id));
            let own: Vec<String> = own.cloned().collect();
            let mut groups = match meta.broker(id) {
                _ if names.is_some() && own.is_empty() => Vec::new(),
                Some(to) if id != view.broker => {
                    ask(to, "offsets of groups", self.remote.group_positions(to, own)).await
                }
                _ => self.group_positions(own, view.broker).await.unwrap_or_default(),
            };
            // A coordinator that was replaced may still answer.
            groups.retain(|group| coordinator(&group.name) == Some(id));
            groups
        };
        let brokers: BTreeSet<_> = meta.coordinators().filter_map(|id| view.leader(id)).collect();
        let answers = futures::future::join_all(brokers.into_iter().map(of_broker)).await;
        answers.into_iter().flatten().collect()
    }

    /// Measures the lag of consumer groups in the partitions led here, by group and topic.
    pub(crate) async fn group_lags(&self) -> Vec<GroupLag> {
        let groups = self.collect_positions(None).await;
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
