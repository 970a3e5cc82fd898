//! Metrics of the pools of memory.

use super::series::{Series, gauges};
use crate::memory::Rule;
use crate::memory::budget::Budget;
use prometheus::IntGaugeVec;

/// Limit and use of each pool.
pub struct MemoryMetrics {
    limit: IntGaugeVec,
    /// Bytes in use, by pool. The owner of an [external](Rule::External) one sets it.
    pub used: IntGaugeVec,
}

impl MemoryMetrics {
    pub(super) fn new(r: &Series) -> Self {
        let used = "Bytes in use in a pool of memory; not measured for tails and process";
        Self {
            limit: gauges(r, "weir_memory_pool_limit_bytes", "Size of a pool of memory", &["pool"]),
            used: gauges(r, "weir_memory_pool_used_bytes", used, &["pool"]),
        }
    }

    pub(crate) fn set(&self, budget: &Budget) {
        for (row, pool) in budget.rows() {
            let bytes = |amount| (amount * row.item_bytes) as i64;
            self.limit.with_label_values(&[row.name]).set(bytes(pool.limit()));
            if !matches!(row.rule, Rule::External) {
                self.used.with_label_values(&[row.name]).set(bytes(pool.limit() - pool.free()));
            }
        }
    }
}
