//! Reports of this broker's demand for [quotas](crate::quota) to the other brokers.

use super::REPORT_INTERVAL;
use crate::engine::Engine;
use tokio::time::{MissedTickBehavior, timeout};
use weir_core::machine::metadata::state::{Broker, Phase};

impl Engine {
    /// Reports the demand for as long as the broker runs. Nothing is sent while no quota is used.
    pub async fn report_demand(self) {
        let mut ticks = tokio::time::interval(REPORT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut was_idle = true;
        loop {
            ticks.tick().await;
            let meta = self.view.metadata();
            let is_running = |b: &&Broker| matches!(b.phase(), Phase::Active | Phase::Draining);
            let others =
                || meta.brokers.values().filter(is_running).filter(|b| b.id != self.view.broker.0);
            let demands = self.quotas.report(others().count());
            if std::mem::replace(&mut was_idle, demands.is_empty()) && was_idle {
                continue;
            }
            let report = |to| timeout(REPORT_INTERVAL, self.remote.report_demand(to, &demands));
            let reports: Vec<_> = others().map(report).collect();
            let answers = futures::future::join_all(reports).await;
            self.quotas.delivered(answers.iter().filter(|a| matches!(a, Ok(Ok(())))).count());
        }
    }
}
