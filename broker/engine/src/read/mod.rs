//! Reads of a log that need more than an offset.

pub mod cold;
pub(crate) mod cold_store;
pub(crate) mod emptied;
pub(crate) mod latest;
pub(crate) mod search;
