//! The clock of the core: monotonic time, and the log time that advances with it, also while the
//! machine is suspended. At start, the wall clock is checked, and compared with the times of the
//! records. The periodic checks of a broker also share this clock.

use rustix::time::{ClockId, clock_gettime};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use weir_core::effects::Now;
use weir_core::entry::EntryContext;
use weir_core::ids::METADATA_GROUP;
use weir_core::node::Node;
use weir_core::replica::Replica;

/// First second of the year 10000.
const YEAR_10000_S: u64 = 253_402_300_800;
const DAY_MS: u64 = 86_400_000;

/// Refuses a wall clock that is not between 1970 and 9999. Each HTTP response contains the date,
/// and the servers panic at any other.
pub fn check(now: SystemTime) -> Result<(), String> {
    match now.duration_since(UNIX_EPOCH) {
        Ok(since) if since.as_secs() < YEAR_10000_S => Ok(()),
        _ => Err("the clock of this machine is not between the years 1970 and 9999; \
                  set it, and start the broker again"
            .to_owned()),
    }
}

/// Append time of the last entry of a replica, ms since the epoch. Append times never fall.
fn last_append_ms(replica: &Replica) -> u64 {
    let log = replica.log();
    let first = log.tail().first_index();
    let recent = log.tail().entries(first, replica.last_index() + 1, u64::MAX).unwrap_or_default();
    let recent = recent.iter().filter_map(EntryContext::of).map(|context| context.append_time_ms);
    recent.fold(replica.applied_time_ms(), u64::max)
}

/// Number of partitions whose last record is at least a day ahead of `now`, and the largest
/// difference in days.
fn ahead_of(now: Now, shards: &[Node]) -> (usize, u64) {
    let partitions =
        shards.iter().flat_map(Node::groups).filter(|replica| replica.id() != METADATA_GROUP);
    let days = partitions.map(|r| last_append_ms(r).saturating_sub(now.log_ms) / DAY_MS);
    days.filter(|days| *days > 0).fold((0, 0), |(count, most), days| (count + 1, days.max(most)))
}

/// Monotonic clock that includes the time in which the machine was suspended. `Instant` and Linux's
/// `CLOCK_MONOTONIC` leave it out, so that after a night everything would be late by a night.
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Reads [`CLOCK`], which begins when the machine boots.
fn since_boot() -> Duration {
    clock_gettime(CLOCK).try_into().expect("the clock begins at 0")
}

/// Waits between two runs of a periodic check, until the next multiple of its interval. Checks then
/// run together, which matters because waking an idle broker costs more than any of them.
pub async fn pause(interval: Duration) {
    // A simulation must not depend on the clock of the machine.
    let wait = if cfg!(test) { interval } else { until_multiple(since_boot(), interval) };
    tokio::time::sleep(wait).await;
}

/// Returns the time until a multiple of `interval` that is at least a quarter of it away.
fn until_multiple(now: Duration, interval: Duration) -> Duration {
    let over = now.as_nanos().checked_rem(interval.as_nanos()).unwrap_or(0);
    let wait = interval - Duration::from_nanos(over as u64);
    if wait < interval / 4 { wait + interval } else { wait }
}

/// Readings of the two clocks, of which the quickest is used.
const CLOCK_READINGS: usize = 10;

/// Reads the monotonic clock and the wall clock (ms) as close together as possible. `read` returns
/// the wall clock between two readings of the monotonic clock. The thread may be preempted between
/// them, so the quickest of [`CLOCK_READINGS`] is used.
fn read_clocks(mut read: impl FnMut() -> (Duration, u64, Duration)) -> (Duration, u64) {
    let readings = (0..CLOCK_READINGS).map(|_| read());
    let (started, wall_ms, _) =
        readings.min_by_key(|(before, _, after)| *after - *before).expect("at least one");
    (started, wall_ms)
}

/// Monotonic time, and a log time that starts at the wall clock and advances with it.
pub struct Clock {
    started: Duration,
    wall_ms: u64,
    /// start by the clock of the runtime, which a simulation pauses
    #[cfg(test)]
    simulated: Option<tokio::time::Instant>,
}

impl Clock {
    /// Reads both clocks.
    #[allow(clippy::new_without_default)]
    pub fn new() -> Self {
        let (started, wall_ms) =
            read_clocks(|| (since_boot(), weir_records::now_ms(), since_boot()));
        Self {
            started,
            wall_ms,
            #[cfg(test)]
            simulated: None,
        }
    }

    /// A clock that follows the one of the runtime, from this log time on.
    #[cfg(test)]
    pub(crate) fn simulated(log_ms: u64) -> Self {
        let simulated = Some(tokio::time::Instant::now());
        Self { started: Duration::ZERO, wall_ms: log_ms, simulated }
    }

    fn elapsed(&self) -> Duration {
        #[cfg(test)]
        if let Some(started) = self.simulated {
            return started.elapsed();
        }
        since_boot().saturating_sub(self.started)
    }

    /// Current time.
    pub fn now(&self) -> Now {
        let elapsed = self.elapsed().as_millis() as u64;
        Now { mono_ms: 1_000 + elapsed, log_ms: self.wall_ms + elapsed }
    }

    /// Warns if records are dated after this clock. New records are then dated like the last one,
    /// so that a search by time finds them. Nothing shows which of the two times is wrong.
    pub fn warn_of_later_records(&self, shards: &[Node]) {
        let (partitions, days) = ahead_of(self.now(), shards);
        if partitions > 0 {
            tracing::warn!(
                partitions,
                days,
                "the newest record is dated days ahead of this machine's clock; \
                 if the clock is wrong, set it and restart. Otherwise it was wrong at an earlier \
                 start, and until that date no record published since expires by its age \
                 (WeirClockSkew in docs/runbook.md)"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn periodic_checks_end_their_pauses_together_and_never_run_twice_at_once() {
        let ms = Duration::from_millis;
        let ends = |now, interval| (ms(now) + until_multiple(ms(now), ms(interval))).as_millis();
        assert_eq!([ends(803, 200), ends(751, 250), ends(500, 500)], [1_000; 3]);
        assert_eq!([ends(1_000, 200), ends(999, 200), ends(7, 0)], [1_200, 1_200, 7]);
    }

    #[test]
    fn a_date_that_http_cannot_express_is_refused() {
        let at = |second| UNIX_EPOCH + Duration::from_secs(second);
        for right in [at(0), at(YEAR_10000_S - 1)] {
            assert_eq!(check(right), Ok(()));
        }
        for wrong in [UNIX_EPOCH - Duration::from_secs(1), at(YEAR_10000_S)] {
            assert!(check(wrong).is_err_and(|why| why.contains("set it")), "{wrong:?}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn records_that_are_days_ahead_of_the_clock_are_found() {
        let engine = testing::start().await;
        let group = engine.create_topic(1).await[0];
        engine.publish_value("x").await;
        let now = engine.view.now();
        let earlier = Now { log_ms: now.log_ms - 3 * DAY_MS - DAY_MS / 2, ..now };
        let found = move |node: &Node| {
            let shards = std::slice::from_ref(node);
            (ahead_of(now, shards), ahead_of(earlier, shards))
        };
        let (right, wrong) = engine.driver.inspect_group(group, found).await.unwrap();
        assert_eq!((right, wrong), ((0, 0), (1, 3)));
    }

    #[test]
    fn log_time_is_not_set_back_by_a_thread_that_is_preempted_at_start() {
        // ms before and after the wall clock is read; only one reading is not interrupted
        let mut preempted = [(80, 0), (0, 90), (0, 0), (200, 1)].into_iter().cycle();
        let mut now_ms = 0;
        let read = || {
            let (first, second) = preempted.next().expect("endless");
            let before = now_ms;
            let wall = before + first;
            now_ms = wall + second;
            let at = Duration::from_millis;
            (at(before), 5_000 + wall, at(now_ms))
        };
        let (started, wall_ms) = read_clocks(read);
        assert_eq!(wall_ms - 5_000, started.as_millis() as u64);
    }

    /// The system reports its uptime with the time in which it was suspended, in 1/100 s.
    #[cfg(target_os = "linux")]
    #[test]
    fn the_clock_advances_while_the_machine_is_suspended() {
        let hundredths = |time: Duration| time.as_millis() / 10;
        let before = hundredths(since_boot());
        let uptime = std::fs::read_to_string("/proc/uptime").unwrap();
        let uptime = uptime.split(' ').next().unwrap().replace('.', "").parse().unwrap();
        assert!((before..=hundredths(since_boot())).contains(&uptime), "{before} {uptime}");
    }
}
