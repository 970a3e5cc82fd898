//! Limits of what the gateway holds for its callers beside their requests and answers.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use weir_engine::error::{Error, ErrorKind};

/// Limit of the partitions at which calls wait, without the first of each call. One small request
/// has state for each of them, here and at their leaders.
const PARTITIONS_MAX: usize = 24_576;
/// Limit of the batches that are fetched and not yet decoded, in bytes.
const UNDECODED_BYTES_MAX: usize = 96 << 20;

/// An amount that principals share. Each may hold twice as much as it leaves free.
#[derive(Clone)]
pub struct Allowance {
    state: Arc<Mutex<State>>,
    refusal: &'static str,
}

struct State {
    free: usize,
    held: HashMap<Arc<str>, usize>,
}

/// A part of an allowance, which is returned when this is dropped.
pub struct Taken(Option<(Allowance, Arc<str>, usize)>);

impl Allowance {
    /// Creates an allowance. `refusal` is the message for a principal that has used up its share.
    pub fn new(free: usize, refusal: &'static str) -> Self {
        Self { state: Arc::new(Mutex::new(State { free, held: HashMap::new() })), refusal }
    }

    pub(crate) fn of_partitions() -> Self {
        let text = "open pulls and streams read too many partitions through this broker; retry, \
                    open fewer, or use another broker";
        Self::new(PARTITIONS_MAX, text)
    }

    pub(crate) fn of_undecoded_bytes() -> Self {
        Self::new(UNDECODED_BYTES_MAX, "too many batches are queued for decoding; retry")
    }

    /// Takes an amount for the principal with a name. Fails with `Overloaded` beyond its share.
    pub fn take(&self, principal: &Arc<str>, amount: usize) -> Result<Taken, Error> {
        if amount == 0 {
            return Ok(Taken(None));
        }
        let mut state = self.state.lock();
        let held = state.held.get(principal).unwrap_or(&0) + amount;
        let free = state.free.checked_sub(amount).filter(|free| held <= 2 * free);
        state.free = free.ok_or_else(|| Error::new(ErrorKind::Overloaded, self.refusal))?;
        state.held.insert(principal.clone(), held);
        Ok(Taken(Some((self.clone(), principal.clone(), amount))))
    }
}

impl Taken {
    /// The amount that was taken.
    pub(crate) fn amount(&self) -> usize {
        self.0.as_ref().map_or(0, |(_, _, amount)| *amount)
    }

    /// Adds another part of the same allowance and principal.
    pub(crate) fn merge(&mut self, mut other: Self) {
        let (held, added) = (self.amount(), other.0.take());
        if let Some((of, principal, amount)) = added {
            self.0 = Some((of, principal, held + amount));
        }
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        let Some((of, principal, amount)) = self.0.take() else { return };
        let mut state = of.state.lock();
        state.free += amount;
        if let Some(held) = state.held.remove(&principal).filter(|held| *held > amount) {
            state.held.insert(principal, held - amount);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_leaves_room_for_others_and_its_share_returns() {
        let all = Allowance::new(90, "");
        let fill = |name: &str| -> Vec<_> {
            (0..99).filter_map(|_| all.take(&name.into(), 10).ok()).collect()
        };
        let (first, second) = (fill("a"), fill("b"));
        assert_eq!((first.len(), second.len()), (6, 2));
        assert!(all.take(&"a".into(), 0).is_ok());
        drop((first, second));
        assert_eq!(fill("b").len(), 6);
        assert!(all.state.lock().held.is_empty());
    }
}
