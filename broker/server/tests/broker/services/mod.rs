//! The calls on which the client libraries are built.

mod handling;
mod pipeline;
mod reading;
