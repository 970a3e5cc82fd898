//! The wire format of AMQP 0-9-1. Methods and fields have the names of RabbitMQ's specification.
//!
//! Decoding allocates nothing, whatever lengths a frame claims: its results borrow the received
//! bytes. It takes time linear in their number, and tables nest at most [`DEPTH_MAX`] levels.

mod frame;
pub mod methods;
mod properties;
mod table;
mod wire;

pub use frame::{FRAME_BYTES_MIN, Frame, PROTOCOL_HEADER, Payload, write_content};
pub use methods::Method;
pub use properties::{ContentHeader, Properties};
pub use table::{Array, DEPTH_MAX, Table, Value};
pub use wire::{Malformed, Short};
