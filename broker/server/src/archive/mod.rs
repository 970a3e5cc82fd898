//! Runs the archiver of this broker.

pub mod bucket;
