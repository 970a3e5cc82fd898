//! Consumers of the subscriptions in the partitions led here. Dispatchers report them; status and
//! the expiry of subscriptions read them. The members of an adopted group count as consumers.

use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;
use tokio::time::Instant;
use weir_core::delivery::Stall;
use weir_core::ids::{RaftGroupId, SubscriptionId};

type Key = (RaftGroupId, SubscriptionId);

/// Numbers of consumers, what keeps messages from them, and recent uses.
#[derive(Default)]
pub(crate) struct ConsumerCounts {
    consumers: Mutex<HashMap<Key, usize>>,
    /// Members of adopted groups, for the partitions whose cursors follow the group's offsets.
    members: Mutex<HashMap<Key, usize>>,
    stalls: Mutex<HashMap<Key, Stall>>,
    used: Mutex<BTreeSet<SubscriptionId>>,
    last_uses: Mutex<HashMap<SubscriptionId, Instant>>,
}

impl ConsumerCounts {
    pub(crate) fn set_consumers(&self, key: Key, count: usize) {
        let mut all = self.consumers.lock();
        if count == 0 {
            all.remove(&key)
        } else {
            all.insert(key, count)
        };
    }

    pub(crate) fn consumers(&self, key: Key) -> usize {
        let all = self.consumers.lock();
        all.get(&key).copied().or_else(|| self.members(key)).unwrap_or(0)
    }

    pub(crate) fn set_stall(&self, key: Key, stall: Option<Stall>) {
        let mut all = self.stalls.lock();
        match stall {
            Some(stall) => all.insert(key, stall),
            None => all.remove(&key),
        };
    }

    pub(crate) fn stall(&self, key: Key) -> Option<Stall> {
        self.stalls.lock().get(&key).copied()
    }

    pub(crate) fn set_members(&self, all: HashMap<Key, usize>) {
        *self.members.lock() = all;
    }

    /// Returns `None` until the cursor has been compared with the offset of its adopted group.
    pub(crate) fn members(&self, key: Key) -> Option<usize> {
        self.members.lock().get(&key).copied()
    }

    /// Reports a consumer or a seek of a subscription that expires.
    pub(crate) fn add_use(&self, subscription: SubscriptionId) {
        self.used.lock().insert(subscription);
        self.last_uses.lock().insert(subscription, Instant::now());
    }

    /// Returns true if a subscription was used here lately, even if that is not recorded yet.
    pub(crate) fn is_used_within(&self, subscription: SubscriptionId, time: Duration) -> bool {
        self.last_uses.lock().get(&subscription).is_some_and(|at| at.elapsed() < time)
    }

    /// Forgets the uses of the subscriptions that no longer exist.
    pub(crate) fn retain_uses(&self, exists: impl Fn(SubscriptionId) -> bool) {
        self.last_uses.lock().retain(|id, _| exists(*id));
    }

    /// Returns the subscriptions that were used since the last call.
    pub(crate) fn take_uses(&self) -> BTreeSet<SubscriptionId> {
        std::mem::take(&mut self.used.lock())
    }
}
