//! Measures the status of a broker.

use super::status::{Backlog, BrokerStatus, PartitionStatus};
use crate::engine::Engine;
use crate::runtime::readiness;
use futures::future::BoxFuture;
use prometheus::IntCounter;
use std::collections::BTreeSet;
use weir_core::delivery::Stall;
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::machine::coordinator::leader::GroupSummary;
use weir_core::machine::metadata::state::Assignment;
use weir_core::node::Node;
use weir_core::node::status::{CursorStatus, GroupStatus};
use weir_core::shards::{merge_statuses, merge_transaction_counts};
use weir_settings::METRICS_TOPICS_MAX;

impl Engine {
    /// Returns the status of the groups that this broker leads, by id, starting at `first`.
    pub(crate) async fn describe(&self, first: RaftGroupId) -> Vec<PartitionStatus> {
        let metadata = self.view.metadata();
        let groups = self.driver.inspect_shards(move |node| node.observe(first)).await;
        let named = |group: GroupStatus| {
            let assignment = metadata.assignment(group.group)?;
            let topic = metadata.topic_of(group.group).map_or_else(String::new, |t| t.name.clone());
            Some(PartitionStatus { topic, partition: assignment.partition, group })
        };
        merge_statuses(groups.unwrap_or_default()).into_iter().filter_map(named).collect()
    }

    /// Returns the backlog behind a cursor; `None` if its subscription was deleted.
    pub(crate) async fn backlog(
        &self,
        group: &GroupStatus,
        cursor: &CursorStatus,
    ) -> Option<Backlog> {
        let metadata = self.view.metadata();
        let subscription = metadata.subscription_by_id(SubscriptionId(cursor.subscription))?;
        let messages = group.high_watermark.saturating_sub(cursor.position + cursor.acked_above);
        let kept = group.high_watermark.saturating_sub(group.start_offset).max(1);
        let cold_bytes = self.view.partition(group.group).map_or(0, |log| log.cold_bytes());
        let bytes =
            u128::from(group.log_bytes + cold_bytes) * u128::from(messages) / u128::from(kept);
        let quota = subscription.spec.backlog_quota;

        let key = (group.group, SubscriptionId(subscription.id));
        let mut activity = self.activities.get(key);
        activity.push_failure.take_if(|_| subscription.spec.push.is_none());
        let damage = (activity.damaged_offset == Some(cursor.position)).then_some(Stall::Damage);

        Some(Backlog {
            is_paused: subscription.spec.paused && !activity.is_delivering,
            activity,
            subscription: subscription.name.clone(),
            messages,
            consumers: self.consumer_counts.consumers(key),
            stall: self.consumer_counts.stall(key).or(damage),
            is_full: quota
                .is_some_and(|quota| quota.is_nearly_reached(messages, cursor.held_bytes)),
            bytes: u64::try_from(bytes).unwrap_or(u64::MAX),
            oldest_ms: self.append_time_ms(group.group, cursor.position).await,
        })
    }

    /// Returns the counter of the messages of a partition for which the filter of a subscription
    /// has failed; `None` if it has no filter.
    pub(crate) fn filter_failures(&self, group: RaftGroupId, name: &str) -> Option<IntCounter> {
        let metadata = self.view.metadata();
        metadata.subscriptions.get(name).filter(|found| !found.spec.filter.is_empty())?;
        let partition = metadata.assignment(group)?.partition.to_string();
        let labels = [name, metadata.topic_of(group)?.name.as_str(), partition.as_str()];
        Some(self.metrics.filter_failures.with_label_values(&labels))
    }

    /// Returns the append time of the first record at or after `offset`, in ms since the epoch.
    /// Returns `None` if no committed record can be read there.
    pub(crate) async fn append_time_ms(&self, group: RaftGroupId, offset: u64) -> Option<u64> {
        let partition = self.view.partition(group).filter(|p| offset < p.tail.high_watermark())?;
        partition.append_time_ms(offset).await
    }

    /// Lists the consumer groups that this broker coordinates.
    pub(crate) async fn coordinated_groups(&self) -> Vec<GroupSummary> {
        let coordinated = |node: &Node| {
            let shards = node.metadata().coordinators();
            shards.filter_map(|id| node.group(id)?.consumer_groups("")).flatten().collect()
        };
        self.driver.collect(coordinated).await.unwrap_or_default()
    }

    /// Counts the bytes that retention has deleted since the last scrape.
    async fn count_deleted(&self) {
        let metrics = self.metrics.clone();
        // in the turn of the core, because a scrape may be cancelled
        let count = move |node: &mut Node| {
            for (group, bytes) in node.take_deleted_bytes() {
                if let Some(topic) = node.metadata().topic_of(group) {
                    metrics.deleted_bytes.with_label_values(&[&topic.name]).inc_by(bytes);
                }
            }
        };
        let _ = self.driver.update_shards(count).await;
    }

    /// Counts the groups without a leader that have a replica here. The controller also counts
    /// those whose brokers are all silent, which nobody else would report.
    fn count_leaderless(&self) -> usize {
        let view = &self.view;
        let outages = view.outages();
        let is_controller = view.controller() == Some(view.broker);
        let is_reported = |group: &Assignment| {
            let is_silent = group.replicas.iter().all(|r| outages.is_silent(r.broker));
            group.replica_on(view.broker).is_some()
                || is_controller && is_silent && !group.is_volatile
        };
        // a leader that commits nothing, not even its first entry, does not count
        let is_led = |g| view.leader(g).is_some_and(|b| b != view.broker || view.serves(g));

        let metadata = view.metadata();
        let unwell = outages.0.keys().copied().filter(|_| is_controller);
        let groups = unwell.chain([view.broker]).flat_map(|broker| metadata.groups_at(broker));
        let leaderless = BTreeSet::from_iter(groups.filter(|id| !is_led(*id)));
        leaderless
            .into_iter()
            .filter(|id| metadata.assignment(*id).is_some_and(is_reported))
            .count()
    }

    /// Measures everything that metrics show. What the core knows is missing once it has stopped.
    pub(crate) fn measure(&self) -> BoxFuture<'_, BrokerStatus> {
        Box::pin(async move {
            self.count_deleted().await;
            if let Ok(count) = self.driver.sum(Node::unrepaired_entries).await {
                self.metrics.store.unrepaired_entries.set(count as i64);
            }
            let mut partitions = Vec::new();
            for partition in self.describe(RaftGroupId::default()).await {
                let mut backlogs = Vec::new();
                for cursor in &partition.group.cursors {
                    backlogs.extend(self.backlog(&partition.group, cursor).await);
                }
                partitions.push((partition, backlogs));
            }
            let read = |node: &Node| (node.clock_offsets(), node.is_slow(), node.is_skewed());
            let (clock_offsets, has_slow_disk, has_wrong_clock) =
                self.driver.inspect(read).await.unwrap_or_default();
            let transactions = self.driver.inspect_shards(Node::transaction_counts).await;
            let asleep = self.driver.sum(Node::asleep).await.unwrap_or_default();
            let groups = self.coordinated_groups().await;
            let view = &self.view;
            let metadata = self.view.metadata();
            // each would leave series behind under its random name
            partitions.retain(|(at, _)| {
                metadata.topics.get(&at.topic).is_none_or(|topic| !topic.is_temporary)
            });
            let leaderless = self.count_leaderless();
            let tails = view.tails();
            self.metrics.memory.set(&self.budget, tails.iter().map(|(_, tail)| tail.bytes()).sum());
            let topics_max =
                self.settings.borrow().metrics_topics_max.unwrap_or(METRICS_TOPICS_MAX);
            BrokerStatus {
                high_watermarks: tails
                    .iter()
                    .map(|(id, tail)| (id.0, tail.high_watermark()))
                    .collect(),
                read_bytes: view.read_bytes(),
                topics_max: topics_max as usize,
                broker: view.broker,
                partitions,
                groups,
                transactions: merge_transaction_counts(transactions.unwrap_or_default()),
                balance: self.balance_here().await.unwrap_or_default(),
                log_ms: view.stamp_ms(),
                group_lags: self.group_lags().await,
                leaderless,
                is_in_majority: readiness::is_in_majority(view),
                clock_offsets,
                has_slow_disk,
                has_wrong_clock,
                rolled_back: view.rolled_back().len(),
                asleep,
                metadata,
            }
        })
    }
}
