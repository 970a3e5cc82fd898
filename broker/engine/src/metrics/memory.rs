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
        /// Bytes in use in a pool of memory; for process, the resident memory beyond all others
        pub used: IntGaugeVec = "weir_memory_pool_used_bytes" ["pool"],
    }
}

impl MemoryMetrics {
    pub(crate) fn set(&self, budget: &Budget, tail_bytes: u64) {
        self.used.with_label_values(&["tails"]).set(tail_bytes as i64);
        for (row, pool) in budget.rows() {
            let bytes = |amount| (amount * row.item_bytes) as i64;
            self.limit.with_label_values(&[row.name]).set(bytes(pool.limit()));
            if !matches!(row.rule, Rule::External) {
                self.used.with_label_values(&[row.name]).set(bytes(pool.limit() - pool.free()));
            }
        }
        let others = budget.rows().filter(|(row, _)| row.name != "process");
        let others: i64 =
            others.map(|(row, _)| self.used.with_label_values(&[row.name]).get()).sum();
        if let Some(resident) = resident_bytes() {
            // reserved memory need not be resident
            self.used.with_label_values(&["process"]).set((resident - others).max(0));
        }
    }
}

fn resident_bytes() -> Option<i64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"))?;
    Some(kib.trim().parse::<i64>().ok()? << 10)
}
