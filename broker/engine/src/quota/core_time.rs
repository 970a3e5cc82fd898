//! Divides the time of the core among callers whose small requests can cause much work, such as
//! those about a large consumer group. The core also replicates, and must not be kept from that.
//!
//! The work of each request is timed, and what it writes counts as time, too. A caller that has had
//! more than its share waits before its next request is queued, and holds nothing that other
//! callers need meanwhile.

use crate::memory::CallerKey;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until};
use weir_security::Session;

/// A caller may use 1/4 of the time.
const SHARE: u32 = 4;
/// Rate of writes that uses up a share, bytes a second.
const WRITTEN_PER_SECOND: f64 = (8 << 20) as f64;
/// A caller that was idle does not wait until it is this far ahead of its share.
const BURST: Duration = Duration::from_millis(100);
/// Longest pause of a caller. A longer time of work means that the process was suspended.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Limit of the requests of a caller that are queued, and whose work is not known yet.
const QUEUED_MAX: usize = 8;

/// The accounts of all callers.
#[derive(Default)]
pub(crate) struct CoreTime(Mutex<HashMap<CallerKey, Arc<Account>>>);

/// The time that one caller has used.
pub(crate) struct Account {
    /// Held by a request that keeps a large copy of a group's state over several turns.
    pub(crate) large: tokio::sync::Mutex<()>,
    /// keeps the requests in their order
    line: tokio::sync::Mutex<()>,
    queued: Arc<Semaphore>,
    /// time at which its share has covered all its work
    paid_at: Mutex<Instant>,
}

/// The right to do the work of one request.
pub(crate) struct Turn {
    account: Arc<Account>,
    _queued: OwnedSemaphorePermit,
}

impl CoreTime {
    /// Returns the account of a session's caller.
    pub(crate) fn of(&self, session: &Session) -> Arc<Account> {
        let mut all = self.0.lock();
        if all.len() == all.capacity() {
            let now = Instant::now();
            all.retain(|_, account| Arc::strong_count(account) > 1 || account.ready_at() > now);
            let kept = all.len();
            all.reserve(kept); // so that as many callers are added before the next search
        }
        let new = || Account {
            large: Default::default(),
            line: Default::default(),
            queued: Arc::new(Semaphore::new(QUEUED_MAX)),
            paid_at: Mutex::new(Instant::now()),
        };
        all.entry(CallerKey::of(session)).or_insert_with(|| new().into()).clone()
    }
}

impl Account {
    /// Waits until the caller is within its share.
    pub(crate) async fn turn(self: Arc<Self>) -> Turn {
        let line = self.line.lock().await;
        let queued = self.queued.clone().acquire_owned().await.expect("never closed");
        while self.ready_at() > Instant::now() {
            sleep_until(self.ready_at()).await;
        }
        drop(line);
        Turn { account: self, _queued: queued }
    }

    fn ready_at(&self) -> Instant {
        *self.paid_at.lock() - BURST
    }

    fn charge(&self, begun: Instant, ended: Instant, written_bytes: usize) {
        let writing = Duration::from_secs_f64(written_bytes as f64 / WRITTEN_PER_SECOND);
        let cost = writing.max((ended - begun) * SHARE);

        let mut paid_at = self.paid_at.lock();
        *paid_at = (begun.max(*paid_at) + cost).min(ended + PAUSE_MAX);
    }
}

impl Turn {
    /// Does the work, and charges its time to the caller.
    pub(crate) fn run<T>(self, work: impl FnOnce() -> T) -> T {
        let begun = Instant::now();
        let done = work();
        self.account.charge(begun, Instant::now(), 0);
        done
    }

    /// As [`Self::run`], for work that returns the bytes which it has proposed.
    pub(crate) fn write(self, work: impl FnOnce() -> usize) {
        let begun = Instant::now();
        let written_bytes = work();
        self.account.charge(begun, Instant::now(), written_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::{GroupName, Groups};
    use crate::testing;
    use futures::FutureExt as _;
    use weir_security::Origin;

    fn at(address: u32) -> Session {
        let peer = Some(std::net::IpAddr::V4(address.into()));
        Session::anonymous(Arc::new(Origin { peer, ..Default::default() }))
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_beyond_its_share_waits_while_others_do_not() {
        let (time, begun) = (CoreTime::default(), Instant::now());
        time.of(&at(0)).charge(begun, begun + Duration::from_millis(100), 0);
        for other in 1..1_000 {
            time.of(&at(other)).turn().await;
        }
        assert_eq!(begun.elapsed(), Duration::ZERO);
        assert!(time.0.lock().len() < 10, "idle callers are forgotten");
        let mut turns = vec![time.of(&at(0)).turn().await];
        assert_eq!(begun.elapsed().as_millis() / 10, 30);
        turns.extend(std::iter::from_fn(|| time.of(&at(0)).turn().now_or_never()).take(99));
        assert_eq!(turns.len(), QUEUED_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_waits_for_what_it_has_written_however_quick_that_was() {
        let (time, begun) = (CoreTime::default(), Instant::now());
        for _ in 0..=80 {
            time.of(&at(0)).turn().await.write(|| 1 << 20);
        }
        assert_eq!(begun.elapsed().as_millis() / 100, 99, "80 MiB take 10 s, without the burst");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn descriptions_and_lists_of_groups_are_charged_to_their_caller() {
        let (engine, session) = (testing::start().await, Session::default());
        let (groups, name) = (Groups::new(engine), GroupName::new("default", "g").unwrap());
        while groups.find(&session, &name).await.is_err()
            || groups.stored(&session, &name).await.is_err()
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let account = groups.time.of(&session);
        let before = account.ready_at();
        groups.describe(&session, &name).await.unwrap_err();
        let described = account.ready_at();
        while groups.list(&session).await.is_err() {}
        assert!(before < described && described < account.ready_at());
    }
}
