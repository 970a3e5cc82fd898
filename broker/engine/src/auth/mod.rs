//! Who a caller is, what it may do, and the record of what it did.

pub mod access;
pub mod audit;
pub mod authenticate;
pub(crate) mod cluster_key;
pub mod grants;
pub mod login;
pub mod proof;
