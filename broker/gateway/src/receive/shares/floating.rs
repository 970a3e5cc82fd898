//! Credit for fewer messages than there are partitions. A partition has none until it reports a
//! message. Its window then doubles while it has further ones, and stays there until another
//! partition needs the credit. Partitions with backlogs take turns, one for each division.

use super::{MESSAGES, Share, Shares};

impl Share {
    /// Returns true if only its window keeps a message from the consumer.
    fn is_hungry(&self) -> bool {
        self.needs_credit && self.leased >= self.window[MESSAGES]
    }

    /// Returns true if some of its credit may be free for another partition within a round trip.
    fn may_have_spare(&self) -> bool {
        let is_recalled = self.awaits_report && self.bound[MESSAGES] > self.window[MESSAGES];
        is_recalled || !self.needs_credit && self.bound[MESSAGES] > self.leased
    }
}

impl Shares {
    /// Takes all credit back if it has fallen, or if a partition with messages has far less than
    /// another one. Returns true if a window has changed.
    pub(super) fn end_turn(&mut self) -> bool {
        let largest = self.open.values().map(|share| share.window[MESSAGES]).max().unwrap_or(0);
        let is_behind = |share: &Share| share.is_hungry() && 2 * share.window[MESSAGES] < largest;

        let bounds = self.open.values().map(|share| share.bound[MESSAGES]);
        let has_fallen = bounds.sum::<u64>() > self.credit.messages.into();
        (has_fallen || self.open.values().any(is_behind)) && self.recall(|_| true)
    }

    /// Gives free credit to the partitions that have waited longest. Without any, it takes back
    /// the credit of those that have no message. Returns true if an order has changed.
    pub(super) fn follow_demand(&mut self) -> bool {
        let mut free = self.free(MESSAGES, self.credit.messages.into());
        let mut hungry = Vec::from_iter(self.open.values_mut().filter(|share| share.is_hungry()));
        hungry.sort_by_key(|share| share.served_at);

        let served_before = self.served;
        let mut unserved = hungry.len() as u64;
        for share in hungry {
            let more = share.window[MESSAGES].max(1).min(free.div_ceil(unserved));
            if more == 0 {
                break;
            }
            free -= more;
            unserved -= 1;
            self.served += 1;
            share.served_at = self.served;
            share.bound[MESSAGES] += more;
            share.window[MESSAGES] = share.bound[MESSAGES];
        }
        let has_recalled = unserved > 0 && self.recall(|share| !share.needs_credit);

        let has_spare = free > 0 || self.open.values().any(Share::may_have_spare);
        let had_spare = std::mem::replace(&mut self.has_spare, has_spare);
        self.served > served_before || has_recalled || has_spare != had_spare
    }

    /// Closes windows. Their credit becomes free as their leaders report the ends of leases.
    fn recall(&mut self, is_chosen: impl Fn(&Share) -> bool) -> bool {
        self.round += 1;
        let mut has_changed = false;
        for share in self.open.values_mut().filter(|share| is_chosen(share)) {
            has_changed |= share.set_window(MESSAGES, 0, self.round);
        }
        has_changed
    }
}
