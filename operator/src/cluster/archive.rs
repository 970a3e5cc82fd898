//! The archive of a cluster: the brokers' access to the bucket, and the status. The functions are
//! pure.

mod access;
mod status;

pub(super) use access::Access;
pub(super) use status::{CONDITION, report};
