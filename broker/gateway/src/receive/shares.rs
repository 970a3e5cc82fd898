//! Division of a consumer's credit among partitions; pure. Each leader limits the consumer's leases
//! to a window, so credit returns wherever a lease ends. A smaller window ends no lease. Its credit
//! is therefore given to other partitions only after the leader has reported that it is free.
//!
//! Each partition has a share of the messages, unless there are too few; see `floating.rs`.

mod floating;

use std::collections::BTreeMap;
use weir_engine::model::CreditMode;
use weir_engine::subscribe::response::Report;

/// The indexes of an [`Amount`].
const MESSAGES: usize = 0;
const BYTES: usize = 1;

/// A number of messages and a number of bytes.
pub(super) type Amount = [u64; 2];
/// A topic id and a partition.
pub(crate) type Key = (u64, u32);

/// Limit of a consumer's unsettled messages in all partitions together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Credit {
    /// Number of messages, by default 1,000. Below feature level 11, each partition may deliver at
    /// least one, unless the number is 0.
    pub messages: u32,
    /// Size of the messages. Each partition may exceed its share by one message.
    pub bytes: Option<u64>,
}

impl Default for Credit {
    fn default() -> Self {
        Self { messages: 1_000, bytes: None }
    }
}

/// The request to the leader of one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Order {
    /// Limit of leases; 0 bytes are no limit.
    pub(super) window: Amount,
    pub(super) credit_mode: CreditMode,
    /// Number of the report that is wanted; 0 for none.
    pub(super) report: u64,
}

#[derive(Debug, Default)]
struct Share {
    target: Amount,
    window: Amount,
    /// the most that the leader may have leased; never less than the window
    bound: Amount,
    /// messages in this interval
    delivered: u64,
    /// messages in the last interval in which any partition delivered
    recent: u64,
    /// the round in which the window last shrank; earlier reports say nothing about the bound
    shrunk_in: u64,
    /// whether its leader has not reported since
    awaits_report: bool,
    /// messages in its last report
    leased: u64,
    /// whether its last report has asked for floating credit
    needs_credit: bool,
    /// place in the order in which the shares have last received floating credit
    served_at: u64,
}

impl Share {
    /// Returns true if the window changes.
    fn set_window(&mut self, unit: usize, window: u64, round: u64) -> bool {
        if window < self.window[unit] {
            self.shrunk_in = round;
            self.awaits_report = true;
        }
        std::mem::replace(&mut self.window[unit], window) != window
    }
}

/// The shares of the partitions to which a consumer is attached.
#[derive(Debug, Default)]
pub(super) struct Shares {
    pub(super) credit: Credit,
    /// Whether the leaders know floating credit.
    pub(super) may_float: bool,
    open: BTreeMap<Key, Share>,
    /// number of divisions, which identifies reports
    round: u64,
    /// whether the last division has let the credit float
    floats: bool,
    /// whether floating credit is free, or is returning from a partition that does not use it
    has_spare: bool,
    /// number of the times that a share has received floating credit
    served: u64,
}

impl Shares {
    /// Adds a partition. It gets credit with the next division.
    pub(super) fn open(&mut self, key: Key) {
        self.open.insert(key, Share::default());
    }

    /// Removes a partition whose stream has ended.
    pub(super) fn close(&mut self, key: Key) {
        self.open.remove(&key);
    }

    pub(super) fn delivered(&mut self, key: Key, messages: usize) {
        self.open.entry(key).and_modify(|share| share.delivered += messages as u64);
    }

    pub(super) fn order(&self, key: Key) -> Order {
        let Some(share) = self.open.get(&key) else { return Order::default() };
        let mut window = share.window;
        if self.credit.bytes.is_some() && window[BYTES] == 0 {
            window[MESSAGES] = 0;
        }

        if !self.floats {
            let report = if share.bound == share.window { 0 } else { self.round };
            return Order { window, credit_mode: CreditMode::Fixed, report };
        }
        // Only partitions that need credit learn of its exhaustion, so few orders change.
        let may_grow = self.has_spare || !share.needs_credit;
        let credit_mode = if may_grow { CreditMode::Floating } else { CreditMode::Exhausted };
        Order { window, credit_mode, report: share.shrunk_in }
    }

    /// The units of which each partition has a share.
    fn divided_units(&self) -> &'static [usize] {
        if self.floats { &[BYTES] } else { &[MESSAGES, BYTES] }
    }

    fn total(&self) -> Amount {
        let least = self.open.len() as u64;
        let messages = Some(u64::from(self.credit.messages)).filter(|messages| *messages > 0);
        [messages, self.credit.bytes].map(|limit| limit.map_or(0, |limit| limit.max(least)))
    }

    /// Divides the credit anew. Returns true if an order may have changed.
    pub(super) fn divide(&mut self) -> bool {
        self.round += 1;
        let floats =
            self.may_float && (1..self.open.len()).contains(&(self.credit.messages as usize));
        let mut has_changed = std::mem::replace(&mut self.floats, floats) != floats;

        self.set_targets();
        has_changed |= self.approach();
        if floats {
            has_changed |= self.end_turn();
            return self.follow_demand() || has_changed;
        }
        has_changed || self.open.values().any(|share| share.bound != share.window)
    }

    /// Divides four fifths of the credit by the most recent deliveries. The rest is divided
    /// equally, so that a small share can grow.
    fn set_targets(&mut self) {
        let count = self.open.len() as u64;
        if self.open.values().any(|share| share.delivered > 0) {
            for share in self.open.values_mut() {
                share.recent = std::mem::take(&mut share.delivered);
            }
        }
        let recent: u64 = self.open.values().map(|share| share.recent).sum();
        let weight = |share: &Share| u128::from(4 * count * share.recent + recent.max(1));
        let mut weights: u128 = self.open.values().map(weight).sum();
        let total = self.total();
        let mut rest = total.map(|total| total.saturating_sub(count));
        for share in self.open.values_mut() {
            for unit in [MESSAGES, BYTES] {
                let part = (u128::from(rest[unit]) * weight(share) / weights) as u64;
                rest[unit] -= part;
                share.target[unit] = part + total[unit].min(1);
            }
            weights -= weight(share);
        }
    }

    /// Records a leader's report of its leases. Returns true if an order has changed.
    pub(super) fn reported(&mut self, key: Key, report: Report) -> bool {
        let before = self.order(key).credit_mode;
        let Some(share) = self.open.get_mut(&key).filter(|share| report.number >= share.shrunk_in)
        else {
            return false;
        };

        // The window has only grown since, so the leases are at most the report or the window.
        // Only the messages can exceed the bound, by those that a consumer has reclaimed.
        share.bound[MESSAGES] = report.leased.messages.max(share.window[MESSAGES]);
        share.bound[BYTES] = report.leased.bytes.clamp(share.window[BYTES], share.bound[BYTES]);
        share.awaits_report = false;
        share.leased = report.leased.messages;
        share.needs_credit = report.needs_credit;

        let has_grown = self.approach();
        let has_moved = self.floats && self.follow_demand();
        has_grown || has_moved || self.order(key).credit_mode != before
    }

    /// Moves the windows to their targets, as far as credit is free.
    fn approach(&mut self) -> bool {
        let mut has_changed = false;
        for &unit in self.divided_units() {
            let mut free = self.free(unit, self.total()[unit]);
            for share in self.open.values_mut() {
                let more = share.target[unit].saturating_sub(share.bound[unit]).min(free);
                free -= more;
                share.bound[unit] += more;
                let window = share.target[unit].min(share.bound[unit]);
                has_changed |= share.set_window(unit, window, self.round);
            }
        }
        has_changed
    }

    /// The part of `total` that no leader may have leased.
    fn free(&self, unit: usize, total: u64) -> u64 {
        self.open.values().map(|share| share.bound[unit]).fold(total, u64::saturating_sub)
    }
}

#[cfg(test)]
mod tests;
