//! A broker inside a Rust program, without a server or a file.
//!
//! ```
//! # #[tokio::main] async fn main() -> Result<(), weir_embed::Error> {
//! let bus = weir_embed::Bus::open("inproc:app").await?;
//! bus.send("jobs", "hello").await?;
//! let job = bus.receive("jobs").await?;
//! # assert_eq!(job.body(), "hello");
//! # Ok(()) }
//! ```
//!
//! A [`Bus`] uses only [`weir_client`], so it behaves alike at every address. `embedded.rs`
//! assembles the broker behind an `inproc:` address.

#![warn(missing_docs)]

mod bus;
mod connection;
mod declare;
mod embedded;
mod listen;
mod message;
mod receiver;
mod sender;

pub use bus::Bus;
pub use message::Message;
pub use receiver::Subscription;
pub use weir_client::{self, Error};
