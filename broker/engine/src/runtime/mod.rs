//! The threads, clocks and tasks that run the core, and the state that it publishes.

pub mod archive;
pub(crate) mod blocking;
pub mod calls;
pub mod catch_up;
pub mod clock;
pub(crate) mod compaction;
pub mod disconnect;
pub mod disconnect_log;
pub mod driver;
pub mod exit;
pub mod log_limiter;
pub(crate) mod readiness;
pub mod remote;
pub(crate) mod tasks;
pub mod view;
pub(crate) mod wait;
