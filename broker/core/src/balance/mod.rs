//! Balancing of bytes and load over the brokers; see `docs/internals/balancing.md`. Pure.
//!
//! | file | owns |
//! |---|---|
//! | `report.rs`, `reporter.rs` | what a broker measures, and tells the controller |
//! | `usage.rs`, `average.rs` | what the controller knows from these reports |
//! | `situation.rs` | the inputs of all decisions, and the room that brokers have for moves |
//! | `model.rs`, `search.rs`, `search/` | the cluster as numbers, and the steps that even them out |
//! | `slices.rs`, `work.rs` | the share of a search that one turn does |
//! | `planner.rs` | when to plan, and which planned moves begin |
//! | `creation.rs`, `manual.rs` | the brokers of new partitions; the checks of manual moves |
//! | `status.rs`, `progress.rs` | what administrators set and see |

mod average;
pub(crate) mod creation;
pub(crate) mod manual;
mod model;
pub(crate) mod planner;
pub(crate) mod progress;
pub mod report;
pub(crate) mod reporter;
mod search;
pub(crate) mod situation;
mod slices;
pub mod status;
pub(crate) mod usage;
mod work;

#[cfg(test)]
mod tests;
