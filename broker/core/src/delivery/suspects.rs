//! Finds the message that crashes consumers, so that only that one reaches its delivery limit.
//!
//! A lost consumer may have failed on any message that it held. Such a shared loss counts twice for
//! a message, and never as its last attempt. The message is then *isolated*: a consumer receives it
//! only while it holds no other one, and nothing else until it has settled it. Only the loss of
//! such a *trial* counts further.

use super::consumers::{ConsumerId, Gate};
use super::window::{Slot, Suspicion};
use super::{Delivery, Return};

/// Number of failed deliveries from which shared losses are not counted. A single lost connection
/// is common, and must not slow the next consumer.
const SHARED_LOSSES_MAX: u32 = 2;
/// Time for which a consumer receives nothing because of an isolated message, ms. Some consumers
/// settle only after they have received a number of messages.
pub(super) const ISOLATION_MS_MAX: u64 = 5_000;

impl Delivery {
    /// Ends the leases of a consumer whose connection was lost.
    pub(super) fn end_lost(&mut self, id: ConsumerId, delay_ms: Option<u64>) {
        let is_held = |slot: &Slot| slot.is_leased_to(id);
        self.window.mark_suspect(is_held);

        let slots = self.window.all().map(|at| self.window.at(at));
        let started = Vec::from_iter(slots.filter(|slot| is_held(slot) && slot.is_started));
        // Only the ordered modes blame the first message of a lane alone.
        let is_shared_loss =
            started.iter().skip(1).any(|slot| self.is_shared() || slot.lane != started[0].lane);
        if self.policy.deliveries_max == 0 || !is_shared_loss {
            return self.end_unanswered(is_held, delay_ms, 0);
        }

        let counted_max = SHARED_LOSSES_MAX.min(self.policy.deliveries_max - 1);
        let how = |_, slot: &Slot| {
            let is_blamed = slot.failures < counted_max || slot.suspicion == Suspicion::OnTrial;
            let counts = slot.is_started && is_blamed;
            is_held(slot).then_some(if counts {
                Return::Failed { delay_ms }
            } else {
                Return::Uncounted
            })
        };
        self.end_leases(self.window.all(), how, 0);

        for Slot { offset, .. } in started {
            if self.window.get(offset).is_some_and(|slot| slot.failures >= counted_max) {
                self.window.set_suspicion(offset, Suspicion::Isolated);
            }
        }
    }

    /// Returns true if the next message of a consumer must wait until it has settled its others.
    pub(super) fn holds_back(&mut self, id: ConsumerId, next: Option<u64>, now_ms: u64) -> bool {
        let is_isolated = next.is_some_and(|at| self.window.slot(at).suspicion != Suspicion::None);
        let Some(consumer) = self.consumers.get_mut(id).filter(|_| is_isolated) else {
            return false;
        };
        if consumer.gate == Gate::Removed || !consumer.is_subscribed() {
            return false;
        }
        consumer.gate = Gate::Closed { until_ms: now_ms + ISOLATION_MS_MAX };
        consumer.leased > 0
    }

    /// Notes whether the new lease of an isolated message is a trial.
    pub(super) fn note_trial(&mut self, id: ConsumerId, offset: u64) {
        let is_alone = self.leased_by(id) == 1;
        let suspicion = if is_alone { Suspicion::OnTrial } else { Suspicion::Isolated };
        self.window.set_suspicion(offset, suspicion);
    }
}
