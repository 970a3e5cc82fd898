//! A pool of memory, the reservations from it, and the queue of those that wait.
//!
//! Whoever returns memory hands it to the waiters, in the order of their arrival. A reservation
//! that is larger than its pool allows counts as the most that it allows. So it succeeds in a pool
//! of any size, but never beside another one like it.

use super::caller::CallerKey;
use crate::error::{Error, ErrorKind};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// The responses to one connection may take 1/4 of what is free.
pub(super) const CONNECTION_SHARE: usize = 4;
/// Requests up to this size in bytes, such as acknowledgements, have a share of their own.
const SMALL_BYTES_MAX: usize = 16 << 10;
/// Limit of a principal's open calls, each of which takes memory even if it sends nothing.
const CALLS_MAX: usize = 16_384;

/// How a pool is divided. Except with `InOrder`, clients decide when memory returns, so a waiter
/// that does not fit holds up nobody.
#[derive(Clone, Copy, Debug)]
pub enum Rule {
    /// First come, first served.
    InOrder,
    /// A caller may hold twice as much as it leaves free. Beyond that it is refused with this text.
    Shared(&'static str),
    /// A request leaves a quarter of what is free to smaller ones. The other large requests of its
    /// caller may hold twice as much as is free; the small ones half as much as is free.
    Streams,
    /// As `Streams`, with a limit of the open calls of each principal.
    Calls,
    /// A connection may hold a quarter of what is free, or one response of any size. The pool is
    /// scarce while less than a third of it is free, or less than these bytes.
    Responses(usize),
    /// Nothing is reserved: the store or the core keeps to the limit.
    External,
}

/// Why a reservation cannot grow now.
#[derive(Clone, Copy, Debug)]
pub struct Shortage {
    /// True if the caller has used its share; false if only the pool has too little.
    pub is_of_share: bool,
    rule: Rule,
}

impl From<Shortage> for Error {
    fn from(shortage: Shortage) -> Self {
        let text = match shortage.rule {
            Rule::Shared(text) => text,
            _ if shortage.is_of_share => {
                "the caller's other requests hold its share of the broker's memory; retry"
            }
            _ => "the broker has no memory for the request; retry",
        };
        Self::new(ErrorKind::Overloaded, text)
    }
}

/// An amount of bytes, or of items of one size. Clones share it.
#[derive(Clone, Debug)]
pub struct Pool(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    limit: usize,
    rule: Rule,
    counts_bytes: bool,
    state: Mutex<State>,
    /// notified when a reservation finds no memory
    shortage: Notify,
}

#[derive(Debug, Default)]
struct State {
    free: usize,
    callers: HashMap<CallerKey, Arc<Account>>,
    /// by their tickets, which is the order of their arrival
    waiters: BTreeMap<u64, Waiter>,
    last_ticket: u64,
    held_by_waiters: usize,
    /// No waiter fits while less is free, unless its own account returns something.
    wake_at: usize,
}

/// What one caller or connection holds. It changes only under the lock of its pool.
#[derive(Debug, Default)]
pub(super) struct Account {
    caller: Option<CallerKey>,
    held: AtomicUsize,
    held_by_small_requests: AtomicUsize,
    waiters: AtomicUsize,
}

impl Account {
    pub(super) fn held(&self) -> usize {
        self.held.load(Relaxed)
    }
}

#[derive(Debug)]
struct Waiter {
    reservation: Reservation,
    /// what it had on its arrival, and what it waits to have
    held: usize,
    amount: usize,
    granted: oneshot::Sender<Reservation>,
}

impl State {
    fn remove(&mut self, ticket: u64) -> Option<Waiter> {
        let waiter = self.waiters.remove(&ticket)?;
        self.held_by_waiters -= waiter.held;
        if let Some(account) = &waiter.reservation.account {
            account.waiters.fetch_sub(1, Relaxed);
        }
        Some(waiter)
    }
}

/// A place in the queue, which a cancelled waiter gives up.
struct Ticket(Pool, u64);

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut state = self.0.state();
        let cancelled = state.remove(self.1);
        if cancelled.is_some() && matches!(self.0.0.rule, Rule::InOrder) {
            self.0.grant(state);
        } else {
            drop(state); // the reservation takes the lock when it is dropped
        }
    }
}

impl Pool {
    /// Creates a pool of bytes. Reservations are rounded up to whole KiB.
    pub fn of_bytes(limit: usize, rule: Rule) -> Self {
        Self::new(limit, rule, true)
    }

    /// Creates a pool of items.
    pub fn of_items(limit: usize, rule: Rule) -> Self {
        Self::new(limit, rule, false)
    }

    fn new(limit: usize, rule: Rule, counts_bytes: bool) -> Self {
        let state = Mutex::new(State { free: limit, ..Default::default() });
        Self(Arc::new(Inner { limit, rule, counts_bytes, state, shortage: Notify::new() }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    /// Size of the pool.
    pub fn limit(&self) -> usize {
        self.0.limit
    }

    /// What nobody holds.
    pub fn free(&self) -> usize {
        self.state().free
    }

    /// Returns true if waiters hold so much that they could block each other if more joined them.
    pub fn is_congested(&self) -> bool {
        self.state().held_by_waiters > self.limit() / 4
    }

    /// Returns true if responses that are not read in time must give way.
    pub(super) fn is_scarce(&self) -> bool {
        let largest = if let Rule::Responses(bytes) = self.0.rule { bytes } else { 0 };
        self.free() < largest.max(self.limit() / 3)
    }

    /// The most bytes that one reservation counts as.
    fn bytes_max(&self) -> usize {
        match self.0.rule {
            Rule::Shared(_) | Rule::Streams | Rule::Calls => self.limit() / 3 * 2,
            _ => self.limit(),
        }
    }

    /// What a reservation of `amount` counts as.
    fn counted(&self, amount: usize) -> usize {
        if !self.0.counts_bytes {
            return amount;
        }
        amount.min(self.limit()).next_multiple_of(1024).min(self.bytes_max())
    }

    pub(super) fn empty_in(&self, account: Option<Arc<Account>>) -> Reservation {
        Reservation { pool: self.clone(), account, amount: 0, is_surplus: false, is_spare: false }
    }

    /// Creates an empty reservation, which grows within the share of `caller` if there is one.
    pub fn empty(&self, caller: Option<CallerKey>) -> Reservation {
        let Some(caller) = caller else { return self.empty_in(None) };
        let is_limited = matches!((self.0.rule, &caller), (Rule::Calls, CallerKey::Principal(_)));
        let new = |key: &CallerKey| Account { caller: Some(key.clone()), ..Default::default() };
        let mut state = self.state();
        let account = state.callers.entry(caller).or_insert_with_key(|key| new(key).into());
        let is_surplus = is_limited && Arc::strong_count(account) > CALLS_MAX;
        Reservation {
            pool: self.clone(),
            account: Some(account.clone()),
            amount: 0,
            is_surplus,
            is_spare: false,
        }
    }

    /// Reserves an amount within the share of a caller, or fails with `Overloaded`.
    pub fn take_for(&self, caller: CallerKey, amount: usize) -> Result<Reservation, Error> {
        let mut reservation = self.empty(Some(caller));
        reservation.try_grow_to(amount)?;
        Ok(reservation)
    }

    /// Reserves an amount if it is free now.
    pub fn try_take(&self, amount: usize) -> Option<Reservation> {
        let mut reservation = self.empty_in(None);
        reservation.try_grow_to(amount.max(1)).ok().map(|()| reservation)
    }

    /// Reserves an amount; waits until it is free.
    pub async fn take(&self, amount: usize) -> Reservation {
        tokio::task::coop::consume_budget().await; // a loop may wait for nothing else
        self.empty_in(None).grown_to(amount.max(1)).await
    }

    /// Returns true if somebody waits for what others hold.
    pub fn is_wanted(&self) -> bool {
        let state = self.state();
        state.waiters.values().any(|waiter| {
            let (for_pool, _) = waiter.reservation.free_needed(waiter.amount);
            for_pool > state.free || waiter.reservation.is_anonymous()
        })
    }

    /// Completes once a holder has had its `time`, and others find no memory.
    pub async fn overdue(&self, time: Duration) {
        tokio::time::sleep(time).await;
        let shortage = self.0.shortage.notified();
        if !self.is_wanted() {
            shortage.await;
        }
    }

    /// Hands what is free to the waiters that fit, in their order.
    fn grant(&self, mut guard: MutexGuard<'_, State>) {
        let state = &mut *guard;
        let mut fitting = Vec::new();
        state.wake_at = usize::MAX;
        for (ticket, Waiter { reservation, amount, .. }) in &mut state.waiters {
            let (for_pool, for_share) = reservation.free_needed(*amount);
            if for_pool.max(for_share) <= state.free {
                reservation.set(*amount, &mut state.free);
                fitting.push(*ticket);
            } else {
                state.wake_at = state.wake_at.min(for_pool.max(for_share));
                if matches!(self.0.rule, Rule::InOrder) {
                    break;
                }
            }
        }
        let granted: Vec<_> = fitting.into_iter().filter_map(|t| state.remove(t)).collect();
        drop(guard);
        for waiter in granted {
            // if it has been cancelled meanwhile, the reservation is dropped and passes on
            let _ = waiter.granted.send(waiter.reservation);
        }
    }
}

/// A part of a pool, which is returned when this is dropped.
#[derive(Debug)]
pub struct Reservation {
    pool: Pool,
    account: Option<Arc<Account>>,
    amount: usize,
    /// its principal had too many open calls when it began
    is_surplus: bool,
    /// it leaves half of a pool of responses free
    pub(super) is_spare: bool,
}

impl Reservation {
    /// The bytes or items that it counts as.
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// Returns true if it need not grow for `amount`.
    pub fn covers(&self, amount: usize) -> bool {
        self.amount >= self.pool.counted(amount)
    }

    /// Returns true if its caller is an address, which several clients may have.
    pub fn is_anonymous(&self) -> bool {
        self.account.as_ref().is_some_and(|a| matches!(a.caller, Some(CallerKey::Anonymous(_))))
    }

    /// Fails if its principal had too many open calls when this one began.
    pub fn check_calls(&self) -> Result<(), Shortage> {
        let rule = self.pool.0.rule;
        if self.is_surplus { Err(Shortage { is_of_share: true, rule }) } else { Ok(()) }
    }

    /// The counter of its account in which a reservation of `amount` belongs.
    fn counter(&self, amount: usize) -> Option<&AtomicUsize> {
        let account = self.account.as_ref()?;
        let is_request = matches!(self.pool.0.rule, Rule::Streams | Rule::Calls);
        let is_small = is_request && amount <= SMALL_BYTES_MAX;
        Some(if is_small { &account.held_by_small_requests } else { &account.held })
    }

    /// Applies the [`Rule`]. Returns what must be free for it to grow to `amount`: as far as the
    /// pool is concerned, and to stay within its share.
    fn free_needed(&self, amount: usize) -> (usize, usize) {
        let more = amount - self.amount;
        let held = self.counter(amount).map_or(0, |held| held.load(Relaxed));
        // a caller may hold twice as much as is free
        let free_beside = |held: usize| held.div_ceil(2);
        match self.pool.0.rule {
            Rule::Shared(_) => (more, more + free_beside(held + more)),
            Rule::Streams | Rule::Calls => {
                let left = if amount == self.pool.bytes_max() { 0 } else { more / 3 };
                let others = held.saturating_sub(self.amount);
                let is_small = amount <= SMALL_BYTES_MAX;
                (more + left, if is_small { 2 * others } else { free_beside(others) })
            }
            Rule::Responses(_) => {
                let left = if self.is_spare { self.pool.limit() / 2 } else { 0 };
                (more + left, if held > 0 { CONNECTION_SHARE * (held + more) } else { 0 })
            }
            Rule::InOrder | Rule::External => (more, 0),
        }
    }

    fn set(&mut self, amount: usize, free: &mut usize) {
        if let (Some(from), Some(to)) = (self.counter(self.amount), self.counter(amount)) {
            to.fetch_add(amount, Relaxed);
            from.fetch_sub(self.amount, Relaxed);
        }
        *free = *free + self.amount - amount;
        self.amount = amount;
    }

    /// Grows to a counted amount if that is possible now.
    fn admit(&mut self, amount: usize, has_share: bool, state: &mut State) -> Result<(), Shortage> {
        let (for_pool, for_share) = self.free_needed(amount);
        let rule = self.pool.0.rule;
        let is_of_share = has_share && for_share > state.free;
        let is_behind = matches!(rule, Rule::InOrder) && !state.waiters.is_empty();
        if is_of_share || is_behind || for_pool > state.free {
            // honest clients may have the address of one that is slow
            if !is_of_share || self.is_anonymous() {
                self.pool.0.shortage.notify_waiters();
            }
            return Err(Shortage { is_of_share, rule });
        }
        self.set(amount, &mut state.free);
        Ok(())
    }

    fn try_grow(&mut self, amount: usize, has_share: bool) -> Result<(), Shortage> {
        if self.covers(amount) {
            return Ok(());
        }
        self.check_calls()?;
        let pool = self.pool.clone();
        self.admit(pool.counted(amount), has_share, &mut pool.state())
    }

    /// Grows to `amount` if the pool and the share have that now.
    pub fn try_grow_to(&mut self, amount: usize) -> Result<(), Shortage> {
        self.try_grow(amount, true)
    }

    /// Grows to `amount` if the pool has that now, even beyond the share.
    pub fn try_exceed_to(&mut self, amount: usize) -> Result<(), Shortage> {
        self.try_grow(amount, false)
    }

    /// Waits until it has grown to `amount`. It keeps what it has meanwhile, so its holder must
    /// limit the wait, and mind [`Pool::is_congested`], unless it is empty.
    pub async fn grown_to(mut self, amount: usize) -> Self {
        let pool = self.pool.clone();
        let amount = pool.counted(amount);
        let (ticket, grant) = {
            let mut state = pool.state();
            if amount <= self.amount || self.admit(amount, true, &mut state).is_ok() {
                return self;
            }
            let (for_pool, for_share) = self.free_needed(amount);
            state.wake_at = state.wake_at.min(for_pool.max(for_share));
            if let Some(account) = &self.account {
                account.waiters.fetch_add(1, Relaxed);
            }
            let (granted, grant) = oneshot::channel();
            state.last_ticket += 1;
            let ticket = state.last_ticket;
            state.held_by_waiters += self.amount;
            state
                .waiters
                .insert(ticket, Waiter { held: self.amount, reservation: self, amount, granted });
            (ticket, grant)
        };
        let _ticket = Ticket(pool, ticket);
        grant.await.expect("only its ticket removes a waiter without a grant")
    }

    /// Returns what exceeds `amount`.
    pub fn shrink_to(&mut self, amount: usize) {
        let amount = self.pool.counted(amount);
        if amount < self.amount {
            self.release(amount, false);
        }
    }

    /// Takes over what another reservation of the same pool and account has. Not for requests.
    pub fn merge(&mut self, other: &mut Self) {
        assert!(Arc::ptr_eq(&self.pool.0, &other.pool.0));
        assert_eq!(self.account.as_ref().map(Arc::as_ptr), other.account.as_ref().map(Arc::as_ptr));
        self.amount += std::mem::take(&mut other.amount);
    }

    /// Moves all that it has into a new reservation.
    pub(super) fn split_off(&mut self) -> Self {
        std::mem::replace(self, self.pool.empty_in(None))
    }

    fn release(&mut self, amount: usize, is_dropped: bool) {
        let pool = self.pool.clone();
        let mut state = pool.state();
        self.set(amount, &mut state.free);
        let is_awaited = self.account.as_ref().is_some_and(|a| a.waiters.load(Relaxed) > 0);
        if let Some(account) = self.account.take_if(|_| is_dropped)
            && let Some(caller) = &account.caller
            && Arc::strong_count(&account) == 2
        {
            state.callers.remove(caller); // this was the caller's last reservation
        }
        if !state.waiters.is_empty() && (is_awaited || state.free >= state.wake_at) {
            pool.grant(state);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.amount > 0 || self.account.is_some() {
            self.release(0, true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use futures::future::BoxFuture;

    const MIB: usize = 1 << 20;

    fn of(pool: &Pool, name: &str) -> Reservation {
        pool.empty(Some(CallerKey::Principal(name.into())))
    }

    /// Puts a reservation into the queue.
    fn queued(reservation: Reservation, amount: usize) -> BoxFuture<'static, Reservation> {
        let mut waiter = reservation.grown_to(amount).boxed();
        assert!(granted(&mut waiter).is_none());
        waiter
    }

    fn granted(waiter: &mut BoxFuture<'_, Reservation>) -> Option<Reservation> {
        waiter.now_or_never()
    }

    #[test]
    fn waiters_are_served_in_the_order_of_their_arrival() {
        for rule in [Rule::InOrder, Rule::Streams, Rule::Responses(0)] {
            let pool = Pool::of_bytes(3 * MIB, rule);
            let mut held = pool.try_take(2 * MIB);
            let waiters: Vec<_> = (0..5).map(|_| queued(pool.empty(None), 2 * MIB)).collect();
            for mut waiter in waiters {
                drop(held);
                assert!(pool.try_take(2 * MIB).is_none(), "a newcomer does not overtake");
                held = Some(granted(&mut waiter).expect("it is next"));
            }
        }
    }

    #[test]
    fn a_cancelled_waiter_passes_on_its_turn_and_what_it_was_granted() {
        let pool = Pool::of_items(10, Rule::InOrder);
        let held = pool.try_take(5);
        let [large, mut small, unread, mut last] =
            [10, 1, 10, 10].map(|amount| queued(pool.empty(None), amount));
        drop(large);
        drop((granted(&mut small).expect("nobody is before it"), held));
        assert_eq!(pool.free(), 0);
        drop(unread);
        drop(granted(&mut last).expect("the grant was passed on"));
        assert_eq!((pool.free(), pool.is_wanted()), (10, false));
    }

    #[test]
    fn a_caller_beyond_its_share_holds_up_nobody_and_continues_once_its_own_memory_returns() {
        let pool = Pool::of_bytes(96 * MIB, Rule::Streams);
        let mut held = [of(&pool, "a"), of(&pool, "a")];
        held[0].try_grow_to(60 * MIB).unwrap();
        held[1].try_grow_to(6 * MIB).unwrap();
        let mut beyond = queued(of(&pool, "a"), MIB);
        assert!(!pool.is_wanted(), "others need not give way to it");
        assert!(of(&pool, "b").grown_to(MIB).now_or_never().is_some());
        held[1].shrink_to(4 * MIB);
        assert!(granted(&mut beyond).is_some());
    }

    #[test]
    fn a_caller_leaves_a_part_to_others_and_its_share_returns() {
        let pool = Pool::of_items(90, Rule::Shared(""));
        let fill = |caller: CallerKey| -> Vec<_> {
            (0..99).filter_map(|_| pool.take_for(caller.clone(), 10).ok()).collect()
        };
        let at = |address: u32| CallerKey::Anonymous(Some(std::net::IpAddr::V4(address.into())));
        let both = [fill(at(1)), fill(at(2))];
        assert_eq!(both.each_ref().map(Vec::len), [6, 2]);
        assert!(pool.take_for(at(1), 0).is_ok());
        drop(both);
        assert_eq!(fill(CallerKey::Principal("a".into())).len(), 6);
        assert!(pool.state().callers.is_empty());
    }
}
