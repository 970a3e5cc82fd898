//! A broker in a simulation. It has no threads, and its time is that of the runtime, whose clock is
//! paused: one seed gives one schedule.

use super::{Alone, Others, open, shards, unreachable, when_ready};
use crate::Engine;
use crate::memory::unpack::Unpacker;
use crate::metrics::Metrics;
use crate::runtime::blocking::SIMULATED;
use crate::runtime::clock::Clock;
use crate::runtime::driver::{Driver, Unthreaded};
use std::sync::Arc;
use std::time::Duration;
use weir_core::hash::mix;
use weir_core::limits::Limits;
use weir_core::shards::Shards;
use weir_core::storage::Store;

/// Pseudorandom choices that follow from a seed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Dice(pub(crate) u64);

impl Dice {
    /// Returns the next number, below `bound`.
    pub(crate) fn roll(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(1);
        mix(self.0) % bound
    }

    /// Returns true with a probability of `percent`.
    pub(crate) fn chance(&mut self, percent: u64) -> bool {
        self.roll(100) < percent
    }

    /// Chooses an element.
    pub(crate) fn pick<T: Clone>(&mut self, of: &[T]) -> T {
        of[self.roll(of.len() as u64) as usize].clone()
    }
}

/// Starts a broker over a store, at a log time. Returns it once it is ready. It ends with the
/// runtime, like a process that is killed. On a slow machine it reads from the disk, and decoding
/// takes time.
pub(crate) async fn simulate(
    store: Arc<dyn Store>,
    is_slow: bool,
    log_ms: u64,
    dice: Dice,
) -> Engine {
    simulate_sharded(store, is_slow, log_ms, dice, shards()).await
}

/// As [`simulate`], with these shards.
pub(crate) async fn simulate_sharded(
    store: Arc<dyn Store>,
    is_slow: bool,
    log_ms: u64,
    mut dice: Dice,
    shards: Shards,
) -> Engine {
    SIMULATED.set(Some(dice.roll(u64::MAX)));
    let mut limits = Limits::default();
    if is_slow {
        limits.tail_bytes_max = 1 << 10;
    }
    let (nodes, view) = open(&store, limits, shards, dice.roll(u64::MAX), Clock::simulated(log_ms));
    let (driver, metrics) = (Driver::new(shards), Arc::new(Metrics::default()));
    metrics.audit.redirect(Box::new(|_| {}));
    let core = Unthreaded::start(&driver, nodes, &store, &view, &metrics, |_| Alone);
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_millis(1 + dice.roll(8))).await;
            core.turn();
        }
    });
    let mut engine = Engine::new(
        view,
        driver,
        metrics,
        Arc::new(Others(|_| unreachable())),
        super::open_settings(),
        Default::default(),
    );
    if is_slow {
        engine.unpacker = Unpacker::slow();
    }
    when_ready(engine).await
}
