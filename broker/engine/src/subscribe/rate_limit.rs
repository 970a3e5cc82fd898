//! Rate limits of subscriptions. All partitions of a subscription that this broker leads share one
//! limit. The declared rate is divided among brokers by the number of partitions they lead.

use crate::runtime::view::BrokerView;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::time::Instant;
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::SubscriptionSpec;
use weir_core::rate::Bucket;

struct Buckets {
    begun: Instant,
    /// messages and bytes per second and burst for which the buckets were created
    made_for: (u64, u64, u64),
    messages: Bucket,
    bytes: Bucket,
}

/// Shared rate limit of one subscription on this broker.
#[derive(Clone)]
pub struct Throttle(Arc<Mutex<Buckets>>);

/// Rate limits of this broker, by subscription.
#[derive(Clone, Default)]
pub struct Throttles(Arc<Mutex<HashMap<SubscriptionId, Weak<Mutex<Buckets>>>>>);

impl Throttles {
    /// Returns the rate limit that all partitions of a subscription share.
    pub fn of(&self, subscription: SubscriptionId) -> Throttle {
        let mut all = self.0.lock();
        // Only before the map grows, because a failover starts thousands of dispatchers.
        if all.len() == all.capacity() {
            all.retain(|_, t| t.strong_count() > 0);
        }

        if let Some(found) = all.get(&subscription).and_then(Weak::upgrade) {
            return Throttle(found);
        }
        let unlimited = Buckets {
            begun: Instant::now(),
            made_for: (0, 0, 0),
            messages: Bucket::new(0, 1, 0),
            bytes: Bucket::new(0, 1, 0),
        };
        let made = Arc::new(Mutex::new(unlimited));
        all.insert(subscription, Arc::downgrade(&made));
        Throttle(made)
    }
}

/// Part of a limit for a broker that leads `led` of `of` partitions; at least 1 unless the limit is
/// 0, which means unlimited.
fn part(whole: u64, led: u64, of: u64) -> u64 {
    if whole == 0 { 0 } else { (whole.saturating_mul(led) / of.max(1)).max(1) }
}

impl Throttle {
    /// Updates the limits after a change of the spec or of the partitions led here.
    pub fn adjust(&self, spec: &SubscriptionSpec, meta: &Metadata, view: &BrokerView) {
        let mut led = 0;
        let mut of = 0;
        let limited =
            spec.messages_per_second > 0 || spec.bytes_per_second > 0 || spec.burst_messages > 0;
        // every dispatcher calls this often, and it visits all topics of the subscription
        let topics = limited.then(|| meta.topics_of(spec));
        for group in topics.into_iter().flatten().flat_map(|t| &t.groups) {
            of += 1;
            led += u64::from(view.leads(RaftGroupId(*group)));
        }
        let messages = part(spec.messages_per_second, led, of);
        let bytes = part(spec.bytes_per_second, led, of);
        let burst = if spec.burst_messages == 0 {
            messages / 10
        } else {
            part(spec.burst_messages, led, of)
        };
        let mut buckets = self.0.lock();
        if buckets.made_for != (messages, bytes, burst) {
            buckets.made_for = (messages, bytes, burst);
            let now_ms = buckets.begun.elapsed().as_millis() as u64;
            buckets.messages = Bucket::new(messages, burst, now_ms);
            buckets.bytes = Bucket::new(bytes, bytes / 10, now_ms);
            // a change of leaders must not permit another burst
            buckets.messages.take(burst.max(1));
            buckets.bytes.take((bytes / 10).max(1));
        }
    }

    /// Number of messages that may be delivered now.
    pub fn available(&self) -> usize {
        let mut buckets = self.0.lock();
        let now_ms = buckets.begun.elapsed().as_millis() as u64;
        let messages = buckets.messages.available(now_ms);
        if buckets.bytes.available(now_ms) == 0 {
            0
        } else {
            messages.min(usize::MAX as u64) as usize
        }
    }

    /// Deducts delivered messages.
    pub fn take(&self, messages: u64, bytes: u64) {
        let mut buckets = self.0.lock();
        buckets.messages.take(messages);
        buckets.bytes.take(bytes);
    }

    /// Time until something may be delivered again, 1 to 1,000 ms.
    pub fn wait_ms(&self) -> u64 {
        let buckets = self.0.lock();
        let waits = [buckets.messages.wait_ms(), buckets.bytes.wait_ms()];
        waits.into_iter().flatten().max().unwrap_or(0).clamp(1, 1_000)
    }
}

#[cfg(test)]
mod tests {
    use super::part;

    #[test]
    fn a_limit_is_divided_and_no_part_is_zero() {
        assert_eq!(
            [part(1_000, 2, 6), part(1_000, 6, 6), part(1, 1, 6), part(0, 1, 6)],
            [333, 1_000, 1, 0]
        );
    }
}
