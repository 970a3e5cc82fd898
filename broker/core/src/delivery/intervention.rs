//! What an administrator does with single messages: look at their state, and discard them.

use super::window::State;
use super::{ConsumerId, Delivery};
use crate::machine::partition::cursor::{Cursor, OffsetRange};
use std::collections::BTreeSet;

/// What a subscription does with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageState {
    /// It waits for a consumer, or for earlier messages.
    Pending,
    /// A consumer holds it, which may have detached.
    Leased(ConsumerId),
    /// It waits for the end of its backoff or delay.
    Backoff,
    /// It waits for the decision of a transaction.
    Reserved,
    /// It waits to become a dead letter.
    Dead,
    /// It is not delivered again.
    Acknowledged,
}

/// The state of a message, with its failures and its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageStatus {
    /// Its state.
    pub state: MessageState,
    /// Number of its failed deliveries.
    pub failures: u32,
    /// Time until its lease or its backoff ends.
    pub remaining_ms: Option<u64>,
}

impl MessageStatus {
    /// What the replicated state knows about a message.
    pub fn stored(cursor: &Cursor, offset: u64) -> Self {
        let state = if cursor.is_acked(offset) {
            MessageState::Acknowledged
        } else {
            MessageState::Pending
        };
        Self { state, failures: cursor.deliveries(offset), remaining_ms: None }
    }
}

impl Delivery {
    /// Returns true if a consumer is attached, and not cancelled.
    pub fn is_subscribed(&self, id: ConsumerId) -> bool {
        self.consumers.get(id).is_some_and(|consumer| consumer.is_subscribed())
    }

    /// Returns true if a message waits for the decision of a transaction.
    pub fn is_reserved(&self, offset: u64) -> bool {
        self.reserved.contains(&offset)
    }

    /// Describes a message of the log.
    pub fn describe(&self, offset: u64, now_ms: u64) -> MessageStatus {
        let stored = MessageStatus::stored(&self.cursor, offset);
        if let Some(&(failures, _)) = self.exhausted.get(&offset) {
            return MessageStatus { state: MessageState::Dead, failures, remaining_ms: None };
        }

        let slot = self.window.get(offset).filter(|slot| slot.state != State::Finished);
        let (state, end_ms) = match slot.map(|slot| slot.state) {
            Some(State::Leased { consumer, deadline_ms }) => {
                (MessageState::Leased(consumer), (deadline_ms < u64::MAX).then_some(deadline_ms))
            }
            Some(State::Waiting { due_ms }) => (MessageState::Backoff, Some(due_ms)),
            _ if self.is_reserved(offset) => (MessageState::Reserved, None),
            _ => (stored.state, None),
        };
        MessageStatus {
            state,
            failures: slot.map_or(stored.failures, |slot| slot.failures),
            remaining_ms: end_ms.map(|end_ms| end_ms.saturating_sub(now_ms)),
        }
    }

    /// Acknowledges messages of the log in any state but reserved, also those that are not fed yet.
    /// Returns a range for each that was not acknowledged before, for the log.
    pub fn discard(&mut self, offsets: &[u64]) -> Vec<OffsetRange> {
        let mut discarded = Vec::new();
        let mut parked = BTreeSet::new();
        for &offset in offsets {
            if self.cursor.is_acked(offset) || self.is_reserved(offset) {
                continue;
            }

            let range = OffsetRange::one(offset);
            if self.finish(range, |_| true).is_empty() && self.dead_letter(offset).is_none() {
                self.cursor.ack(range);
                if offset < self.next() {
                    parked.insert(offset);
                }
            }
            discarded.push(range);
        }

        // They would count for the bound of the backlog, and displace other messages.
        if !parked.is_empty() {
            self.parked.remove(&parked);
        }
        if !discarded.is_empty() {
            self.skip_acked();
        }
        discarded
    }
}
