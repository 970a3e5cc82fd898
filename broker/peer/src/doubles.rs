//! Notices a second process with the id of a member, such as one on a copy of its volume. Its
//! incarnations would make the member's own volume look rolled back.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use weir_core::ids::BrokerId;
use weir_core::machine::metadata::state::Broker;

/// Time within which a running member sends a frame. One that has moved waits for at most this long.
const HEARD_WITHIN: Duration = Duration::from_secs(1);

/// Counts the frames of the open streams, by their sender and the address that it names.
#[derive(Default)]
pub struct Doubles(Mutex<HashMap<(BrokerId, String), Weak<AtomicU64>>>);

impl Doubles {
    /// Returns the counter that a stream raises with each frame.
    pub(crate) fn counter(&self, from: BrokerId, address: &str) -> Arc<AtomicU64> {
        let mut all = self.0.lock();
        all.retain(|_, counter| counter.strong_count() > 0);

        let shared = all.entry((from, address.to_owned())).or_default();
        let counter = shared.upgrade().unwrap_or_default();
        *shared = Arc::downgrade(&counter);
        counter
    }

    /// Returns true if a caller names another address than the member, which still sends from its own.
    pub(crate) async fn is_double(&self, member: &Broker, address: &str) -> bool {
        if address.is_empty() || address == member.peer_address {
            return false;
        }

        let key = (BrokerId(member.id), member.peer_address.clone());
        let Some(counter) = self.0.lock().get(&key).and_then(Weak::upgrade) else { return false };
        let before = counter.load(Ordering::Relaxed);
        tokio::time::sleep(HEARD_WITHIN).await;
        counter.load(Ordering::Relaxed) != before
    }
}
