//! Reports of this broker's demand for [quotas](crate::quota) to the other brokers.

use super::REPORT_INTERVAL;
use super::audience::{Audience, Receivers};
use crate::engine::Engine;
use tokio::time::{MissedTickBehavior, timeout};
use weir_core::features::LEVEL_NEIGHBOURS;
use weir_core::ids::BrokerId;
use weir_core::limits::FULL_MESH_BROKERS_MAX;
use weir_core::machine::metadata::state::{Broker, Phase};

impl Engine {
    /// Reports the demand for as long as the broker runs. Nothing is sent while no quota is used.
    pub async fn report_demand(self) {
        let mut ticks = tokio::time::interval(REPORT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut was_idle = true;
        let mut audience = Audience::default();
        let ledger = &self.quotas.ledger;
        loop {
            ticks.tick().await;
            let meta = self.view.metadata();
            let is_running = |b: &&Broker| matches!(b.phase(), Phase::Active | Phase::Draining);
            let mut others = Vec::from_iter(meta.brokers.values().filter(is_running));
            let is_large =
                meta.feature_level() >= LEVEL_NEIGHBOURS && others.len() > FULL_MESH_BROKERS_MAX;
            others.retain(|broker| broker.id != self.view.broker.0);

            ledger.lock().division.set_selective(is_large);
            let demands = self.quotas.report(others.len());
            if std::mem::replace(&mut was_idle, demands.is_empty()) && was_idle {
                continue;
            }

            let receivers = if is_large { audience.choose(&demands) } else { Receivers::All };
            if let Receivers::UsersOf(quotas) = &receivers {
                others.retain(|to| ledger.lock().division.uses_any(BrokerId(to.id), quotas));
            }

            let report = |to| timeout(REPORT_INTERVAL, self.remote.report_demand(to, &demands));
            let reports: Vec<_> = others.into_iter().map(report).collect();
            let answers = futures::future::join_all(reports).await;

            let delivered = answers.iter().filter(|a| matches!(a, Ok(Ok(())))).count();
            let is_connected = match receivers {
                Receivers::All => ledger.lock().division.delivered(delivered),
                Receivers::UsersOf(_) => delivered == answers.len(),
            };
            if !is_connected {
                audience.widen();
            }
        }
    }
}
