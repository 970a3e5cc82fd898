//! Publishing. Every batch takes one route to its partition:
//!
//! 1. `appender.rs` authorizes it, lets `check.rs` check it, and waits for its quotas and its pace.
//! 2. `commit.rs` waits for its permit (`admission.rs`), passes it to the core, and counts it.
//!
//! A call is this route for one batch. `stream.rs` and `request.rs` add how outcomes return to
//! their clients. The broker's own records (`forward.rs`) have no session, and begin at the check.

pub(crate) mod admission;
mod appender;
mod check;
mod commit;
pub mod forward;
mod gaps;
#[cfg(test)]
mod overload;
pub(crate) mod producer_ids;
#[cfg(test)]
mod readable;
mod request;
mod route;
mod stream;

pub use crate::engine::Appended;
pub(crate) use appender::Appender;
pub use check::Batch;
pub(crate) use check::{Encoding, warn_of_header};
pub use request::{RequestAppender, Stored, Submitted};
pub use route::TopicRoute;
pub use stream::{Outcomes, StreamAppender};
