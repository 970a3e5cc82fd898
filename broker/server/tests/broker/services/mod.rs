//! The calls on which the client libraries are built.

mod consumers;
mod exchanges;
mod handling;
mod pipeline;
mod reading;
