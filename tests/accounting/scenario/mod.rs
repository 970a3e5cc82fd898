//! What a run declares and does, as plain data.

pub(crate) mod arrangement;
pub(crate) mod generate;
pub(crate) mod steps;
