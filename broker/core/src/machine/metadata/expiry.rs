//! Expiry of subscriptions that are not used. The leaders of their partitions record uses, and the
//! metadata leader deletes those that are due. A record of the deletion keeps the resource that
//! declared a subscription from creating it again.

use super::command::{
    Answer, ApplySubscription, ExpireSubscription, MetadataError, RecordUse, not_found,
};
use super::state::{Expired, MetadataState, Subscription};

/// Limit of the recorded uses of a subscription within its time to expire.
const RECORDS_MAX: u64 = 20;
/// Limit of the records of expired subscriptions. Old ones without a resource are removed first.
const EXPIRED_MAX: usize = 4_096;

impl Subscription {
    /// Time after a recorded use in which no further one is recorded, ms.
    pub fn use_interval_ms(&self) -> u64 {
        self.spec.expire_after_ms / RECORDS_MAX
    }

    /// Time from which the subscription may be deleted, ms since the epoch. It allows for uses that
    /// were not recorded. Returns `None` if it does not expire, is paused, or its time has not
    /// started yet.
    pub fn due_ms(&self) -> Option<u64> {
        let after_ms = self.spec.expire_after_ms.saturating_add(self.use_interval_ms());
        let is_running = after_ms > 0 && self.used_ms > 0 && !self.spec.paused;
        is_running.then(|| self.used_ms.saturating_add(after_ms))
    }
}

impl MetadataState {
    /// Refuses to create an expired subscription again for its unchanged resource.
    pub fn check_not_expired(&self, change: &ApplySubscription) -> Result<(), MetadataError> {
        let is_same =
            |e: &Expired| e.owner_uid == change.owner_uid && e.generation >= change.generation;
        if !change.owner_uid.is_empty() && self.expired.get(&change.name).is_some_and(is_same) {
            return Err(MetadataError::Expired(change.name.clone()));
        }
        Ok(())
    }

    pub(super) fn record_use(&mut self, change: &RecordUse) -> Answer {
        for name in &change.names {
            if let Some(used) =
                self.subscriptions.get_mut(name).filter(|s| s.spec.expire_after_ms > 0)
            {
                used.used_ms = used.used_ms.max(change.at_ms);
            }
        }
        Answer::Done
    }

    pub(super) fn expire_subscription(
        &mut self,
        ExpireSubscription { name, at_ms }: &ExpireSubscription,
    ) -> Result<Answer, MetadataError> {
        let found = self.subscriptions.get(name).ok_or_else(|| not_found("subscription", name))?;
        if found.due_ms().is_none_or(|due_ms| *at_ms < due_ms) {
            return Err(MetadataError::Stale);
        }
        let Subscription { id, owner_uid, generation, .. } = found.clone();
        if self.check_only_a_queue(found).is_ok() {
            self.remove_with_dependents(name);
        }
        self.remove_subscription(name);
        if self.expired.len() >= EXPIRED_MAX {
            let first =
                self.expired.iter().min_by_key(|(_, e)| (!e.owner_uid.is_empty(), e.version));
            let first = first.map(|(name, _)| name.clone()).unwrap_or_default();
            self.expired.remove(&first);
        }
        self.expired
            .insert(name.clone(), Expired { id, owner_uid, generation, version: self.version });
        Ok(Answer::Done)
    }
}
