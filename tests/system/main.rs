//! Tests with broker processes, in one program: linking one for each file would take minutes.

mod away;
mod clients;
mod cluster;
mod commands;
mod faults;
mod lines;
mod memory;
mod names;
mod network;
mod pages;
mod prefetch;
mod processes;
mod queues;
mod quotas;
mod reach;
mod records;
mod replicas;
mod routes;
mod scheduled;
mod security;
mod serve;
mod silence;
mod soak;
mod stubs;
mod subscriptions;
mod transports;
