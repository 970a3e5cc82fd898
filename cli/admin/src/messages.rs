//! Reads the messages of topics without a subscription: a [`page`] of them, or a stream from a
//! [`Reader`]. Stored messages are merged by their append time, and memory is bounded.

mod cursor;
mod filter;
mod gap;
mod json;
mod log;
mod merge;
mod paging;
mod query;
mod reader;
mod sampler;
mod schemas;
mod tail;

pub use cursor::Cursor;
pub use filter::Filter;
pub use gap::{Cause, Event, Gap};
pub use json::{record_to_json, to_json};
pub use merge::Direction;
pub use paging::{Limits, Page, detached, page};
pub use query::{Position, Query, check_partition};
pub use reader::{Options, Reader};
pub use schemas::{Decoded, SchemaFile, Schemas, default_subject};
pub use weir_client::consumer::Message;
