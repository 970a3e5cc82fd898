//! Settlements: what consumers decide about ranges of messages, or about exact leases.

use super::scope::Scope;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use std::collections::HashSet;
use weir_core::delivery::{Cause, Delivery, Return, WAIT_MS_MAX};
use weir_core::effects::Refusal;
use weir_core::features::LEVEL_REACH;
use weir_core::machine::partition::cursor::OffsetRange;

/// Length to which the reason of a rejection is cut, in bytes.
const REASON_BYTES_MAX: usize = 255;
/// Size of an item with its outcome, in bytes.
const ITEM_BYTES: usize = 256;

/// Messages and what happens to them. Every way to settle is translated to a list of these.
pub type SettleRange = (OffsetRange, Settlement);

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
    /// As [`Self::Nack`], with the cause; only for an exact lease.
    Fail {
        /// As in [`Self::Nack`].
        delay_ms: Option<u64>,
        /// After the last delivery, it becomes the header `weir-dead-detail`.
        error: Box<str>,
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
    /// As [`Self::Extend`], but no handler has started; only for an exact lease.
    Keep {
        /// As in [`Self::Extend`].
        deadline_ms: u64,
    },
}

impl Settlement {
    /// A rejection whose reason is cut at once, because each of its messages gets a copy.
    pub fn reject(reason: &str) -> Self {
        Self::Reject { reason: cut(reason).into() }
    }

    /// A failed delivery. Its error may be empty, and is cut like the reason of a rejection.
    pub fn fail(delay_ms: Option<u64>, error: &str) -> Self {
        match cut(error) {
            "" => Self::Nack { delay_ms },
            error => Self::Fail { delay_ms, error: error.into() },
        }
    }

    /// Settles all of `ranges` in this way.
    pub fn of(self, ranges: impl IntoIterator<Item = OffsetRange>) -> Vec<SettleRange> {
        ranges.into_iter().map(|range| (range, self.clone())).collect()
    }

    /// Size of its reason, in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Reject { reason } => reason.len(),
            Self::Fail { error, .. } => error.len(),
            _ => 0,
        }
    }
}

fn cut(reason: &str) -> &str {
    &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)]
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
        ITEM_BYTES + self.how.bytes()
    }

    /// Refuses an invalid item, or one whose lease has ended. `ended` has the messages whose leases
    /// earlier items of the same call end.
    pub(super) fn check(
        &self,
        scope: &Scope,
        delivery: &Delivery,
        ended: &HashSet<u64>,
    ) -> Result<(), Error> {
        match self.how {
            Settlement::Nack { delay_ms: Some(ms) }
            | Settlement::Fail { delay_ms: Some(ms), .. }
            | Settlement::Postpone { delay_ms: ms }
                if ms > WAIT_MS_MAX =>
            {
                return Err(Error::new(ErrorKind::InvalidDelay, "a delay can be one day at most"));
            }
            Settlement::Extend { deadline_ms } | Settlement::Keep { deadline_ms }
                if !(1..=WAIT_MS_MAX).contains(&deadline_ms) =>
            {
                let text = "a deadline must be 1 ms to one day";
                return Err(Error::new(ErrorKind::InvalidDeadline, text));
            }
            Settlement::Reject { .. } => check_rejections(&scope.engine)?,
            _ => {}
        }
        let is_valid = if self.how == Settlement::LateAck {
            scope.had_lease(delivery, self.offset, self.lease)
        } else {
            scope.lease_of(delivery, self.offset) == Some(self.lease)
        };
        if !is_valid || ended.contains(&self.offset) {
            let text = "the lease has ended; the message is redelivered unless it was settled";
            return Err(Error::new(ErrorKind::AckIdExpired, text));
        }
        Ok(())
    }
}

/// Refuses rejections while the log may not contain them.
pub(crate) fn check_rejections(engine: &Engine) -> Result<(), Error> {
    let level = engine.view.metadata().feature_level();
    if level < LEVEL_REACH {
        return Err(Refusal::FeatureNotEnabled { level: level.number() }.into());
    }
    Ok(())
}

/// Settlements by their kind.
#[derive(Default)]
pub(super) struct Sorted {
    pub(super) acks: Vec<OffsetRange>,
    pub(super) rejections: Vec<(OffsetRange, Cause)>,
    pub(super) nacks: Vec<(OffsetRange, Return)>,
    /// with the new deadlines, in ms from now
    pub(super) extensions: Vec<(OffsetRange, u64)>,
    /// the same without starts
    pub(super) kept: Vec<(OffsetRange, u64)>,
    /// offsets among the nacks, with their errors
    pub(super) errors: Vec<(u64, Box<str>)>,
}

impl Sorted {
    pub(super) fn of(settlements: Vec<SettleRange>) -> Self {
        let mut sorted = Self::default();
        settlements.into_iter().for_each(|(range, how)| sorted.add(range, how));
        sorted
    }

    pub(super) fn add(&mut self, range: OffsetRange, how: Settlement) {
        match how {
            // joined to an inverted range, others would shrink
            Settlement::Ack | Settlement::LateAck if range.start > range.end => {}
            Settlement::Ack | Settlement::LateAck => range.push_to(&mut self.acks),
            Settlement::Nack { delay_ms } => self.nacks.push((range, Return::Failed { delay_ms })),
            Settlement::Fail { delay_ms, error } => {
                self.add(range, Settlement::Nack { delay_ms });
                self.errors.push((range.start, error));
            }
            Settlement::Keep { deadline_ms } => self.kept.push((range, deadline_ms)),
            Settlement::Release => self.nacks.push((range, Return::Uncounted)),
            Settlement::Postpone { delay_ms } => {
                self.nacks.push((range, Return::Postponed { delay_ms }));
            }
            Settlement::Reject { reason } => {
                self.rejections.push((range, Cause::Rejected(cut(&reason).into())));
            }
            Settlement::Extend { deadline_ms } => self.extensions.push((range, deadline_ms)),
        }
    }
}
