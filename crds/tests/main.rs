//! Tests of the resources and of the files that are generated from them.

mod generated;
mod input;
mod queues;
