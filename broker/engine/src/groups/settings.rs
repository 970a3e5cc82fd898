//! Passes the configured times of consumer groups to the core.

use crate::engine::Engine;
use weir_core::limits::GroupLimits;

impl Engine {
    /// Applies the times of the settings, and each change of them.
    pub(crate) async fn follow_group_settings(mut self) {
        loop {
            let kafka = self.settings.borrow_and_update().kafka;
            let limits = GroupLimits {
                retention_ms: kafka.offset_retention_ms,
                rebalance_delay_ms: kafka.initial_rebalance_delay_ms,
                ..Default::default()
            };

            let applied = self.driver.update_shards(move |node| node.set_group_limits(limits));
            if applied.await.is_err() || self.settings.changed().await.is_err() {
                return;
            }
        }
    }
}
