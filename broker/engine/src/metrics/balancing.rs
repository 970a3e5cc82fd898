//! Gauges of balancing. Only the controller knows them; the other brokers report zeros and no load.

use super::sampled::SampledGauge;
use super::series::table;
use super::status::BrokerStatus;
use prometheus::IntGauge;

table! {
    /// Gauges of moves and goals.
    pub(super) struct BalancingGauges {
        /// Moves of partitions that are running, waiting for other moves, or blocked; at the controller
        moves: SampledGauge = "weir_moves" ["state"],
        /// Bytes that all moves still have to copy; at the controller
        pending_bytes: IntGauge = "weir_move_pending_bytes",
        /// Estimated time for all moves, or 0 while nothing is being copied; at the controller
        remaining_seconds: IntGauge = "weir_move_remaining_seconds",
        /// Brokers that no move brings within the goal for disk, load or bytes; at the controller
        unmet_goals: SampledGauge = "weir_balancing_unmet_goals" ["goal"],
        /// Bytes in and out of a broker each second, with a charge for each entry; at the controller
        load: SampledGauge = "weir_broker_load" ["broker", "name"],
    }
}

impl BalancingGauges {
    pub(super) fn set(&self, status: &BrokerStatus) {
        let balance = &status.balance;
        self.moves.add(&["running"], balance.running as f64);
        self.moves.add(&["waiting"], balance.waiting as f64);
        self.moves.add(&["blocked"], balance.blocked as f64);
        self.pending_bytes.set(balance.remaining_bytes as i64);
        self.remaining_seconds.set(balance.remaining_ms.unwrap_or(0).div_ceil(1_000) as i64);

        for goal in ["disk", "load", "bytes"] {
            let brokers = balance.unmet_goals.iter().filter(|unmet| unmet.goal == goal);
            self.unmet_goals.add(&[goal], brokers.count() as f64);
        }
        for usage in &balance.brokers {
            if let Some(broker) = status.metadata.brokers.get(&usage.broker) {
                self.load.add(&[&broker.id.to_string(), &broker.name], usage.load as f64);
            }
        }
    }
}
