//! Every method of [`Broker`](crate::Broker): all that a listener may ask of a broker.

pub(crate) mod admin;
pub(crate) mod broker;
pub mod cluster;
pub mod fetch;
pub mod log;
pub(crate) mod lookup;
pub(crate) mod messages;
mod publish;
pub(crate) mod routes;
