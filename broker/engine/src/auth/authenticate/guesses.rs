//! Limits for callers that may be guessing. They apply before a password is verified, and outlast
//! the call. So a guesser gains nothing by opening connections or by not waiting for refusals.

use super::recent::Digest;
use crate::error::{Error, ErrorKind};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};

/// Time for which a wrong password blocks the next one for its user from its address.
const PAUSE: Duration = Duration::from_millis(100);
/// Limit of waiting calls, beyond one for each address.
const WAITING_MAX: usize = 2_048;
/// One address may have 1/16 of the free places.
const ADDRESS_SHARE: usize = 16;
/// Limit of concurrent derivations of keys from passwords.
const DERIVATIONS_MAX: usize = 2;
/// Longest wait for the turn of a derivation.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Number of queues over which addresses are spread.
const QUEUES: usize = 256;

/// The calls that wait for a verification or for their refusal.
#[derive(Clone, Default)]
pub(super) struct Guesses(Arc<Mutex<Queued>>);

#[derive(Default)]
struct Queued {
    total: usize,
    by_address: HashMap<Option<IpAddr>, Address>,
}

#[derive(Default)]
struct Address {
    places: usize,
    /// each waiting call holds a clone, and the first one the lock
    by_user: HashMap<Digest, Arc<tokio::sync::Mutex<()>>>,
}

/// Counts a waiting call until it is dropped.
pub(super) struct Place(Guesses, Option<IpAddr>);

/// The turn to verify a password. Unless it is [released](Self::release), it ends after a pause.
pub(super) struct Guess(Option<(OwnedMutexGuard<()>, Place)>);

/// Turns to derive a key. An address has one at a time, so that its guesses delay only itself.
pub(super) struct Derivations {
    hasher: RandomState,
    by_address: Vec<Arc<Semaphore>>,
    all: Arc<Semaphore>,
}

impl Default for Derivations {
    fn default() -> Self {
        let turns = |count| Arc::new(Semaphore::new(count));
        let by_address = (0..QUEUES).map(|_| turns(1)).collect();
        Self { hasher: RandomState::new(), by_address, all: turns(DERIVATIONS_MAX) }
    }
}

impl Derivations {
    pub(super) async fn turn(
        &self,
        from: Option<IpAddr>,
    ) -> Result<[OwnedSemaphorePermit; 2], Error> {
        let own = self.by_address[self.hasher.hash_one(from) as usize % QUEUES].clone();
        let both = async { [own.acquire_owned().await, self.all.clone().acquire_owned().await] };
        let both = tokio::time::timeout(WAIT_MAX, both).await.map_err(|_| overloaded())?;
        Ok(both.map(|permit| permit.expect("never closed")))
    }
}

fn overloaded() -> Error {
    Error::new(ErrorKind::Overloaded, "too many password checks are queued; retry")
}

impl Guesses {
    /// Returns a place to wait in, unless the address has its share of them.
    pub(super) fn place(&self, from: Option<IpAddr>) -> Option<Place> {
        let Queued { total, by_address } = &mut *self.0.lock();
        let address = by_address.entry(from).or_default();
        if address.places > WAITING_MAX.saturating_sub(*total) / ADDRESS_SHARE {
            return None;
        }
        address.places += 1;
        *total += 1;
        Some(Place(self.clone(), from))
    }

    /// Waits for the turn of a user at an address. Fails with [`ErrorKind::Overloaded`].
    pub(super) async fn begin(&self, from: Option<IpAddr>, user: Digest) -> Result<Guess, Error> {
        let place = self.place(from).ok_or_else(overloaded)?;
        let queue = {
            let mut waiting = self.0.lock();
            let queues = &mut waiting.by_address.entry(from).or_default().by_user;
            queues.retain(|_, queue| Arc::strong_count(queue) > 1);
            queues.entry(user).or_default().clone()
        };
        Ok(Guess(Some((queue.lock_owned().await, place))))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let Self(Guesses(waiting), from) = self;
        let Queued { total, by_address } = &mut *waiting.lock();
        let address = by_address.get_mut(from).expect("this place is counted");
        address.places -= 1;
        *total -= 1;
        if address.places == 0 {
            by_address.remove(from);
        }
    }
}

impl Guess {
    /// Ends the turn at once, because the password was right or was refused before.
    pub(super) fn release(mut self) {
        self.0 = None;
    }
}

impl Drop for Guess {
    fn drop(&mut self) {
        if let Some((held, runtime)) = self.0.take().zip(tokio::runtime::Handle::try_current().ok())
        {
            runtime.spawn(async move {
                tokio::time::sleep(PAUSE).await;
                drop(held);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u32) -> Option<IpAddr> {
        Some(number.to_be_bytes().into())
    }

    #[tokio::test(start_paused = true)]
    async fn a_wrong_password_delays_only_the_next_one_for_its_user_from_its_address() {
        let (guesses, begun) = (Guesses::default(), tokio::time::Instant::now());
        for wrong in 0..20 {
            drop(guesses.begin(address(1), [1; 32]).await.unwrap());
            for (from, user) in [(1, 2), (1, 2), (2, 1)] {
                guesses.begin(address(from), [user; 32]).await.unwrap().release();
            }
            assert_eq!(begun.elapsed(), wrong * PAUSE);
        }
    }

    #[test]
    fn waiting_calls_are_bounded_and_every_address_has_a_place() {
        let guesses = Guesses::default();
        let fill = |from| Vec::from_iter(std::iter::from_fn(|| guesses.place(address(from))));
        let all: Vec<_> = (0..500).map(fill).collect();
        assert_eq!((all[0].len(), all[499].len()), (121, 1));
        assert!(all.into_iter().flatten().count() <= WAITING_MAX + 500);
        assert!(guesses.0.lock().by_address.is_empty());
    }
}
