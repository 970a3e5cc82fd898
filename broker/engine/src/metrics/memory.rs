//! Metrics of the pools of memory.

use super::series::table;
use crate::memory::Rule;
use crate::memory::budget::Budget;
use prometheus::IntGaugeVec;

table! {
    /// Limit and use of each pool. The owner of an [external](Rule::External) one sets its use.
    pub struct MemoryMetrics {
        /// Size of a pool of memory
        limit: IntGaugeVec = "weir_memory_pool_limit_bytes" ["pool"],
        /// Bytes in use in a pool of memory; not measured for tails and process
        pub used: IntGaugeVec = "weir_memory_pool_used_bytes" ["pool"],
    }
}

impl MemoryMetrics {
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
