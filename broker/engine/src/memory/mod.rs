//! All memory that clients can make a broker hold. [`budget`] divides one total among pools. A
//! [`Reservation`] holds a part of a [`Pool`], often within the share of a [`CallerKey`].

pub mod budget;
mod caller;
mod pool;
mod responses;
pub mod unpack;

pub use caller::CallerKey;
pub use pool::{Pool, Reservation, Rule, Shortage};
