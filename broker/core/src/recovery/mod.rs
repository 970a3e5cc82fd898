//! How a cluster continues from less than it had: from a minority of its brokers, or from a point of
//! its archive.
//!
//! | file | decides |
//! |---|---|
//! | `skips.rs` | how far each counter rises, so that no number is used again |
//! | `position.rs` | which copy of a group is the newest |
//! | `data_loss/` | how the remaining brokers continue after an accepted loss |
//! | `takeover.rs` | the entries with which a new cluster continues a point |
//! | `seed.rs` | the log with which its replicas begin |

pub mod data_loss;
pub mod position;
pub mod seed;
pub(crate) mod skips;
pub mod takeover;
