//! The archive of a cluster: the brokers' access to the bucket, their settings, and the status. The
//! functions are pure.

mod access;
mod settings;
mod status;

pub(super) use access::Access;
pub(super) use settings::keep_buckets;
pub(super) use status::{CONDITION, report};
