//! Credit: the number of messages that the leader of a partition may still send. This module counts
//! it for all partitions of a subscriber; the subscriber sends it.
//!
//! Without [`super::Options::max`] a partition has the credit of [`super::Options::credit`], and
//! each answer to a message renews it.
//!
//! With a maximum, the partitions share a quota: their credit together is at most the number of
//! messages that are still wanted, and each begins with an equal share. Credit cannot be withdrawn,
//! and a leader does not report that it has no messages. A partition without a share therefore
//! waits for [`SHARES_FIRST`], in which the others deliver what they have. If messages are still
//! wanted then, it gets credit beyond the quota: one message, and one for each that it delivered.

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Time that partitions with a share of the quota have to deliver messages, before other partitions
/// get credit beyond it.
const SHARES_FIRST: Duration = Duration::from_millis(20);

/// The quota of a subscriber.
#[derive(Debug)]
struct Shared {
    /// Number of messages that the caller still takes.
    wanted: u64,
    /// Credit of all partitions, including messages that were received and not passed to the
    /// caller.
    credit: u64,
    /// Number of open partitions.
    partitions: u64,
}

/// Limits the credit of all partitions of a subscriber together, or not at all.
#[derive(Clone, Debug)]
pub(super) struct Quota(Option<Arc<watch::Sender<Shared>>>);

impl Quota {
    /// A quota of `max` messages; `None` for no limit.
    pub(super) fn new(max: Option<u64>) -> Self {
        let shared = |wanted| watch::Sender::new(Shared { wanted, credit: 0, partitions: 0 });
        Self(max.map(|max| Arc::new(shared(max))))
    }

    /// Adds a partition that may have `messages_max` messages in flight or unanswered.
    pub(super) fn add(&self, messages_max: u32) -> Credit {
        self.update(|all| all.partitions += 1);
        Credit {
            quota: self.clone(),
            available: messages_max.into(),
            granted: 0,
            delivered: 0,
            is_overdrawn: false,
        }
    }

    /// Changes the quota, if there is one. Wakes [`Credit::used_up`] with the last message.
    fn update<T>(&self, change: impl FnOnce(&mut Shared) -> T) -> Option<T> {
        let mut result = None;
        self.0.as_ref()?.send_if_modified(|all| {
            let before = all.wanted;
            result = Some(change(all));
            before > 0 && all.wanted == 0
        });
        result
    }
}

/// The credit of one stream. Dropping it returns its share to the quota.
#[derive(Debug)]
pub(super) struct Credit {
    quota: Quota,
    /// Credit that the stream may still get before messages are answered.
    available: u64,
    /// Credit of the stream, including messages that were received and not passed to the caller.
    granted: u64,
    /// Number of messages that were passed to the caller.
    delivered: u64,
    /// The next grant is beyond the quota.
    is_overdrawn: bool,
}

impl Credit {
    /// Returns the credit for the request that opens the stream. Shares of a quota are given once
    /// all partitions are open.
    pub(super) fn grant_at_open(&mut self) -> u32 {
        if self.quota.0.is_some() { 0 } else { self.grant() }
    }

    /// Returns the credit to send now, in addition to earlier credit.
    pub(super) fn grant(&mut self) -> u32 {
        if self.available == 0 {
            return 0;
        }
        let available = self.available;
        let beyond = std::mem::take(&mut self.is_overdrawn).then_some(self.delivered + 1);
        let share = |all: &mut Shared| {
            let equal = all.wanted.div_ceil(all.partitions);
            let share = all.wanted.saturating_sub(all.credit).min(equal);
            let granted = beyond.unwrap_or(share).min(all.wanted).min(available);
            all.credit += granted;
            granted
        };
        let granted = self.quota.update(share).unwrap_or(available);
        self.available -= granted;
        self.granted += granted;
        granted as u32 // at most `messages_max`
    }

    /// Counts received messages that are passed to the caller. Returns how many of them are wanted.
    pub(super) fn deliver(&mut self, received: usize) -> usize {
        let received = received as u64;
        let take = |all: &mut Shared| {
            let taken = received.min(all.wanted);
            all.wanted -= taken;
            taken
        };
        let taken = self.quota.update(take).unwrap_or(received);
        self.delivered += taken;
        self.use_up(taken);
        taken as usize
    }

    /// Counts received messages that are released, because no more are wanted.
    pub(super) fn release(&mut self, messages: usize) {
        self.use_up(messages as u64);
        self.answer(messages);
    }

    /// Counts messages that the caller answered: as many others may be granted.
    pub(super) fn answer(&mut self, messages: usize) {
        self.available += messages as u64;
    }

    fn use_up(&mut self, messages: u64) {
        let used = messages.min(self.granted);
        self.granted -= used;
        self.quota.update(|all| all.credit -= used);
    }

    /// Waits until no more messages are wanted.
    pub(super) async fn used_up(&self) {
        match &self.quota.0 {
            Some(all) => drop(all.subscribe().wait_for(|all| all.wanted == 0).await),
            None => std::future::pending().await,
        }
    }

    /// Waits until the others have had their time, if the quota left no share for this partition.
    /// [`Self::overdraw`] is due then.
    pub(super) async fn without_share(&self) {
        let is_wanted = self.quota.0.as_ref().is_some_and(|all| all.borrow().wanted > 0);
        if self.granted == 0 && self.available > 0 && is_wanted {
            tokio::time::sleep(SHARES_FIRST).await;
        } else {
            std::future::pending().await
        }
    }

    /// Takes the next grant beyond the quota.
    pub(super) fn overdraw(&mut self) {
        self.is_overdrawn = true;
    }
}

impl Drop for Credit {
    fn drop(&mut self) {
        self.quota.update(|all| {
            all.credit -= self.granted;
            all.partitions -= 1;
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Partitions with as many messages as given, and their credit that is not used yet.
    struct Partitions(Vec<(Credit, u64, u64)>);

    impl Partitions {
        fn open(quota: &Quota, messages: &[u64]) -> Self {
            let open = |&messages| {
                let mut credit = quota.add(1_000);
                let sent = credit.grant_at_open().into();
                (credit, messages, sent)
            };
            Self(messages.iter().map(open).collect())
        }

        /// All leaders send what they have credit for. Returns the numbers of messages sent and of
        /// messages passed to the caller, who answers none.
        fn exchange(&mut self, overdraw: bool) -> (u64, u64) {
            for (credit, _, sent) in &mut self.0 {
                if overdraw && *sent == 0 {
                    credit.overdraw();
                }
                *sent += u64::from(credit.grant());
            }
            let (mut delivered, mut wanted) = (0, 0);
            for (credit, messages, sent) in &mut self.0 {
                let received = (*messages).min(*sent);
                *messages -= received;
                *sent -= received;
                let taken = credit.deliver(received as usize);
                credit.release(received as usize - taken);
                delivered += received;
                wanted += taken as u64;
            }
            (delivered, wanted)
        }
    }

    #[test]
    fn partitions_with_messages_are_asked_for_the_maximum_together() {
        for max in [1, 3, 12, 100, 5_000] {
            let mut partitions = Partitions::open(&Quota::new(Some(max)), &[10_000; 12]);
            assert_eq!(partitions.exchange(false), (max, max));
            assert_eq!(partitions.exchange(true), (0, 0), "no more is wanted");
        }
    }

    #[test]
    fn one_partition_with_messages_gets_the_credit_that_others_do_not_use() {
        for (max, rounds) in [(1, 2), (12, 4), (100, 7), (900, 5)] {
            let mut messages = [0; 12];
            messages[11] = 10_000;
            let mut partitions = Partitions::open(&Quota::new(Some(max)), &messages);
            let mut delivered = partitions.exchange(false).1;
            for _ in 1..rounds {
                let (sent, wanted) = partitions.exchange(true);
                assert_eq!(sent, wanted, "of {max}");
                delivered += wanted;
            }
            assert_eq!(delivered, max, "in {rounds} rounds");
        }
    }

    #[test]
    fn a_stream_that_ends_returns_its_share() {
        let quota = Quota::new(Some(10));
        let (mut first, mut second) = (quota.add(1_000), quota.add(1_000));
        assert_eq!((first.grant(), second.grant()), (5, 5));
        assert_eq!(first.deliver(2), 2);
        drop(first);
        assert_eq!(second.grant(), 3);
        assert_eq!(second.deliver(9), 8);
    }

    #[test]
    fn without_a_maximum_each_answer_renews_credit() {
        let quota = Quota::new(None);
        let mut credit = quota.add(100);
        assert_eq!((credit.grant_at_open(), credit.grant()), (100, 0));
        assert_eq!((credit.deliver(70), credit.grant()), (70, 0));
        credit.answer(7);
        assert_eq!((credit.grant(), credit.grant()), (7, 0));
    }
}
