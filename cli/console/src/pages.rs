//! The pages, and the changes that their forms make. `routes.rs` has their addresses.

pub(crate) mod clients;
pub(crate) mod dead_letters;
pub(crate) mod delivery;
pub(crate) mod exchanges;
pub(crate) mod groups;
pub(crate) mod message;
pub(crate) mod messages;
pub(crate) mod overview;
pub(crate) mod publish;
pub(crate) mod seek;
pub(crate) mod subscription;
pub(crate) mod subscriptions;
pub(crate) mod topics;
pub(crate) mod transactions;
