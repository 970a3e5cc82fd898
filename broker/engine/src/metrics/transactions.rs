//! Metrics of the transactions that this broker coordinates, and of the partitions that it leads.

use super::Histogram;
use super::series::table;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec};
use std::time::Duration;
use weir_core::machine::coordinator::transactions::records::TransactionPhase;
use weir_core::machine::coordinator::transactions::requests::TransactionCounts;

table! {
    /// Metrics of transactions.
    pub(super) struct TransactionMetrics {
        /// Transactions and half messages that were decided here; expired ones were aborted at
        /// their deadline or by an operator
        decided: IntCounterVec = "weir_transactions_total" ["outcome"]
            with ["committed", "aborted", "expired"],
        /// Histogram of the time from the start of a transaction to its decision
        seconds: Histogram = "weir_transaction_seconds",
        /// Open transactions of Kafka's producers
        open: IntGauge = "weir_transactions_open",
        /// Age of the oldest open transaction, or of the oldest half message that is checked
        oldest: IntGauge = "weir_transaction_oldest_seconds",
        /// Age of the oldest step of a transaction that its participant has not confirmed
        unconfirmed: IntGauge = "weir_transaction_unconfirmed_seconds",
        /// Memory in which the coordinators led here hold transactions and their messages
        bytes: IntGauge = "weir_transaction_staged_bytes",
        /// Undecided half messages: pending ones are checked, parked ones wait for an operator
        halves: IntGaugeVec = "weir_half_messages" ["state"],
        /// Checks of half messages that were answered without a decision
        pub(super) checks: IntCounter = "weir_transaction_checks_total",
        /// Messages that a coordinator has sent to a participant again
        pub(super) retries: IntCounter = "weir_transaction_retries_total",
        /// Reservations of messages that wait for a decision, in the partitions led here
        reservations: IntGauge = "weir_reservations",
        /// Offsets that open transactions hold back from readers, in the partitions led here
        lag: IntGauge = "weir_lso_lag",
    }
}

impl TransactionMetrics {
    pub(super) fn count_decision(&self, phase: TransactionPhase, age_ms: u64) {
        let outcome = match phase {
            TransactionPhase::Committed => "committed",
            TransactionPhase::Expired => "expired",
            _ => "aborted",
        };
        self.decided.with_label_values(&[outcome]).inc();
        self.seconds.observe(Duration::from_millis(age_ms));
    }

    pub(super) fn set(&self, counts: &TransactionCounts, now_ms: u64) {
        let age =
            |since: Option<u64>| (now_ms.saturating_sub(since.unwrap_or(now_ms)) / 1_000) as i64;
        self.open.set(counts.open as i64);
        self.oldest.set(age(counts.oldest_ms));
        self.unconfirmed.set(age(counts.unconfirmed_ms));
        self.bytes.set(counts.bytes as i64);
        self.halves.with_label_values(&["pending"]).set(counts.pending as i64);
        self.halves.with_label_values(&["parked"]).set(counts.parked as i64);
        self.reservations.set(counts.reservations as i64);
        self.lag.set(counts.held_offsets as i64);
    }
}
