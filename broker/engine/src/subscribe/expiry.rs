//! The expiry of subscriptions that are not used.

use super::closing;
use super::positions::partitions;
use crate::engine::Engine;
use crate::runtime::clock;
use crate::runtime::view::BrokerView;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;
use weir_core::features::LEVEL_SAFEGUARDS;
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::machine::metadata::command::{CommandKind, ExpireSubscription, RecordUse};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::{Conditions, Subscription};
use weir_core::machine::partition::cursor::OffsetRange;
use weir_core::node::Node;
use weir_core::pattern;
use weir_security::Session;

/// Interval of all checks.
const INTERVAL: Duration = Duration::from_millis(200);
/// Bounds of the time for which a due subscription must be available before it is deleted. After an
/// outage, its consumers need time to return.
const GRACE_MIN: Duration = Duration::from_secs(1);
const GRACE_MAX: Duration = Duration::from_secs(600);
/// Longest disuse that a broker must have observed itself. Without a limit, a subscription that
/// expires after a month would outlive weekly restarts.
const OBSERVED_MAX: Duration = Duration::from_secs(86_400);
/// Longest time between two checks that counts as disuse. A frozen process serves no consumer.
const STEP_MAX: Duration = Duration::from_secs(1);
/// Longest interval at which the leaders of a subscription are looked up.
const SAMPLE_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Limit of the deletions that are under way.
const DELETIONS_MAX: usize = 256;
/// Bounds of the pause between two attempts to delete a subscription. It grows with the time for
/// which dead letters have been in the way.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// Limit of the subscriptions in one record of uses.
const USES_MAX: usize = 1_000;

/// Records uses, and deletes the subscriptions that are due. Never returns.
pub(super) async fn run(engine: Engine) {
    Expiry {
        engine,
        due: BTreeMap::new(),
        disuse: BTreeMap::new(),
        uptime: Duration::ZERO,
        deletions: JoinSet::new(),
    }
    .run()
    .await;
}

/// A subscription that may be deleted.
struct Due {
    name: String,
    /// since when all its partitions have leaders
    available_since: Instant,
    /// its unacknowledged messages in the partitions led here
    backlog: u64,
    /// when the next attempt to delete it may begin
    retry_at: Instant,
}

/// The time since its last use in which a subscription was available to consumers.
struct Disuse {
    /// the recorded use from which it counts, ms since the epoch
    used_ms: u64,
    observed: Duration,
    /// [`Expiry::uptime`] at the last sample
    sampled_at: Duration,
}

/// Returns true if a consumer could attach to a subscription, and be recorded as a use.
fn is_available(view: &BrokerView, meta: &Metadata, subscription: &Subscription) -> bool {
    let groups = partitions(meta, subscription);
    // nobody reports the consumers that wait for the first topic of a pattern
    let awaits_topics = groups.is_empty() && pattern::is_pattern(&subscription.spec.topic);
    !awaits_topics
        && view.controller().is_some()
        && groups.iter().all(|g| view.leader(*g).is_some())
}

/// Deletes a subscription that is due, unless it was used meanwhile or owes dead letters.
async fn expire(engine: Engine, id: SubscriptionId, at_ms: u64) {
    let meta = engine.view.metadata();
    let Some(found) = meta.subscription_by_id(id) else { return };
    let name = &found.name;

    let outcome = if meta.feature_level() < LEVEL_SAFEGUARDS || partitions(&meta, found).is_empty()
    {
        let change = ExpireSubscription { name: name.clone(), at_ms };
        engine.driver.propose(CommandKind::ExpireSubscription(change).into()).await.map(|_| None)
    } else {
        let conditions =
            Conditions { if_unused: true, if_empty: false, if_expired_at_ms: Some(at_ms) };
        closing::attempt(&engine, id, conditions).await
    };

    if let Ok(Some(obstacle)) = outcome {
        tracing::debug!(subscription = name, ?obstacle, "an unused subscription is kept for now");
    } else {
        let act = engine.metrics.audit.act(&Session::broker(), "ExpireSubscription", name);
        let _ = act.end(outcome); // the audit log has the error
    }
}

struct Expiry {
    engine: Engine,
    /// by the id of the subscription
    due: BTreeMap<u64, Due>,
    /// by the id of the subscription
    disuse: BTreeMap<u64, Disuse>,
    /// time for which this broker has run with current metadata
    uptime: Duration,
    deletions: JoinSet<()>,
}

impl Expiry {
    async fn run(mut self) {
        let mut checked_at = Instant::now();
        loop {
            clock::pause(INTERVAL).await;
            let step = std::mem::replace(&mut checked_at, Instant::now()).elapsed();
            let Ok(meta) = self.engine.view.recent_metadata() else { continue };
            self.uptime += step.min(STEP_MAX);
            self.observe_disuse(&meta);
            self.count_losses(&meta);
            self.record_uses(&meta, self.engine.view.stamp_ms()).await;
            if meta.supervised().any(|s| s.spec.expire_after_ms > 0)
                && let Ok(Some(now_ms)) = self.engine.driver.inspect(Node::confirmed_ms).await
            {
                self.delete_due(&meta, now_ms).await;
            } else {
                self.due.clear();
            }
        }
    }

    /// Every broker measures disuse, because any may become the metadata leader.
    fn observe_disuse(&mut self, meta: &Metadata) {
        let mut count = 0;
        for found in meta.supervised().filter(|s| s.spec.expire_after_ms > 0) {
            count += 1;
            let fresh = || Disuse {
                used_ms: found.used_ms,
                observed: Duration::ZERO,
                sampled_at: self.uptime,
            };
            let disuse = self.disuse.entry(found.id).or_insert_with(fresh);
            if disuse.used_ms != found.used_ms {
                *disuse = fresh();
            }

            let elapsed = self.uptime - disuse.sampled_at;
            if elapsed >= Duration::from_millis(found.use_interval_ms()).min(SAMPLE_INTERVAL_MAX) {
                disuse.sampled_at = self.uptime;
                if is_available(&self.engine.view, meta, found) {
                    disuse.observed += elapsed;
                }
            }
        }

        if self.disuse.len() > count {
            let find = |id| meta.subscription_by_id(SubscriptionId(id));
            self.disuse.retain(|id, _| find(*id).is_some_and(|s| s.spec.expire_after_ms > 0));
        }
    }

    /// Returns true if a subscription was unused for its time, without counting outages.
    fn is_disused(&self, subscription: &Subscription) -> bool {
        let needed = Duration::from_millis(subscription.spec.expire_after_ms).min(OBSERVED_MAX);
        self.disuse.get(&subscription.id).is_some_and(|disuse| disuse.observed >= needed)
    }

    fn is_controller(&self) -> bool {
        self.engine.view.controller() == Some(self.engine.view.broker)
    }

    /// Records the uses at this broker. The metadata leader starts the time of new subscriptions.
    async fn record_uses(&self, meta: &Metadata, at_ms: u64) {
        let used = self.engine.consumer_counts.take_uses();
        let is_controller = self.is_controller();
        let needs_record = |s: &&Subscription| {
            let waits = s.queue.as_ref().is_some_and(|queue| queue.waits_for_consumer);
            let begins = s.used_ms == 0 && is_controller && !waits;
            let is_used = used.contains(&SubscriptionId(s.id)) || begins;
            is_used && at_ms.saturating_sub(s.used_ms) >= s.use_interval_ms()
        };
        let expiring = meta.supervised().filter(|s| s.spec.expire_after_ms > 0);
        let all: Vec<&Subscription> = expiring.filter(needs_record).collect();
        for part in all.chunks(USES_MAX) {
            let names = part.iter().map(|s| s.name.clone()).collect();
            let record = CommandKind::RecordUse(RecordUse { names, at_ms });
            if self.engine.propose(record).await.is_err() {
                part.iter().for_each(|s| self.engine.consumer_counts.add_use(SubscriptionId(s.id)));
            }
        }
    }

    async fn delete_due(&mut self, meta: &Metadata, at_ms: u64) {
        while self.deletions.try_join_next().is_some() {}

        let before = std::mem::take(&mut self.due);
        let view = self.engine.view.clone();
        let is_due = |s: &&Subscription| s.due_ms().is_some_and(|due_ms| due_ms <= at_ms);
        for found in meta.supervised().filter(is_due) {
            let groups = partitions(meta, found);
            let is_available = is_available(&view, meta, found);
            let known = before.get(&found.id);
            let available_since =
                known.filter(|_| is_available).map_or_else(Instant::now, |due| due.available_since);
            // the cursors are gone if the subscription was deleted a moment ago
            let backlog = self.backlog(found.id, groups).await.or(known.map(|due| due.backlog));
            let name = found.name.clone();
            let backlog = backlog.unwrap_or(0);

            let mut retry_at = known.map_or(available_since, |due| due.retry_at);
            let grace = Duration::from_millis(found.use_interval_ms()).clamp(GRACE_MIN, GRACE_MAX);
            let may_begin = retry_at <= Instant::now() && self.deletions.len() < DELETIONS_MAX;
            if available_since.elapsed() >= grace
                && self.is_disused(found)
                && self.is_controller()
                && may_begin
            {
                let pause = (available_since.elapsed() / 4).clamp(RETRY_MIN, RETRY_MAX);
                retry_at = Instant::now() + pause;
                self.deletions.spawn(expire(self.engine.clone(), SubscriptionId(found.id), at_ms));
            }
            self.due.insert(found.id, Due { name, available_since, backlog, retry_at });
        }
    }

    /// Unacknowledged messages in those of `groups` that are led here; `None` without a cursor.
    async fn backlog(&self, subscription: u64, groups: Vec<RaftGroupId>) -> Option<u64> {
        let count = move |node: &Node| {
            let led = groups.iter().filter_map(|g| node.group(*g)).filter(|g| g.serves());
            led.filter_map(|group| group.machine().partition())
                .map(|state| {
                    let log = OffsetRange { start: state.cut.offset, end: state.next_offset };
                    Some(state.cursors.get(subscription)?.unacked_in(log))
                })
                .sum::<Option<u64>>()
        };
        self.engine.driver.sum(count).await.ok().flatten()
    }

    /// Counts the backlogs of the subscriptions that have expired.
    fn count_losses(&mut self, meta: &Metadata) {
        let dropped = &self.engine.metrics.backlogs.dropped;
        self.due.retain(|id, Due { name, backlog, .. }| {
            let has_expired = meta.expired.get(name).is_some_and(|expired| expired.id == *id);
            if has_expired {
                dropped.with_label_values(&[name.as_str(), "unused"]).inc_by(*backlog);
                let text = "deleted a subscription that was not used";
                tracing::warn!(subscription = name, backlog_here = backlog, "{text}");
            }
            !has_expired
        });
    }
}
