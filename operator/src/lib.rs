//! The operator runs brokers for StreamClusters, and applies Topics and Subscriptions to them. The
//! reconcilers have the same steps: dereference, validate, plan, apply, status. Planning and
//! building objects are pure functions. [`declared`] reconciles all kinds whose objects exist in
//! the brokers.

pub mod apply;
pub mod brokers;
mod channels;
pub mod cluster;
pub mod conditions;
pub mod context;
pub mod declared;
pub mod fence;
pub mod health;
pub mod in_sync;
pub mod locate;
pub mod reason;
pub mod retire;
pub mod secrets;
pub mod serve;
pub mod subscription;
pub mod topic;
pub mod waiting;
