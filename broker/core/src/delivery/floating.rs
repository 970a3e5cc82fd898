//! Consumers with less credit than partitions. Their credit *floats*: a partition reports that it
//! has a message for one, and its limit then rises there and falls elsewhere. A message is kept
//! ready for each such consumer, also while its limit is 0. When it is that consumer's turn, the
//! message waits for the credit, or consumers with an open window would take all messages.

use super::Delivery;
use super::consumers::{AttachedConsumer, ConsumerId, CreditMode};

/// Time for which a turn waits for floating credit, ms. It usually takes one or two round trips.
pub(super) const TURN_KEPT_MS: u64 = 100;

impl Delivery {
    /// Sets whether the [limits](Self::set_outstanding) of a consumer follow the demand.
    pub fn set_credit_mode(&mut self, id: ConsumerId, mode: CreditMode) {
        self.consumers.set_credit_mode(id, mode);
    }

    /// Returns true if a message is ready for a consumer whose credit floats.
    pub fn needs_credit(&self, id: ConsumerId) -> bool {
        let Some(consumer) = self.consumers.get(id) else { return false };
        self.could_grow(id) && self.has_ready_for(id, consumer)
    }

    /// Returns true if a consumer may raise its limit for one of the messages before `end`.
    pub(super) fn awaits_credit(&self, id: ConsumerId, end: u64) -> bool {
        self.may_raise_limit(id) && (self.needs_credit(id) || self.may_become_ready(id, end))
    }

    /// Returns true if a consumer takes part in the turns although its credit is elsewhere.
    pub(super) fn keeps_turn(
        &self,
        id: ConsumerId,
        consumer: &AttachedConsumer,
        now_ms: u64,
    ) -> bool {
        consumer.credit_mode == CreditMode::Floating
            && !consumer.is_blocked()
            && consumer.turn_kept_until_ms.is_none_or(|until_ms| now_ms < until_ms)
            && self.could_grow(id)
    }

    /// Begins to wait for the credit of a consumer whose turn it is. Its next limits end that.
    pub(super) fn keep_turn(&mut self, id: ConsumerId, now_ms: u64) {
        if let Some(consumer) = self.consumers.get_mut(id) {
            consumer.turn_kept_until_ms.get_or_insert(now_ms + TURN_KEPT_MS);
        }
    }

    pub(super) fn may_raise_limit(&self, id: ConsumerId) -> bool {
        let mode = self.consumers.get(id).map(|consumer| consumer.credit_mode);
        mode == Some(CreditMode::Floating) && self.could_grow(id)
    }

    pub(super) fn could_grow(&self, id: ConsumerId) -> bool {
        self.consumers.get(id).is_some_and(|consumer| consumer.could_grow(&self.policy))
            && self.free_leases() > 0
    }
}
