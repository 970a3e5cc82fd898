//! The operator runs brokers for StreamClusters, and applies the other resources to them. The
//! reconcilers have the same steps: dereference, validate, plan, apply, status. Planning and
//! building objects are pure functions. [`declared`] reconciles all kinds whose objects exist in
//! the brokers.

pub mod apply;
pub mod brokers;
pub mod catch_up;
mod changes;
mod channels;
pub mod cluster;
pub mod conditions;
pub mod context;
pub mod declared;
mod deferred;
pub mod definitions;
pub mod events;
pub mod exchange;
pub mod fence;
pub mod health;
pub mod in_sync;
pub mod locate;
pub mod orphans;
pub mod policy;
pub mod queue_policy;
pub mod recent;
mod refresh;
pub mod retained;
pub mod retire;
pub mod secrets;
pub mod serve;
pub mod signing_keys;
mod standby;
pub mod subscription;
pub mod tokens;
pub mod topic;
pub mod turns;
pub mod upkeep;
pub mod user;
pub mod verifiers;
pub mod waiting;
pub mod watched;
mod withdrawal;

pub use weir_crds::reason;
