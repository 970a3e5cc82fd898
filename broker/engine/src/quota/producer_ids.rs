//! The rate at which a tenant gets producer ids. They are never reused, so without a limit one
//! caller could take all of them within days.

use std::collections::HashMap;
use std::sync::Arc;
use weir_core::rate::Bucket;
use weir_security::Principal;

/// At this rate, one broker needs 17 years to give out all ids.
const IDS_PER_SECOND: u64 = 2_000;
/// Enough for 40,000 producers of 100 partitions that start together.
const BURST: u64 = 4_000_000;

/// The tenants that have allocated ids recently.
#[derive(Default)]
pub(super) struct ProducerIds(HashMap<Arc<str>, Bucket>);

impl ProducerIds {
    /// Charges ids if the rate allows them. A namespace is one tenant, because it can create any
    /// number of principals.
    pub(super) fn try_take(&mut self, by: &Principal, count: u32, now_ms: u64) -> bool {
        let tenant = by.namespace.as_ref().unwrap_or(&by.name).clone();
        let bucket = self.0.entry(tenant).or_insert(Bucket::new(IDS_PER_SECOND, BURST, now_ms));
        let is_allowed = bucket.available(now_ms) > 0;
        if is_allowed {
            bucket.take(count.into());
        }
        is_allowed
    }

    /// Forgets the tenants that have their whole burst again.
    pub(super) fn forget_idle(&mut self, now_ms: u64) {
        self.0.retain(|_, bucket| bucket.available(now_ms) < BURST);
    }
}
