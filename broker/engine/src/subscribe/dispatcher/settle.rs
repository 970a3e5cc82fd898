//! Settlement of exact leases, from any connection, and rejections.

use super::acks::{Confirm, Outcomes};
use super::{Dispatcher, Key, Rejection};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::oneshot;
use weir_core::delivery::{Cause, ConsumerId, Return, WAIT_MS_MAX, disjoint};
use weir_core::effects::Refusal;
use weir_core::features::LEVEL_REACH;
use weir_core::hash::mix;
use weir_core::machine::partition::cursor::OffsetRange;

/// Length to which the reason of a rejection is cut, in bytes.
const REASON_BYTES_MAX: usize = 255;
/// Size of an item with its outcome, in bytes.
const ITEM_BYTES: usize = 256;

/// The end or the extension of a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// The message is processed.
    Ack,
    /// As [`Self::Ack`], but any lease of the message that this dispatcher has started is accepted.
    LateAck,
    /// The delivery has failed and is counted.
    Nack {
        /// Delay of the redelivery, at most one day; `None` for the subscription's backoff.
        delay_ms: Option<u64>,
    },
    /// The message returns to its place, and no failed delivery is counted.
    Release,
    /// As [`Self::Release`], with a delay.
    Postpone {
        /// Delay of the redelivery, at most one day.
        delay_ms: u64,
    },
    /// The message becomes a dead letter now.
    Reject {
        /// Its first 255 bytes become the header `weir-dead-detail`.
        reason: String,
    },
    /// The lease gets another deadline, which may be earlier.
    Extend {
        /// Time from now, 1 ms to one day.
        deadline_ms: u64,
    },
}

/// The settlement of one lease.
#[derive(Clone, Debug)]
pub struct Settle {
    /// Offset of the message.
    pub offset: u64,
    /// The lease with which the message was delivered.
    pub lease: u64,
    /// What happens to the lease.
    pub how: Settlement,
}

impl Settle {
    /// Memory of the item and its outcome, in bytes.
    pub(super) fn bytes(&self) -> usize {
        ITEM_BYTES + if let Settlement::Reject { reason } = &self.how { reason.len() } else { 0 }
    }
}

/// Number to which a new dispatcher adds the numbers of its leases. Only one process leads a group
/// in a term, and a seek starts another dispatcher there.
pub(super) fn lease_base((group, subscription): Key, term: u64) -> u64 {
    static STARTED: AtomicU64 = AtomicU64::new(0);
    let parts = [group.0, subscription.0, term, STARTED.fetch_add(1, Ordering::Relaxed)];
    parts.into_iter().fold(0, |base, part| mix(base ^ part))
}

/// Refuses rejections while the log may not contain them.
pub(crate) fn check_rejections(engine: &Engine) -> Result<(), Error> {
    let level = engine.view.metadata().feature_level();
    if level < LEVEL_REACH {
        return Err(Refusal::FeatureNotEnabled { level: level.number() }.into());
    }
    Ok(())
}

impl Dispatcher {
    /// Identifies the lease of a message; `None` if it is not leased.
    pub(super) fn lease_of(&self, offset: u64) -> Option<u64> {
        self.delivery.lease_of(offset).map(|number| self.lease_base.wrapping_add(number.into()))
    }

    /// Applies the valid items. All are checked first, because the return of one message ends the
    /// later leases of its lane.
    pub(super) fn settle(
        &mut self,
        items: Vec<Settle>,
        answer: oneshot::Sender<Result<Outcomes, Error>>,
    ) {
        let (mut acks, mut nacks, mut extensions) = (Vec::new(), Vec::new(), Vec::new());
        let (mut rejections, mut ended) = (Vec::new(), HashSet::new());
        let accept = |item: Settle| {
            self.check_item(&item, &ended)?;
            if !matches!(item.how, Settlement::Extend { .. }) {
                ended.insert(item.offset);
            }
            let range = OffsetRange::one(item.offset);
            match item.how {
                Settlement::Ack | Settlement::LateAck => range.push_to(&mut acks),
                Settlement::Nack { delay_ms } => nacks.push((range, Return::Failed { delay_ms })),
                Settlement::Release => nacks.push((range, Return::Uncounted)),
                Settlement::Postpone { delay_ms } => {
                    nacks.push((range, Return::Postponed { delay_ms }))
                }
                Settlement::Reject { reason } => rejections.push((range, reason)),
                Settlement::Extend { deadline_ms } => extensions.push((range, deadline_ms)),
            }
            Ok(())
        };
        let outcomes: Outcomes = items.into_iter().map(accept).collect();
        let has_failures = nacks.iter().any(|(_, how)| matches!(how, Return::Failed { .. }));
        let finished = self.ack(&acks) + self.reject(None, rejections);
        self.adjust(nacks, extensions, self.now_ms());
        if finished > 0 || has_failures {
            self.confirm.push(Confirm::Settled(outcomes, answer));
        } else {
            let _ = answer.send(Ok(outcomes)); // nothing is written
        }
    }

    /// `ended` has the messages whose leases earlier items of the same call end.
    fn check_item(&self, item: &Settle, ended: &HashSet<u64>) -> Result<(), Error> {
        match item.how {
            Settlement::Nack { delay_ms: Some(ms) } | Settlement::Postpone { delay_ms: ms }
                if ms > WAIT_MS_MAX =>
            {
                return Err(Error::new(ErrorKind::InvalidDelay, "a delay can be one day at most"));
            }
            Settlement::Extend { deadline_ms } if !(1..=WAIT_MS_MAX).contains(&deadline_ms) => {
                return Err(Error::new(
                    ErrorKind::InvalidDeadline,
                    "a deadline must be 1 ms to one day",
                ));
            }
            Settlement::Reject { .. } => check_rejections(&self.engine)?,
            _ => {}
        }
        let is_valid = if item.how == Settlement::LateAck {
            self.delivery.had_lease(item.offset, item.lease.wrapping_sub(self.lease_base))
        } else {
            self.lease_of(item.offset) == Some(item.lease)
        };
        if !is_valid || ended.contains(&item.offset) {
            let text = "the lease has ended; the message is redelivered unless it was settled";
            return Err(Error::new(ErrorKind::AckIdExpired, text));
        }
        if self.result_pending.contains(&item.offset) {
            return Err(Error::new(
                ErrorKind::UnderWay,
                "a result of the message is being published",
            ));
        }
        Ok(())
    }

    /// Rejects leased messages, only those of `holder` if that is set. Returns their number.
    pub(super) fn reject(&mut self, holder: Option<ConsumerId>, rejections: Vec<Rejection>) -> u64 {
        let with_cause = |(range, reason): Rejection| {
            (range, Cause::Rejected(reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].into()))
        };
        let ranges = rejections.into_iter().map(with_cause).collect();
        let ranges = match holder {
            Some(id) => self.delivery.held_by(id, ranges),
            None => disjoint(ranges),
        };
        let before = self.delivery.leased();
        ranges.iter().for_each(|(range, cause)| self.delivery.remove_leased(*range, cause));
        before - self.delivery.leased()
    }
}
