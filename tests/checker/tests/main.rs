//! Histories with known verdicts.

mod transactions;
mod verdicts;
