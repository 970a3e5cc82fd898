//! Drills of the runbook for resources, security and the operator. They share one installation of
//! the chart, and most have a namespace with a broker of their own.

mod access;
mod archive;
mod backups;
mod certificates;
mod clients;
mod clusters;
mod declarations;
mod expiry;
mod objects;
mod operator;
mod preload;
mod secrets;
pub(crate) mod site;
mod subscriptions;
mod tokens;
mod upgrades;
