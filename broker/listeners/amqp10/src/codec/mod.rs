//! The encoding of AMQP 1.0. Decoding allocates nothing: a value is checked once, and then read from
//! its bytes.

pub mod codes;
mod encode;
mod frame;
mod item;
mod performatives;

pub use encode::{Binary, Described, Encode, List, Map, Symbol, Symbols, Timestamp, write_map};
pub use frame::{FRAME_BYTES_MIN, Frame, HEADER, HEARTBEAT, SASL_HEADER, write_frame};
pub use item::{Fields, Item, Malformed, Scalar};
pub(crate) use performatives::position;
pub use performatives::{Composite, read, write};
