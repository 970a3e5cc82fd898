//! Drills of the manual's remedies for a StreamCluster. They share one operator. Each has its own
//! cluster, so they run at once, except those that change nodes, defaults or the operator.

mod alerts;
mod blocked_changes;
mod capacity;
mod cluster;
mod installation;
mod majority;
mod mistakes;
mod starts;
mod unavailable_nodes;
mod unbound_volumes;
mod upgrade;
