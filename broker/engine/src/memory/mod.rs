//! All pools of memory, and the reservations from them.

pub mod budget;
pub mod unpack;
