//! What a dispatcher serves: one subscription in one partition, during one term of its leader. All
//! parts of the dispatcher read it, and only a changed spec alters it.

use crate::engine::Engine;
use crate::error::Error;
use crate::metrics::DeliveryCounters;
use crate::subscribe::activity::Traffic;
use crate::subscribe::dead_letter::{EXPIRES, Source};
use crate::subscribe::filter::Filters;
use crate::subscribe::positions;
use crate::subscribe::response::Delivered;
use crate::subscribe::selection::Selection;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use weir_core::delivery::{Delivery, Mode, NEVER, Policy};
use weir_core::effects::Refusal;
use weir_core::entry::Reservation;
use weir_core::features::{LEVEL_REACH, LEVEL_SAFEGUARDS};
use weir_core::hash::mix;
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::machine::metadata::state::{
    DeadLetterExchange, Queue, Subscription, SubscriptionSpec,
};
use weir_core::replica::deliveries::DeliveredSet;
use weir_records::Record;

/// Limit of one read from the log and of one response, in bytes.
pub(super) const READ_BYTES: usize = 1 << 20;
/// Limit of messages delivered before commands are handled again.
pub(super) const TURN_MESSAGES: usize = 1_024;
/// Bytes of batches and decoded records in memory beyond which delivered ones are dropped.
pub(super) const KEPT_BYTES_MAX: usize = 256 << 10;
/// Time limit of handling commands or records before other tasks on this thread have their turn.
pub(super) const TURN: Duration = Duration::from_micros(500);

pub(super) type Key = (RaftGroupId, SubscriptionId);

/// A subscription in one partition, as the metadata describes it.
pub(crate) struct Resolved {
    /// Full name of the subscription.
    pub(crate) name: String,
    /// Full name of the topic.
    pub(crate) topic: String,
    /// Raft group of the partition.
    pub(crate) group: RaftGroupId,
    /// Id of the subscription.
    pub(crate) subscription: SubscriptionId,
    /// Spec of the subscription.
    pub(crate) spec: SubscriptionSpec,
}

pub(super) struct Scope {
    pub(super) engine: Engine,
    pub(super) group: RaftGroupId,
    /// term of the leadership that the dispatcher belongs to; nothing is written in another term
    pub(super) term: u64,
    pub(super) subscription: SubscriptionId,
    pub(super) topic: String,
    /// full name of the subscription
    pub(super) name: String,
    pub(super) spec: SubscriptionSpec,
    /// set if the subscription belongs to a queue
    pub(super) queue: Option<Box<Queue>>,
    pub(super) policy: Policy,
    pub(super) selection: Arc<Selection>,
    counters: DeliveryCounters,
    traffic: Arc<Traffic>,
    /// what earlier leaders, and the earlier dispatchers of a queue, may have delivered
    pub(super) delivered_before: DeliveredSet,
    /// distinguishes the leases of this dispatcher from those of all others
    lease_base: u64,
    /// version of the metadata in which [`Self::changed_queue`] has last looked
    checked_version: u64,
    begun: Instant,
}

/// Number to which a new dispatcher adds the numbers of its leases. Only one process leads a group
/// in a term, and a seek starts another dispatcher there.
fn lease_base(group: RaftGroupId, subscription: SubscriptionId, term: u64) -> u64 {
    static STARTED: AtomicU64 = AtomicU64::new(0);
    let parts = [group.0, subscription.0, term, STARTED.fetch_add(1, Ordering::Relaxed)];
    parts.into_iter().fold(0, |base, part| mix(base ^ part))
}

impl Scope {
    /// Compiles the subscription. Also returns its delivery, which starts at the stored cursor,
    /// and the reservations of that cursor.
    pub(super) async fn open(
        engine: &Engine,
        filters: &Filters,
        resolved: Resolved,
        ready_max: u64,
    ) -> Result<(Self, Delivery, Vec<Reservation>), Error> {
        if engine.view.metadata().refuses_clients() {
            return Err(Refusal::Standby.into());
        }

        let Resolved { name, topic, group, subscription, spec } = resolved;
        // before the cursor, which another dispatcher may change while the filter is compiled
        let selection = Selection::compile(engine, filters, group, &name, &topic, &spec).await?;
        let (term, (cursor, reserved)) =
            positions::cursor_with_reservations(engine, group, subscription).await?;
        let meta = engine.view.metadata();
        let queue = meta.subscription_by_id(subscription).and_then(|found| found.queue.clone());
        let policy = Policy { ready_max, ..spec.policy() }.for_queue(queue.as_deref());
        let delivered_before = if queue.is_some() {
            let partition = engine.led_partition(group).await?;
            partition.tail.deliveries().resume(subscription.0, term, &cursor)
        } else {
            DeliveredSet::before(term, &cursor)
        };
        let scope = Self {
            queue,
            delivered_before,
            counters: engine.metrics.deliveries.of(&name),
            traffic: engine.activities.traffic((group, subscription)),
            engine: engine.clone(),
            group,
            term,
            subscription,
            topic,
            name,
            spec,
            policy,
            selection,
            lease_base: lease_base(group, subscription, term),
            checked_version: 0,
            begun: Instant::now(),
        };
        Ok((scope, Delivery::new(policy, cursor), reserved))
    }

    pub(super) fn key(&self) -> Key {
        (self.group, self.subscription)
    }

    pub(super) fn differs_from(&self, stored: &Subscription) -> bool {
        stored.spec != self.spec || stored.queue != self.queue
    }

    /// Returns the subscription of a queue whose settings have changed. It is cheap enough for every
    /// turn.
    pub(super) fn changed_queue(&mut self) -> Option<Box<Subscription>> {
        self.queue.as_ref()?;
        let meta = self.engine.view.metadata.borrow();
        if std::mem::replace(&mut self.checked_version, meta.version) == meta.version {
            return None;
        }

        let stored = meta.subscription_by_id(self.subscription)?;
        self.differs_from(stored).then(|| Box::new(stored.clone()))
    }

    /// Returns true if attached consumers and ranked messages stay valid with other properties.
    pub(super) fn orders_like(&self, other: Option<&Queue>) -> bool {
        let order = |queue: &Queue| (queue.single_active_consumer, queue.priority_max);
        self.queue.as_deref().map(order) == other.map(order)
    }

    /// Returns true if the log may contain the records of [`LEVEL_SAFEGUARDS`].
    pub(super) fn has_safeguards(&self) -> bool {
        self.engine.view.metadata().feature_level() >= LEVEL_SAFEGUARDS
    }

    /// Number of the partition in its topic.
    pub(super) fn partition(&self) -> u32 {
        self.engine.view.metadata().assignment(self.group).map_or(0, |a| a.partition)
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.begun.elapsed().as_millis() as u64 + 1
    }

    /// Identifies the lease of a message; `None` if it is not leased.
    pub(super) fn lease_of(&self, delivery: &Delivery, offset: u64) -> Option<u64> {
        delivery.lease_of(offset).map(|number| self.lease_base.wrapping_add(number.into()))
    }

    /// Returns true if this dispatcher has started a lease, which may have ended.
    pub(super) fn had_lease(&self, delivery: &Delivery, offset: u64, lease: u64) -> bool {
        delivery.had_lease(offset, lease.wrapping_sub(self.lease_base))
    }

    /// Returns true if messages are assigned, selected or counted one by one, so that whole batches
    /// cannot be delivered as they were published.
    pub(super) fn wants_records(&self) -> bool {
        !matches!(self.policy.mode, Mode::Exclusive | Mode::Failover)
            || self.selection.is_selective()
            || self.policy.deliveries_max > 0
            || self.spec.message_ttl_ms > 0
    }

    /// Log time at which a message expires, in ms since the epoch.
    pub(super) fn expiry_ms(&self, record: &Record, visible_ms: u64) -> u64 {
        let own = record.header(EXPIRES).and_then(|text| str::from_utf8(text).ok()?.parse().ok());
        let own = own.filter(|_| self.engine.view.metadata().feature_level() >= LEVEL_REACH);
        let earlier_ms = self.queue.as_ref().and_then(|queue| queue.earlier_ttl_ms(visible_ms));
        match earlier_ms.unwrap_or(self.spec.message_ttl_ms) {
            0 => own.unwrap_or(NEVER),
            ttl_ms => own.unwrap_or(NEVER).min(visible_ms.saturating_add(ttl_ms)),
        }
    }

    /// Counts messages that were sent to a consumer.
    pub(super) fn count(&self, delivered: Delivered) {
        let Delivered { records, bytes, first } = delivered;
        let metrics = &self.engine.metrics;
        let now_ms = self.engine.view.stamp_ms();
        let mut redelivered = records;
        for (append_time_ms, count) in first {
            let age = Duration::from_millis(now_ms.saturating_sub(append_time_ms));
            metrics.deliveries.seconds.observe_times(age, count);
            redelivered = redelivered.saturating_sub(count);
        }
        metrics.delivered(&self.topic, records, bytes);
        self.counters.delivered.inc_by(records);
        self.counters.redelivered.inc_by(redelivered);
        self.traffic.delivered.fetch_add(records, Ordering::Relaxed);
    }

    pub(super) fn count_acknowledged(&self, messages: u64) {
        self.counters.acknowledged.inc_by(messages);
        self.traffic.acknowledged.fetch_add(messages, Ordering::Relaxed);
    }

    /// The exchange that receives the dead letters, unless a topic does.
    pub(super) fn dead_letter_exchange(&self) -> Option<&DeadLetterExchange> {
        self.queue
            .as_ref()?
            .dead_letters
            .as_ref()
            .filter(|_| self.spec.dead_letter_topic.is_empty())
    }

    /// Returns false if messages that are not delivered again are dropped.
    pub(super) fn has_dead_letters(&self) -> bool {
        !self.spec.dead_letter_topic.is_empty() || self.dead_letter_exchange().is_some()
    }

    /// Returns true for a queue that must wait for the consumers of an earlier leader.
    pub(super) fn inherits(&self, delivery: &Delivery) -> bool {
        let view = &self.engine.view;
        let first_term =
            view.metadata().assignment(self.group).map_or(0, |a| a.first_term.max(1) + 1);
        let end = view.partition(self.group).map_or(0, |partition| partition.tail.high_watermark());
        self.queue.is_some()
            && self.term > first_term
            && (self.deletes_itself() || delivery.available(end) > 0)
    }

    /// Returns true for a queue that ends with its last consumer.
    pub(super) fn deletes_itself(&self) -> bool {
        self.queue.as_ref().is_some_and(|queue| queue.auto_delete)
    }

    /// Higher priorities count as this one. Only a queue can declare more than `weir-priority` holds.
    pub(super) fn priority_max(&self) -> u8 {
        let declared = self.queue.as_ref().and_then(|queue| queue.priority_max.try_into().ok());
        declared.filter(|max| *max > 0).unwrap_or(9)
    }

    /// Postpones the expiry of the subscription.
    pub(super) fn report_use(&self) {
        if self.spec.expire_after_ms > 0 {
            self.engine.consumer_counts.add_use(self.subscription);
        }
    }

    /// Origin of the dead letters of this dispatcher.
    pub(super) fn source(&self, delivery: &Delivery) -> Source {
        Source {
            subscription: self.subscription,
            subscription_name: self.name.clone(),
            dead_letter_topic: self.spec.dead_letter_topic.clone(),
            topic: self.topic.clone(),
            partition: self.partition(),
            group: self.group,
            seeks: delivery.cursor().seeks(),
        }
    }
}
