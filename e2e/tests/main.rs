//! The end-to-end tests. Each module is a suite of `e2e/run.sh`.

mod causes;
mod cert_manager;
mod chart;
mod cluster_remedies;
mod dashboards;
mod helm;
mod install;
mod kubernetes;
mod monitoring;
mod platform;
mod ports;
mod prometheus_stack;
mod queues;
mod recovery;
mod release;
mod repair;
mod resource_remedies;
mod scale;
mod schema;
mod standby;
mod tools;
