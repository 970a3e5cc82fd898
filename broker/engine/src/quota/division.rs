//! Division of rates over the brokers of a cluster, without a clock and without I/O.
//!
//! Each broker has a token bucket for each quota in use, and reports its demand to the others at
//! an interval. Brokers whose callers wait share equally what the others do not use (max-min
//! fairness). Any other broker has a little more than it used, so that its callers can speed up.

use std::collections::{HashMap, HashSet};
use weir_core::ids::BrokerId;
use weir_core::rate::Bucket;

/// Interval of reports, in ms.
pub(super) const INTERVAL_MS: u64 = 250;
/// The report of a broker that has become silent is valid for this time, in ms.
const REPORT_VALID_MS: u64 = 1_000;
/// Limit of demands in a report; those with the smallest part of their quota are omitted.
const DEMANDS_MAX: usize = 10_000;
/// The burst of a bucket is 1/10 of a second of its rate.
pub(super) const BURSTS_PER_SECOND: u64 = 10;
/// Demand of a broker whose callers wait.
const UNSATISFIED: u64 = u64::MAX;

/// The id of a quota, and its recent use at one broker in tokens per second. `u64::MAX` means that
/// callers wait for more.
pub type Demand = (u64, u64);

/// A rate of the whole cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rate {
    /// Identifies the quota at all brokers.
    pub(super) id: u64,
    /// Tokens per second, at least 1.
    pub(super) limit: u64,
}

/// Use of one quota at this broker.
struct Meter {
    limit: u64,
    /// this broker's part of the limit, which is the rate of the bucket
    share: u64,
    bucket: Bucket,
    /// tokens that no report has covered yet; a debt is reported as it is repaid
    unreported: u64,
    /// a caller had to wait since the last report
    has_refused: bool,
    /// as last reported
    demand: u64,
    /// the report before the last one had no demand
    is_new: bool,
}

fn burst(share: u64) -> u64 {
    (share / BURSTS_PER_SECOND).max(1)
}

impl Meter {
    fn update_share(&mut self, id: u64, others: &Others, now_ms: u64) {
        // The other users of the quota may not have answered the first report yet.
        let is_unaware = self.is_new && others.are_selective;
        let demand_max = if is_unaware { self.limit / (others.count + 1) } else { UNSATISFIED };
        self.share = others.share(Rate { id, limit: self.limit }, self.demand.min(demand_max));
        self.bucket.set_rate(self.share, burst(self.share), now_ms);
    }

    fn measure(&mut self, elapsed_ms: u64, now_ms: u64) {
        let debt = self.bucket.debt(now_ms);
        let used = std::mem::replace(&mut self.unreported, debt).saturating_sub(debt);
        let has_recovered = self.bucket.available(now_ms) >= burst(self.share);
        self.is_new = self.demand == 0;
        self.demand = if std::mem::take(&mut self.has_refused) && !has_recovered {
            UNSATISFIED
        } else {
            used.saturating_mul(1_000).div_ceil(elapsed_ms.max(1))
        };
    }
}

/// The other brokers.
#[derive(Default)]
struct Others {
    count: u64,
    /// time of each broker's last report, and its demands by quota
    reports: HashMap<BrokerId, (u64, HashMap<u64, u64>)>,
    /// number of consecutive reports of this broker that no majority received
    undelivered: u64,
    /// they report only to the brokers that are known to use the same quotas
    are_selective: bool,
}

impl Others {
    /// Returns the part of a rate for this broker, which has this demand.
    fn share(&self, Rate { id, limit }: Rate, demand: u64) -> u64 {
        let equal = limit / (self.count + 1);
        if self.count == 0 || self.undelivered >= REPORT_VALID_MS / INTERVAL_MS {
            return equal.max(1);
        }
        let reported = self.reports.values().filter_map(|(_, demands)| demands.get(&id));
        let mut demands: Vec<u64> = reported.copied().collect();
        demands.sort_unstable();
        let mut left = limit;
        let mut sharing = demands.len() as u64 + 1;
        for other in demands {
            left -= other.min(left / sharing);
            sharing -= 1;
        }
        left.min(demand.saturating_add(demand / 8 + equal / 2)).max(1)
    }
}

/// The rates in use at one broker. All times are in ms.
#[derive(Default)]
pub(super) struct Division {
    meters: HashMap<u64, Meter>,
    others: Others,
    reported_ms: u64,
}

impl Division {
    fn meter(&mut self, rate: Rate, now_ms: u64) -> &mut Meter {
        let meter = self.meters.entry(rate.id).or_insert_with(|| {
            let limit = rate.limit;
            let share = self.others.share(rate, 0);
            let bucket = Bucket::new(share, burst(share), now_ms);
            Meter {
                limit,
                share,
                bucket,
                unreported: 0,
                has_refused: false,
                demand: 0,
                is_new: true,
            }
        });
        if meter.limit != rate.limit {
            meter.limit = rate.limit;
            meter.update_share(rate.id, &self.others, now_ms);
        }
        meter.bucket.available(now_ms);
        meter
    }

    /// Returns how long a caller must wait at the present share; 0 if it may proceed.
    pub(super) fn wait_ms(&mut self, rate: Rate, now_ms: u64) -> u64 {
        let meter = self.meter(rate, now_ms);
        let wait_ms = meter.bucket.wait_ms().unwrap_or(0);
        meter.has_refused |= wait_ms > 0;
        wait_ms
    }

    /// Returns how long a caller must wait even if this broker gets the whole rate.
    pub(super) fn wait_ms_min(&mut self, rate: Rate, now_ms: u64) -> u64 {
        self.meter(rate, now_ms).bucket.debt(now_ms).saturating_mul(1_000) / rate.limit
    }

    /// Takes tokens, of which `prepaid` were taken before. Any number can be taken; the next caller
    /// waits until the debt is repaid.
    pub(super) fn take(&mut self, rate: Rate, tokens: u64, prepaid: u64, now_ms: u64) {
        let meter = self.meter(rate, now_ms);
        meter.bucket.take(tokens);
        meter.bucket.give(prepaid);
        meter.unreported = meter.unreported.saturating_add(tokens).saturating_sub(prepaid);
    }

    /// Ends an interval. Returns the report for the other brokers, of which there are `others`.
    pub(super) fn report(&mut self, others: usize, now_ms: u64) -> Vec<Demand> {
        let elapsed_ms = now_ms.saturating_sub(std::mem::replace(&mut self.reported_ms, now_ms));
        self.others.count = others as u64;
        self.others.reports.retain(|_, (at_ms, _)| now_ms < *at_ms + REPORT_VALID_MS);
        self.meters.retain(|id, meter| {
            meter.measure(elapsed_ms, now_ms);
            meter.update_share(*id, &self.others, now_ms);
            meter.demand > 0 || meter.bucket.available(now_ms) < burst(meter.share)
        });
        let mut used: Vec<_> = self.meters.iter().filter(|(_, meter)| meter.demand > 0).collect();
        used.sort_unstable_by_key(|(id, meter)| (meter.limit / meter.demand, **id));
        used.into_iter().take(DEMANDS_MAX).map(|(id, meter)| (*id, meter.demand)).collect()
    }

    /// Records how many brokers received the last report. A broker that cannot reach a majority
    /// falls back to an equal share. Returns true if they are a majority.
    pub(super) fn delivered(&mut self, receivers: usize) -> bool {
        let is_majority = 2 * (receivers as u64 + 1) > self.others.count + 1;
        self.others.undelivered = if is_majority { 0 } else { self.others.undelivered + 1 };
        is_majority
    }

    /// Sets whether brokers choose the receivers of their reports, see `audience.rs`.
    pub(super) fn set_selective(&mut self, are_selective: bool) {
        self.others.are_selective = are_selective;
    }

    /// Returns true if another broker has lately reported one of some quotas.
    pub(super) fn uses_any(&self, broker: BrokerId, quotas: &HashSet<u64>) -> bool {
        let report = self.others.reports.get(&broker);
        report.is_some_and(|(_, demands)| demands.keys().any(|id| quotas.contains(id)))
    }

    /// Replaces the report of another broker.
    pub(super) fn receive(&mut self, from: BrokerId, demands: &[Demand], now_ms: u64) {
        let demands = demands.iter().take(DEMANDS_MAX).copied().collect();
        self.others.reports.insert(from, (now_ms, demands));
        for (id, meter) in &mut self.meters {
            meter.update_share(*id, &self.others, now_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    const MIB: u64 = 1 << 20;
    const RATE: Rate = Rate { id: 1, limit: 50 * MIB };
    const BATCH_BYTES: u64 = 256 << 10;
    const LATENCY_MS: u64 = 5;
    /// An offered rate far above the limit, in MiB/s.
    const FLOOD: u64 = 1_000;

    /// Runs three brokers for 40 s. `offered` is the load of each in MiB/s at a time; broker 0 is
    /// cut off from `cut_ms` on. Returns the bytes that each broker admitted in each ms.
    fn simulate(offered: impl Fn(u64) -> [u64; 3], cut_ms: u64) -> Vec<[u64; 3]> {
        let mut brokers: [Division; 3] = Default::default();
        brokers.iter_mut().for_each(|broker| drop(broker.report(2, 0)));
        let (mut backlog, mut network) = ([0; 3], VecDeque::<(_, usize, _, Vec<_>)>::new());
        let step = |now_ms: u64| {
            while network.front().is_some_and(|(at_ms, ..)| *at_ms <= now_ms) {
                let (_, to, from, report) = network.pop_front().unwrap();
                brokers[to].receive(from, &report, now_ms);
            }
            [0, 1, 2].map(|at| {
                let broker = &mut brokers[at];
                if now_ms % INTERVAL_MS == 70 * at as u64 {
                    let (from, report) = (BrokerId(at as u64), broker.report(2, now_ms));
                    let reached = (0..3).filter(|to| *to != at && (now_ms < cut_ms || to * at > 0));
                    broker.delivered(reached.clone().count());
                    let at_ms = now_ms + LATENCY_MS;
                    network.extend(reached.map(|to| (at_ms, to, from, report.clone())));
                }
                let other = Rate { id: 2, ..RATE };
                assert_eq!(broker.wait_ms(other, now_ms), 0, "another principal never waits");
                broker.take(other, 8 * MIB / 1_000, 0, now_ms);
                // four publishers, each of which waits with one batch
                backlog[at] += offered(now_ms)[at] * MIB / 1_000;
                backlog[at] = backlog[at].min(4 * BATCH_BYTES);
                let before = backlog[at];
                while backlog[at] >= BATCH_BYTES && broker.wait_ms(RATE, now_ms) == 0 {
                    broker.take(RATE, BATCH_BYTES, 0, now_ms);
                    backlog[at] -= BATCH_BYTES;
                }
                before - backlog[at]
            })
        };
        (0..40_000).map(step).collect()
    }

    /// Returns the lowest and the highest rate in any window, as multiples of the limit.
    fn extremes(admitted: &[[u64; 3]], seconds: usize) -> (f64, f64) {
        let mut sums = vec![0];
        admitted.iter().for_each(|ms| sums.push(sums[sums.len() - 1] + ms.iter().sum::<u64>()));
        let bytes = sums.iter().zip(&sums[seconds * 1_000..]).map(|(start, end)| end - start);
        let part = |bytes: Option<u64>| bytes.unwrap() as f64 / seconds as f64 / RATE.limit as f64;
        (part(bytes.clone().min()), part(bytes.max()))
    }

    #[test]
    fn a_quota_holds_within_five_percent_under_uneven_load_and_after_a_broker_is_killed() {
        for load in [[FLOOD; 3], [FLOOD, 0, 0], [FLOOD, 10, 2], [3, FLOOD, 20], [30, 24, 15]] {
            let moved = [0, load[1] + load[0], load[2]];
            let admitted = simulate(|now_ms| if now_ms < 20_000 { load } else { moved }, 20_000);
            for settled in [&admitted[2_000..20_000], &admitted[23_000..]] {
                let (low, high) = extremes(settled, 10);
                assert!(low >= 0.95 && high <= 1.05, "{load:?}: {low} to {high}");
            }
            assert!(extremes(&admitted, 1).1 <= 1.25, "{load:?}");
        }
    }

    #[test]
    fn load_that_jumps_between_brokers_stays_within_the_bounds() {
        let (mut second, mut ten) = (0f64, 0f64);
        for period_ms in [30, 110, 250, 400, 510, 1_000, 3_000] {
            for steady in [0, FLOOD] {
                let offered = |now_ms: u64| {
                    let roll = (now_ms / period_ms).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                    let load = |shift: u32| [0, 0, 15, FLOOD][(roll >> shift) as usize % 4];
                    [load(40).max(steady), load(50), load(60)]
                };
                let admitted = simulate(offered, u64::MAX);
                second = second.max(extremes(&admitted, 1).1);
                ten = ten.max(extremes(&admitted, 10).1);
            }
        }
        assert!(second <= 1.25 && ten <= 1.05, "{second} in 1 s, {ten} in 10 s");
    }

    #[test]
    fn uneven_load_below_the_quota_is_admitted() {
        let (low, _) = extremes(&simulate(|_| [40, 4, 1], u64::MAX)[2_000..], 10);
        assert!(low >= 0.89, "{low}");
    }

    #[test]
    fn a_broker_that_is_cut_off_falls_back_to_an_equal_share() {
        let (low, high) = extremes(&simulate(|_| [FLOOD, 0, 0], 5_000)[7_000..], 10);
        assert!(low >= 0.32 && high <= 0.35, "{low} to {high}");
    }

    #[test]
    fn in_a_large_cluster_a_new_user_of_a_quota_waits_one_interval_for_the_other_users() {
        let mut division = Division::default();
        division.set_selective(true);
        division.report(99, 0);
        division.take(RATE, RATE.limit, 0, 0);

        let [first, second] = [INTERVAL_MS, 2 * INTERVAL_MS].map(|now_ms| {
            division.wait_ms(RATE, now_ms);
            division.report(99, now_ms);
            division.meters[&RATE.id].share
        });
        assert!(first < RATE.limit / 50 && second == RATE.limit, "{first}, then {second}");

        division.receive(BrokerId(7), &[(RATE.id, 1)], 600);
        let uses = |broker, id| division.uses_any(BrokerId(broker), &[id].into());
        assert_eq!([uses(7, RATE.id), uses(7, 2), uses(8, RATE.id)], [true, false, false]);
    }

    #[test]
    fn an_unused_quota_is_forgotten_only_after_its_debt_is_repaid() {
        let mut division = Division::default();
        division.take(RATE, 3 * RATE.limit, 0, 0);
        division.report(0, 1_000);
        assert_eq!(division.report(0, 2_000), [(RATE.id, RATE.limit)]);
        assert_eq!(division.wait_ms_min(RATE, 2_000), 900);
        division.report(0, 4_000);
        assert!(division.report(0, 5_000).is_empty() && division.meters.is_empty());
    }
}
