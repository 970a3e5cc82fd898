//! What subscriptions do in the partitions led here, for their status. Dispatchers and push
//! requests report it. It is not replicated, so its counts begin when the broker starts.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use weir_core::ids::{RaftGroupId, SubscriptionId};

type Key = (RaftGroupId, SubscriptionId);

/// What a subscription does in one partition.
#[derive(Clone, Debug, Default)]
pub struct Activity {
    /// True while a dispatcher runs that is not paused.
    pub is_delivering: bool,
    /// Number of leased messages.
    pub in_flight: u64,
    /// Number of messages that the subscription has not selected.
    pub skipped: u64,
    /// Number of messages in skipped batches that cannot be decoded.
    pub undecodable: u64,
    /// Offset after the last message that an ended dispatcher may have delivered.
    pub(crate) delivered_end: u64,
    /// Term of that dispatcher.
    pub(crate) term: u64,
    /// Offset at which a read has met damage, until a dispatcher has passed it.
    pub(crate) damaged_offset: Option<u64>,
    /// The last push request that has failed.
    pub push_failure: Option<PushFailure>,
    pub(crate) traffic: Arc<Traffic>,
}

/// Numbers of messages, which a dispatcher raises without the lock of all activities.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) delivered: AtomicU64,
    pub(crate) acknowledged: AtomicU64,
}

/// A failed push request.
#[derive(Clone, Debug)]
pub struct PushFailure {
    /// Its cause, which may name the host of the endpoint.
    pub why: String,
    /// Its time, in ms since the epoch.
    pub at_ms: u64,
    /// True if no request has succeeded since.
    pub persists: bool,
}

/// The activity of all subscriptions.
#[derive(Default)]
pub(crate) struct Activities(Mutex<HashMap<Key, Activity>>);

impl Activities {
    pub(crate) fn get(&self, key: Key) -> Activity {
        self.0.lock().get(&key).cloned().unwrap_or_default()
    }

    pub(crate) fn update(&self, key: Key, change: impl FnOnce(&mut Activity)) {
        change(self.0.lock().entry(key).or_default());
    }

    pub(crate) fn traffic(&self, key: Key) -> Arc<Traffic> {
        self.0.lock().entry(key).or_default().traffic.clone()
    }

    /// Forgets the subscriptions and the partitions that no longer exist.
    pub(crate) fn retain(&self, exists: impl Fn(Key) -> bool) {
        self.0.lock().retain(|key, _| exists(*key));
    }
}
