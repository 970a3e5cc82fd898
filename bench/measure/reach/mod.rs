//! Measurements of the gateway and of the protocols that use it.

pub(crate) mod consumers;
pub(crate) mod event_streams;
pub(crate) mod hop;
pub(crate) mod singles;
pub(crate) mod subscriptions;
mod unary;
