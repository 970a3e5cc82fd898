//! Division of a consumer's credit among partitions; pure. Each leader limits the consumer's leases
//! to a window, so credit returns wherever a lease ends. A smaller window ends no lease. Its credit
//! is therefore given to other partitions only after the leader has reported that it is free.

use std::collections::BTreeMap;

/// A number of messages and a number of bytes.
pub(super) type Amount = [u64; 2];
/// A topic id and a partition.
pub(crate) type Key = (u64, u32);

/// Limit of a consumer's unsettled messages in all partitions together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Credit {
    /// Number of messages, by default 1,000. Each partition may deliver at least one, unless the
    /// number is 0.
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
}

/// The shares of the partitions to which a consumer is attached.
#[derive(Debug, Default)]
pub(super) struct Shares {
    pub(super) credit: Credit,
    open: BTreeMap<Key, Share>,
    /// number of divisions, which identifies reports
    round: u64,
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
        let Some(&Share { mut window, bound, .. }) = self.open.get(&key) else {
            return Order::default();
        };
        let report = if bound == window { 0 } else { self.round };
        if self.credit.bytes.is_some() && window[1] == 0 {
            window[0] = 0;
        }
        Order { window, report }
    }

    fn total(&self) -> Amount {
        let least = self.open.len() as u64;
        let messages = Some(u64::from(self.credit.messages)).filter(|messages| *messages > 0);
        [messages, self.credit.bytes].map(|limit| limit.map_or(0, |limit| limit.max(least)))
    }

    /// Divides four fifths of the credit by the most recent deliveries. The rest is
    /// divided equally, so that a small share can grow. Returns true if an order may have changed.
    pub(super) fn divide(&mut self) -> bool {
        self.round += 1;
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
            for unit in 0..2 {
                let part = (u128::from(rest[unit]) * weight(share) / weights) as u64;
                rest[unit] -= part;
                share.target[unit] = part + total[unit].min(1);
            }
            weights -= weight(share);
        }
        self.approach() || self.open.values().any(|share| share.bound != share.window)
    }

    /// Records a leader's report of its leases. Returns true if a window has changed.
    pub(super) fn reported(&mut self, key: Key, report: u64, leased: Amount) -> bool {
        // windows only grow within a round, so the leases are at most the report or the window
        let Some(share) = self.open.get_mut(&key).filter(|_| report == self.round) else {
            return false;
        };
        share.bound = [0, 1].map(|unit| leased[unit].clamp(share.window[unit], share.bound[unit]));
        self.approach()
    }

    /// Moves the windows to their targets, as far as credit is free.
    fn approach(&mut self) -> bool {
        let mut has_changed = false;
        for (unit, total) in self.total().into_iter().enumerate() {
            let bounds = self.open.values().map(|share| share.bound[unit]);
            let mut free = bounds.fold(total, u64::saturating_sub);
            for share in self.open.values_mut() {
                let more = share.target[unit].saturating_sub(share.bound[unit]).min(free);
                free -= more;
                share.bound[unit] += more;
                let window = share.target[unit].min(share.bound[unit]);
                has_changed |= std::mem::replace(&mut share.window[unit], window) != window;
            }
        }
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::VecDeque;

    fn four(messages: u32, bytes: Option<u64>) -> Shares {
        let mut shares = Shares { credit: Credit { messages, bytes }, ..Default::default() };
        (0..4).for_each(|partition| shares.open((1, partition)));
        shares.divide();
        shares
    }

    fn windows(shares: &Shares) -> [u64; 4] {
        [0, 1, 2, 3].map(|partition| shares.order((1, partition)).window[0])
    }

    #[test]
    fn credit_moves_to_a_busy_partition_once_the_others_have_reported() {
        let mut shares = four(100, Some(u64::MAX));
        shares.delivered((1, 0), 25);
        shares.divide();
        assert_eq!(windows(&shares), [25, 6, 6, 6]);
        for key in [(1, 1), (1, 2), (1, 3)] {
            shares.reported(key, shares.order(key).report, [0, 0]);
        }
        assert_eq!(windows(&shares), [82, 6, 6, 6]);
        shares.close((1, 0));
        shares.divide();
        assert_eq!(windows(&shares), [0, 33, 33, 34]);
        assert_eq!((windows(&four(1, Some(1))), windows(&four(0, None))), ([1; 4], [0; 4]));
    }

    /// A leader, with the messages that are on their way to it and from it.
    #[derive(Default)]
    struct Leader {
        window: u64,
        leased: u64,
        orders: VecDeque<Order>,
        reports: VecDeque<(u64, u64)>,
    }

    proptest! {
        #[test]
        fn leaders_together_never_lease_more_than_the_credit(
            steps in prop::collection::vec((0..4u32, 0..12), 0..600),
        ) {
            let (mut shares, mut leaders) = (four(50, None), <[Leader; 4]>::default());
            for (partition, step) in steps {
                let (key, leader) = ((1, partition), &mut leaders[partition as usize]);
                match step {
                    0 => drop(shares.divide()),
                    1 => leader.leased /= 2,
                    2 | 3 => {
                        shares.delivered(key, leader.window.saturating_sub(leader.leased) as usize);
                        leader.leased = leader.leased.max(leader.window);
                    }
                    4 | 5 => leader.orders.push_back(shares.order(key)),
                    6..9 => if let Some(order) = leader.orders.pop_front() {
                        leader.window = order.window[0];
                        leader.reports.push_back((order.report, leader.leased));
                    },
                    _ => if let Some((report, leased)) = leader.reports.pop_front() {
                        shares.reported(key, report, [leased, 0]);
                    },
                }
                prop_assert!(leaders.iter().map(|l| l.leased.max(l.window)).sum::<u64>() <= 50);
            }
        }
    }
}
